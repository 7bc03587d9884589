"""A mirror from Apache Kafka to Purlin, beside MirrorMaker 2; up to ten minutes.

  copy      Both copy 1 KiB records in six partitions from one Kafka broker to one Purlin node. The rate and the CPU time
            count from a quarter of the backlog on. The CPU time is that of the node, plus MirrorMaker's.
  lag       The time from a record's timestamp until a consumer of the copy has it, at a steady rate.
  promote   The promotion of 1,000 partitions on three nodes.

With --no-peer, the source is a Purlin node.
"""

import functools
import json
import os
import statistics
import time
from collections.abc import Callable

from purlin_cluster import Process

from .. import machine, options, pipelines
from ..brokers import kafka
from ..brokers.base import Cluster, Setup
from ..brokers.purlin import Purlin
from ..meter import Meter, Peak
from ..report import Outcome
from ..session import Kind, Session

RECORD_BYTES = 1024
#: Kafka removes the files of deleted records within this time.
FREEING_S = 3
FACTORS = ("", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.", "status.storage.", "config.storage.")


def start_source(session: Session) -> Cluster:
    kind: Kind[Cluster] = Purlin if session.given.no_peer else kafka.Kafka
    # Otherwise the backlogs that MirrorMaker has copied would stay on the disk for five minutes.
    return session.start(kind, Setup(settings={"log.retention.check.interval.ms": 1000}))


def append(source: Cluster, topic: str, records: int) -> None:
    value = os.urandom(RECORD_BYTES // 2).hex().encode()
    with source.feed(topic, "-K:", "--batch-bytes=65536") as producer:
        producer.writelines(b"%d:%s\n" % (key, value) for key in range(records))


def fill(session: Session, source: Cluster, records: int, partitions: int = 6) -> str:
    source.create(topic := session.name("records"), partitions)
    append(source, topic, records)
    session.settle()
    return topic


def mirror(source: Cluster, target: Cluster, topic: str) -> Process:
    return target.spawn("mirror", "create", "m", "--from", source.address, "-t", topic)


def copied(target: Cluster, topic: str) -> int:
    listed = target.attempt("topic", "delete-records", topic, "--before=latest", "--dry-run", "-o", "json")
    return sum(row["to"] for row in json.loads(listed or "[]"))


def watch(target: Cluster, topic: str, meter: Meter, before: int, records: int) -> Outcome:
    """Waits until the target has so many records more than `before`."""
    samples = [(0, meter.read())]

    def has_all() -> bool:
        samples.append((max(copied(target, topic) - before, samples[-1][0]), meter.read()))
        return samples[-1][0] >= records

    with Peak(target.pids[0], "VmRSS") as peak:
        machine.until("the copy", has_all, 0.1)
    first_count, first_usage = [sample for sample in samples if sample[0] <= records / 4][-1]
    mb = (samples[-1][0] - first_count) * RECORD_BYTES / 1e6
    usage = samples[-1][1] - first_usage
    return {"MB/s": mb / usage.seconds, "CPU, s/GB": usage.cpu_s * 1000 / mb, "the node's peak MB": peak.mb, **usage.conditions}


def copy_trial(session: Session, source: Cluster, kind: Kind[Purlin], topic: str, records: int) -> Outcome:
    session.settle()
    with session.cluster(kind) as target:
        meter = Meter(target.pids)
        creation = mirror(source, target, topic)
        outcome = watch(target, topic, meter, 0, records)
        machine.finish(creation)
        return outcome


def mirrormaker(session: Session, source: Cluster, records: int) -> Callable[[], Outcome]:
    """Returns a trial, in which a running MirrorMaker copies a new backlog."""

    def trial() -> Outcome:
        before = copied(target, topic)
        with pipelines.paused(process):
            append(source, topic, records)
            session.settle()
            meter = Meter([*target.pids, process.pid])
        outcome = watch(target, topic, meter, before, records)
        for cluster in (source, target):
            cluster.run("topic", "delete-records", topic, "--before=latest", "--yes")
        session.rest(FREEING_S)
        return outcome

    topic = fill(session, source, 1)
    target = session.start(Purlin)
    file = kafka.write_properties(target.folder / "mm2.properties", {
        "clusters": "a,b", "a.bootstrap.servers": source.address, "b.bootstrap.servers": target.address,
        "a->b.enabled": "true", "a->b.topics": topic, "tasks.max": 2, "sync.topic.acls.enabled": "false",
        "emit.heartbeats.enabled": "false", "b.producer.batch.size": 262144,
        # It must keep its tasks while it stands still.
        "a.session.timeout.ms": 600_000, "b.session.timeout.ms": 600_000,
        "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
        **{f"{prefix}replication.factor": 1 for prefix in FACTORS},
    })
    jars = machine.jars("mirrormaker", machine.TOOLS / "mirrormaker/pom.xml")
    command = ["java", *kafka.JVM, "-cp", jars, "org.apache.kafka.connect.mirror.MirrorMaker", file]
    process = session.stack.enter_context(Process(command, target.log("mirrormaker")))
    machine.until("MirrorMaker's first record", lambda: copied(target, topic))
    return trial


def copy(session: Session) -> None:
    records = session.given.records
    session.need_disk(6 * records * RECORD_BYTES)
    source = start_source(session)
    tenth = copy_trial(session, source, Purlin, fill(session, source, records // 10), records // 10)
    session.report.figures(f"A backlog of {records // 10:,} records", {"Purlin": tenth})
    topic = fill(session, source, records)
    trials: dict[str, Callable[[], Outcome]] = {title: functools.partial(copy_trial, session, source, kind, topic, records) for title, kind in session.builds.items()}
    if not session.given.no_peer:
        trials["MirrorMaker 2"] = mirrormaker(session, source, records)
    session.compare(f"A backlog of {records:,} records", trials)


def lag(session: Session) -> None:
    lags_ms: list[float] = []

    def read_times(load: Process) -> None:
        """Reads the timestamps that the consumer has printed, until none has come for two seconds."""
        deadline = time.monotonic() + machine.HUNG_S
        last_seen = time.monotonic()
        with path.open("rb") as times:
            while (load.poll() is None or not lags_ms or time.monotonic() < last_seen + 2) and time.monotonic() < deadline:
                time.sleep(0.01)
                machine.check_alive(consumer)
                if lines := [line for line in times.readlines() if len(line) == len(b"1700000000000\n")]:
                    last_seen = time.monotonic()
                    now_ms = time.time() * 1000
                    lags_ms.extend(now_ms - int(line) for line in lines)

    source = start_source(session)
    target = session.start(Purlin)
    topic = fill(session, source, 0)
    machine.finish(mirror(source, target, topic))
    target.insist("topic", "describe", topic)
    path = target.folder / "times"
    with path.open("wb") as times:
        consumer = target.spawn("consume", topic, "-q", "-p0", "--from-beginning", "-f", r"%T\n", stdout=times)
    done = session.bench(source, f"{topic} --groups 0 --rate {session.given.rate} --time {session.given.seconds} --warm-up 0", read_times)
    p99_ms = statistics.quantiles(lags_ms * 2, n=100, method="inclusive")[98]
    session.report.figures("The lag of one partition", {"Purlin": {"MB/s": done["written"]["mb_per_second"], "p99, ms": p99_ms}})


def promote(session: Session) -> None:
    partitions = session.given.partitions
    source = start_source(session)
    target = session.start(Purlin, Setup(3))
    topic = fill(session, source, 20 * partitions, partitions)
    source.run("group", "seek", "readers", "-t", topic, "--to", "latest")
    machine.finish(mirror(source, target, topic))
    target.insist("mirror", "describe", "m", "--wait")
    target.insist("mirror", "verify", "m")
    began = time.monotonic()
    target.run("mirror", "promote", "m", "--yes")
    session.report.figures(f"The promotion of {partitions:,} partitions", {"Purlin": {"seconds": time.monotonic() - began}})


COMMAND = options.Command(
    {"copy": copy, "lag": lag, "promote": promote},
    [
        options.BASELINE, *options.PEERS, options.repeat(3), options.whole("--records", 3_000_000, "the backlog", least=10),
        options.whole("--rate", 90_000, "records a second while the lag is measured"),
        options.whole("--seconds", 8, "the time for which the lag is measured"),
        options.whole("--partitions", 1000, "the partitions that are promoted"),
    ],
    smoke=["--no-peer --repeat 1 --records 100 --rate 100 --seconds 1 --partitions 2"],
)
