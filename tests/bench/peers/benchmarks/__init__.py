"""Purlin's benchmarks, alone and beside its peers. Everything runs on loopback.

    main, options    The command line
    commands/        One module for each subcommand
    session          What a subcommand works with: new clusters, warm-ups and turns
    brokers/         Purlin, Apache Kafka and outside brokers, behind one interface
    clients, raw     The programs in tools/ that make the loads, and plain Kafka requests
    traffic/         The rows, systems and trials of `loads` and `summary`
    pipelines        What the measurements of connectors share
    meter, counts    CPU time, memory, schedulings, system calls and device writes
    report           Medians, ranges and ratios
    machine, disks   Tools, processes and simulated volumes
"""

import pathlib
import sys

# The launcher of Purlin's nodes is shared with the pytest suites.
sys.path.append(str(pathlib.Path(__file__).resolve().parents[3] / "support/scripts"))
