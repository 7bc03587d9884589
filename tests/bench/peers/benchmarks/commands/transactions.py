"""Producers that commit small transactions back to back, beside Apache Kafka; up to ten minutes.

A transaction writes 1 KiB to each of two partitions. Kafka retries a transaction's first write until the markers of the
last one are written. It runs with two backoffs for that: the shorter one helps a lone producer, but with many producers
the retries take CPU from the markers. Compare with the faster of the two.
"""

import functools

from .. import clients, options
from ..brokers.base import Cluster, Setup
from ..brokers.kafka import Kafka
from ..meter import Meter
from ..report import Outcome
from ..session import Session

PRODUCERS = (1, 32)
PARTITIONS = 6
BACKOFFS_MS = (20, 1)


def trial(session: Session, cluster: Cluster, producers: int) -> Outcome:
    given = session.given
    cluster.create(topic := session.name("commits"), PARTITIONS)
    meter = Meter(cluster.pids)
    flags = [f"-bootstrap={cluster.address}", f"-topic={topic}", f"-partitions={PARTITIONS}", f"-producers={producers}",
             f"-time={given.time}s", f"-warm-up={given.time / 2}s"]
    done = clients.go(session, "commits").run(flags, meter)
    usage = meter.read()
    return {"commits/s": done["commits"] / done["seconds"], "CPU per commit, µs": usage.cpu_s * 1e6 / done["commits"],
            "commit p99, ms": done["commit_p99_ms"], "begin to commit p99, ms": done["transaction_p99_ms"], **usage.conditions}


def run(session: Session) -> None:
    # After the default of 100 ms, the write would fail, and the client would have to send it again.
    settings = {"add.partitions.to.txn.retry.backoff.max.ms": 5000}
    if session.given.kafka_fsync:
        # A topic's flush.messages would leave out the transaction log.
        settings["log.flush.interval.messages"] = 1
    peers = (functools.partial(Kafka, title=f"Kafka, {ms} ms backoff", settings=settings | {"add.partitions.to.txn.retry.backoff.ms": ms})
             for ms in BACKOFFS_MS)
    clusters = session.start_rivals(Setup(session.given.nodes), *peers)
    for producers in PRODUCERS:
        trials = {cluster.title: functools.partial(trial, session, cluster, producers) for cluster in clusters}
        session.compare(f"Transactions, {producers} producer{'s' * (producers > 1)}", trials)


COMMAND = options.Command(
    {"transactions": run},
    [options.BASELINE, *options.PEERS, options.repeat(3), options.time(2),
     options.switch("--kafka-fsync", "have Kafka sync before it acknowledges too"),
     options.whole("--nodes", 1, "nodes, and replicas of each partition")],
    smoke=["--no-peer --repeat 1 --time 0.1"],
)
