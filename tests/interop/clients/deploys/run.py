"""Runs the same applications through deploys and a rolling restart on Apache Kafka and on Purlin, and compares them."""

import argparse
import functools
import hashlib
import json
import os
import pathlib
import shutil
import sys

import applications
import verdict
from benchmarks import machine
from benchmarks.brokers import kafka
from benchmarks.brokers.base import Setup
from benchmarks.brokers.purlin import Purlin
from scenario import NODES, Scenario

RESULTS = machine.TARGET / "deploys"


def recipe():
    """Changes with whatever makes a kept run incomparable. The verdict is not part of it."""
    here, clients = applications.HERE, applications.HERE.parent
    files = [here / name for name in ("Host.java", "host.go", "host.py", "applications.py", "scenario.py")]
    files += [clients / name for name in ("requirements.txt", "streams/pom.xml", "groups/franz/go.mod")]
    return hashlib.sha256(kafka.VERSION.encode() + b"".join(it.read_bytes() for it in files)).hexdigest()


def record(side, broker, binary):
    """Runs one side, and keeps its events and logs."""
    programs, folder = applications.commands(), RESULTS / side
    machine.go_tool("relay")
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    with machine.scratch() as scratch:
        cluster = broker(pathlib.Path(scratch) / side, binary, Setup(NODES))
        try:
            run = Scenario(cluster, programs).run()
        finally:
            for log in cluster.folder.glob("*.log"):
                shutil.copy(log, folder)
            cluster.stop()
    (folder / "run.json").write_text(json.dumps(run | {"recipe": recipe(), "version": cluster.version()}))


def kept(side):
    """The last run of a side, unless the scenario has changed since."""
    path = RESULTS / side / "run.json"
    run = json.loads(path.read_text()) if path.exists() else {}
    if run.get("recipe") != recipe():
        return None
    return run | {"events": [applications.Event(*it) for it in run["events"]]}


def main():
    sides = {"purlin": Purlin, "kafka": functools.partial(kafka.Kafka, jvm=applications.QUICK_JVM)}
    parser = argparse.ArgumentParser(prog="tests/tier deploys", description=__doc__)
    parser.add_argument("--run", choices=[*sides, "both", "none"], default="purlin",
                        help="the sides to run even if their last run was kept (default: purlin)")
    asked = parser.parse_args().run
    binary = machine.purlin(os.environ.get("PURLIN_TEST_BINARY"))
    for name in [it for it in os.environ if it.startswith(("PURLIN_", "KAFKA_"))]:
        del os.environ[name]
    machine.exit_on_signals()
    for side, broker in sides.items():
        if asked in (side, "both") or not kept(side):
            record(side, broker, binary)
    runs = {side: kept(side) for side in sides}
    print(f"Apache Kafka {runs['kafka']['version']}\nPurlin {runs['purlin']['version']}\nEvents and logs: {RESULTS}")
    worse = verdict.compare(**runs)
    overloaded = [side for side, run in runs.items() if verdict.is_overloaded(run)]
    for side in overloaded:
        print(f"\nwarning: the machine was overloaded, so stalls and loads say little; repeat with --run {side}")
    if worse:
        sys.exit("\nPurlin is worse:\n" + "\n".join(f"  {it}" for it in worse))
    if overloaded:
        sys.exit("\nThe comparison is inconclusive.")
    print("\nPurlin is nowhere worse.")


if __name__ == "__main__":
    main()
