#!/usr/bin/env python3
"""Runs Kafka's command-line tools against Purlin and against Apache Kafka, three nodes each, and fails on any
difference that docs/reference/COMPATIBILITY.md does not list."""

import argparse
import contextlib
import os
import pathlib
import sys
import time

sys.path.append(os.fspath(pathlib.Path(__file__).resolve().parents[4] / "bench/peers"))

import commands  # noqa: E402
import toolpair  # noqa: E402
from benchmarks import machine  # noqa: E402
from benchmarks.brokers.base import Setup  # noqa: E402
from benchmarks.brokers.purlin import Purlin  # noqa: E402
from pair import Diverged  # noqa: E402
from run import JVM, Kafka  # noqa: E402

SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "auto.leader.rebalance.enable": "false",
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
}
KAFKA_SETTINGS = {"broker.heartbeat.interval.ms": 500, "log.cleaner.dedupe.buffer.size": 2 << 20}
PURLIN_SETTINGS = {"broker.session.timeout.ms": 9000}


def main() -> None:
    sessions = {session.__name__: session for session in commands.QUICK + commands.SLOW}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the purlin executable")
    parser.add_argument("--session", action="append", choices=sessions, help="only this one")
    parser.add_argument("--all", action="store_true", help="the slow sessions too")
    options = parser.parse_args()
    chosen = [sessions[name] for name in options.session or []] or commands.QUICK + (commands.SLOW if options.all else [])
    page = (machine.ROOT / "docs/reference/COMPATIBILITY.md").read_text()
    if missing := [name for name in toolpair.KNOWN if f"| {name} |" not in page]:
        sys.exit(f"docs/reference/COMPATIBILITY.md has no row for: {missing}")
    machine.exit_on_signals()
    binary = machine.purlin(options.binary)
    with machine.scratch() as folder, contextlib.ExitStack() as stack:
        clusters = (
            Kafka(pathlib.Path(folder, "kafka"), binary, Setup(3, SETTINGS | KAFKA_SETTINGS), jvm=JVM),
            Purlin(pathlib.Path(folder, "purlin"), binary, Setup(3, SETTINGS | PURLIN_SETTINGS)),
        )
        for cluster in clusters:
            stack.callback(cluster.stop)
            cluster.start()
        tools = toolpair.ToolPair(*clusters)
        tools.on_both(lambda cluster: cluster.wait_for_all())
        failures = 0
        for session in chosen:
            began = time.monotonic()
            try:
                session(tools)
            except Diverged as difference:
                print(difference)
                failures += 1
            print(f"{session.__name__}: {time.monotonic() - began:.1f} s", flush=True)
        print(f"{tools.commands} commands; {failures} sessions differ")
        sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
