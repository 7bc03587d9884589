#!/usr/bin/env python3
"""Sends seeded request sequences to Purlin and to Apache Kafka, one node each, and fails on any
difference that docs/reference/COMPATIBILITY.md does not list."""

import argparse
import contextlib
import os
import pathlib
import sys
import time

sys.path.append(os.fspath(pathlib.Path(__file__).resolve().parents[4] / "bench/peers"))

import access  # noqa: E402
import known  # noqa: E402
import members  # noqa: E402
import refusals  # noqa: E402
import sequences  # noqa: E402
import sessions  # noqa: E402
import shares  # noqa: E402
import streams  # noqa: E402
from benchmarks import machine  # noqa: E402
from benchmarks.brokers import kafka  # noqa: E402
from benchmarks.brokers.base import Cluster, Setup, addresses  # noqa: E402
from benchmarks.brokers.purlin import Purlin  # noqa: E402
from pair import Diverged, Pair, Parted  # noqa: E402
from sequences import Sequence  # noqa: E402
from wire import Client, load_schemas  # noqa: E402

STEPS = 40

KINDS: list[type[Sequence]] = [
    *(sequences.Topics, sequences.Configs, sequences.Records, sequences.ClassicGroups, sequences.ConsumerGroups),
    *(sequences.Transactions, sequences.TransactionsV2, sessions.FetchSessions, access.Acls, refusals.Refusals),
    *(members.ClassicMembers, members.ConsumerMembers, members.MixedMembers),
    *(shares.ShareOffsets, shares.ShareMembers, shares.ShareDelivery, streams.StreamsMembers),
]

SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "PLAIN",
    "group.initial.rebalance.delay.ms": 0,
    "group.share.assignment.interval.ms": 0,
    "group.streams.assignment.interval.ms": 0,
    "group.streams.initial.rebalance.delay.ms": 0,
    "log.segment.delete.delay.ms": 1000,
    "offsets.topic.num.partitions": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.min.isr": 1,
}

#: The JVMs share the cores with each other, and live for a minute.
JVM = [
    *("-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"),
    *("-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"),
]

KAFKA_SETTINGS = {
    "log.cleaner.dedupe.buffer.size": 2 << 20,
    # Assignments are computed at once, and so do not depend on timing.
    "group.consumer.assignment.interval.ms": 0,
    "group.consumer.assignor.offload.enable": "false",
    "group.share.assignor.offload.enable": "false",
    "group.streams.assignor.offload.enable": "false",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config":
        f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{access.USER}="{access.PASSWORD}";',
}
PURLIN_SETTINGS = {"purlin.sasl.plain.without.tls.enable": "true"}


class Kafka(kafka.Kafka):
    prompt_deletion = {}


def run_sequence(pair: Pair, kind: type[Sequence], seed: int) -> str | None:
    """Returns the first undocumented difference, after the requests that led to it."""
    pair.random.seed(f"{kind.__name__} {seed}")
    pair.log.clear()
    pair.epoch_lead, pair.current = 0, pair.clients
    try:
        with contextlib.closing(kind(pair, f"{kind.__name__}-{time.time_ns():x}")) as sequence:
            steps = sequence.steps()
            for _ in range(STEPS):
                pair.random.choice(steps)()
    except Parted:
        pass
    except Diverged as difference:
        return "\n".join([f"{kind.__name__}, seed {seed}:", *(f"  | {line}" for line in pair.log), f"  {difference}"])
    return None


def compare(brokers: tuple[Cluster, Cluster], jar: str, kinds: list[type[Sequence]], seeds: range) -> int:
    """Returns the number of sequences that differ."""
    schemas = load_schemas(jar)
    admin = [Client(broker.address, schemas) for broker in brokers]
    user = [Client(addresses(broker.second_ports), schemas, access.USER, (access.USER, access.PASSWORD)) for broker in brokers]
    pair = Pair((admin[0], admin[1]), (user[0], user[1]), known.explain)
    pair.await_coordinators(0, "DescribeGroups")
    pair.await_coordinators(1, "DescribeTransactions")
    access.create_user(pair)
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
    parser.add_argument("--count", type=int, default=3, help="sequences of each kind")
    parser.add_argument("--kind", action="append", choices=[kind.__name__ for kind in KINDS])
    options = parser.parse_args()
    page = (machine.ROOT / "docs/reference/COMPATIBILITY.md").read_text()
    if missing := [name for name in known.KNOWN if f"| {name} |" not in page]:
        sys.exit(f"docs/reference/COMPATIBILITY.md has no row for: {missing}")
    machine.exit_on_signals()
    binary = machine.purlin(options.binary)
    with machine.scratch() as folder, contextlib.ExitStack() as stack:
        setups = [Setup(1, SETTINGS | own, "SASL_PLAINTEXT") for own in (KAFKA_SETTINGS, PURLIN_SETTINGS)]
        brokers = (
            Kafka(pathlib.Path(folder, "kafka"), binary, setups[0], jvm=JVM),
            Purlin(pathlib.Path(folder, "purlin"), binary, setups[1]),
        )
        for broker in brokers:
            stack.callback(broker.stop)
            broker.start()
        kinds = [kind for kind in KINDS if not options.kind or kind.__name__ in options.kind]
        seeds = range(options.seed, options.seed + options.count)
        sys.exit(1 if compare(brokers, kafka.clients_jar(), kinds, seeds) else 0)


if __name__ == "__main__":
    main()
