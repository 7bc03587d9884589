#!/usr/bin/env python3
"""Sends seeded request sequences to Purlin and to Apache Kafka, one node each, and fails on any
difference that docs/COMPATIBILITY.md does not list."""

import argparse
import contextlib
import os
import pathlib
import sys
import time

sys.path.append(os.fspath(pathlib.Path(__file__).resolve().parents[2] / "peers"))

import known  # noqa: E402
import machine  # noqa: E402
from brokers import kafka, purlin  # noqa: E402
from pair import Diverged, Pair  # noqa: E402
from sequences import KINDS, Sequence  # noqa: E402
from wire import Client, load_schemas  # noqa: E402

STEPS = 40

SETTINGS = {
    "group.initial.rebalance.delay.ms": 0,
    "log.segment.delete.delay.ms": 1000,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.min.isr": 1,
}


class Kafka(kafka.Broker):
    # Assignments are computed at once, and so do not depend on timing.
    settings = SETTINGS | {"group.consumer.assignment.interval.ms": 0, "group.consumer.assignor.offload.enable": "false"}

    def command(self, node: int) -> list[str]:
        java, *arguments = super().command(node)
        return [java, "-XX:TieredStopAtLevel=1", *arguments]


class Purlin(purlin.Broker):
    def command(self, node: int) -> list[str]:
        return [*super().command(node), *(f"--set={key}={value}" for key, value in SETTINGS.items())]


def run_sequence(pair: Pair, kind: type[Sequence], seed: int) -> str | None:
    """Returns the first undocumented difference, after the requests that led to it."""
    pair.random.seed(f"{kind.__name__} {seed}")
    pair.log.clear()
    pair.epoch_lead = 0
    try:
        steps = kind(pair, f"{kind.__name__}-{time.time_ns():x}").steps()
        for _ in range(STEPS):
            pair.random.choice(steps)()
    except Diverged as difference:
        return "\n".join([f"{kind.__name__}, seed {seed}:", *(f"  | {line}" for line in pair.log), f"  {difference}"])
    return None


def compare(addresses: list[str], jar: str, kinds: list[type[Sequence]], seeds: range) -> int:
    """Returns the number of sequences that differ."""
    schemas = load_schemas(jar)
    pair = Pair(Client(addresses[0], schemas), Client(addresses[1], schemas), known.explain)
    pair.await_coordinators(0, "DescribeGroups")
    if any("Transactions" in kind.__name__ for kind in kinds):
        pair.await_coordinators(1, "DescribeTransactions")
    failures = 0
    for kind in kinds:
        for seed in seeds:
            if report := run_sequence(pair, kind, seed):
                print(report, flush=True)
                failures += 1
    print(f"{pair.requests} requests; {failures} sequences differ; documented differences: {sorted(pair.known)}")
    return failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the purlin executable")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=4, help="sequences of each kind")
    parser.add_argument("--kind", action="append", choices=[kind.__name__ for kind in KINDS])
    options = parser.parse_args()
    page = (machine.ROOT / "docs/COMPATIBILITY.md").read_text()
    if missing := [name for name in known.KNOWN if f"| {name} |" not in page]:
        sys.exit(f"docs/COMPATIBILITY.md has no row for: {missing}")
    machine.end_well()
    Purlin.binary = options.binary
    with machine.scratch() as folder, contextlib.ExitStack() as stack:
        brokers = [Kafka(1, f"{folder}/kafka"), Purlin(1, f"{folder}/purlin")]
        for broker in brokers:
            stack.callback(broker.stop)
            broker.start()
        jar = next(pathlib.Path(kafka.jars()).parent.glob(f"kafka-clients-{kafka.VERSION}.jar"))
        kinds = [kind for kind in KINDS if not options.kind or kind.__name__ in options.kind]
        seeds = range(options.seed, options.seed + options.count)
        sys.exit(1 if compare([broker.address for broker in brokers], os.fspath(jar), kinds, seeds) else 0)


if __name__ == "__main__":
    main()
