"""What tiered storage costs, with a store that adds 50 ms to each request; about six minutes.

  produce   The throughput of a saturated node with and without tiering, and the requests per GB uploaded
  cold      One reader of a remote partition, beside 8 parallel ranged GETs of 4 MiB
  replica   The time until a new replica is in sync, with the same local part and ten times the remote data
  memory    A node's anonymous memory with ten times the objects
  idle      The requests for an idle partition
  replay    The bytes downloaded for a slow consumer of many cold partitions
  groups    The CPU and the downloads that the positions of idle groups cost three nodes. It takes six minutes, and runs only if it is named.
  daily     Requests and bytes per day, with the default intervals. It takes 27 minutes, and runs only if it is named.

The store shares the CPUs with the node and the client, so its CPU time is shown apart. It has no TLS, but uploads are
unsigned as they are with it. Fails if a ratio is out of its bounds.
"""

import collections
import dataclasses
import functools
import json
import os
import subprocess
import time
from collections.abc import Callable

from purlin_cluster import Process

from .. import machine, options, raw
from ..brokers.base import Setup, http
from ..brokers.purlin import Purlin
from ..meter import Meter, memory_mb
from ..report import Outcome, Results, median
from ..session import Session

MIB = 1 << 20
OBJECT_BYTES = 16 * MIB
RECORD_BYTES = 1024
PARTITIONS = 6
KINDS = ("PUT", "GET", "LIST", "DELETE")
TIERED = "remote.storage.enable=true"
#: With this, a partition's last records are uploaded without the usual wait.
PROMPT = {"purlin.remote.upload.interval.ms": 1000}
#: The default of that setting.
UPLOAD_INTERVAL_S = 300
DAILY_PARTITIONS, DAILY_SCHEMAS, TICK_S = 10, 300, 5
GROUP_PARTITIONS, GROUPS_CPU_PERCENT_MAX, SCRAPES, SCRAPE_S = 100, 2, 4, 15

Counts = collections.Counter[str]


def requests(counts: Counts, per: float, unit: str) -> dict[str, float]:
    return {f"{kind}s {unit}": counts[kind] / per for kind in KINDS}


class Site:
    """A store and its nodes. The bucket `discard` cannot return records."""

    def __init__(self, session: Session, bucket: str, settings: dict[str, int], nodes: int = 1, binary: str = "", has_registry: bool = False) -> None:
        self._session = session
        self.store = session.stack.enter_context(Process([machine.go_tool("slowstore")], session.scratch / session.name("store")))
        self.store.wait_for("\n")
        self.address = self.store.output.split()[0]
        variables = {"AWS_ENDPOINT_URL": f"http://{self.address}", "AWS_UNSIGNED_PAYLOAD": str(not session.given.signed).lower()}
        setup = Setup(nodes, {"purlin.remote.url": f"s3://{bucket}/bench", "log.retention.check.interval.ms": 1000, **settings})
        self.cluster = session.start(functools.partial(Purlin, binary=binary, has_registry=has_registry, variables=variables), setup)
        self.cluster.run("cluster", "health", "--until-healthy")

    def counts(self) -> Counts:
        return collections.Counter(json.loads(http(f"http://{self.address}/stats")))

    def alter(self, topic: str, *configs: str) -> None:
        self.cluster.run("topic", "alter", topic, *(f"--config={config}" for config in configs))

    def fill(self, topic: str, mebibytes: int, *flags: object) -> None:
        with self.cluster.feed(topic, "-z", "none", *flags) as producer:
            for _ in range(mebibytes):
                producer.write((b"x" * RECORD_BYTES + b"\n") * (MIB // RECORD_BYTES))

    def wait_uploaded(self, topic: str, least_bytes: int) -> None:
        machine.until(f"the uploads of {topic}", lambda: self.cluster.metric(f'purlin_remote_bytes{{topic="{topic}"') >= least_bytes
                      and not self.cluster.metric(f'purlin_remote_upload_lag_bytes{{topic="{topic}"'), 0.1)
        self.wait_quiet()

    def wait_quiet(self) -> None:
        """Waits until the store has had no request for two seconds, in which local retention has run too."""

        def is_quiet() -> bool:
            before = self.counts()
            self._session.rest(2)
            return self.counts() == before

        machine.until("the last request", is_quiet)


def bound(session: Session, results: Results, figure: str, other: str, least: float = 0, most: float = float("inf")) -> None:
    """Judges the ratio of the first system to another, if both have the figure."""
    first = next(iter(results))
    if other in results and all(figure in outcome for outcome in [*results[first], *results[other]]) and median(results[other], figure):
        ratio = median(results[first], figure) / median(results[other], figure)
        session.require(least <= ratio <= most, f"{figure}: {first} has {ratio:.2f} times that of {other}")


def produce_trial(session: Session, site: Site, is_tiered: bool) -> Outcome:
    """CPU times and requests include the uploads that follow the load."""
    cluster = site.cluster
    # Both kinds of topic delete segments.
    retention = [TIERED, f"local.retention.bytes={128 * MIB}"] if is_tiered else [f"retention.bytes={128 * MIB}"]
    with cluster.topic(session.name("load"), PARTITIONS, f"segment.bytes={128 * MIB}", *retention) as topic:
        before = site.counts()
        node = Meter(cluster.pids)
        store = Meter([site.store.pid])
        written = session.bench(cluster, f"{topic} --groups 0 --batch-bytes 1000000 --time {session.given.seconds} --warm-up 0")["written"]
        ended = time.monotonic()
        # A partition keeps less than an object for later.
        machine.until("the uploads", lambda: not is_tiered or written["bytes"] - (site.counts() - before)["uploaded"] <= PARTITIONS * OBJECT_BYTES, 0.02)
        outcome = {"MB/s": written["mb_per_second"], "CPU, s/GB": node.read().cpu_s * 1e9 / max(written["bytes"], 1)}
        counts = site.counts() - before
        session.require(bool(counts["uploaded"]) == is_tiered, "too little was written for an upload; raise --seconds")
        if gb := counts["uploaded"] / 1e9:
            outcome |= {"last upload after, s": time.monotonic() - ended, "the store's CPU, s/GB": store.read().cpu_s / gb,
                        "requests per GB": sum(counts[kind] for kind in KINDS) / gb, **requests(counts, gb, "per GB")}
    session.settle(cluster)
    return outcome


def produce(session: Session) -> None:
    sites = {title: Site(session, "discard", {}, binary=binary) for title, binary in session.binaries.items()}
    trials = {title: functools.partial(produce_trial, session, site, True) for title, site in sites.items()}
    results = session.compare("Writes to a tiered topic", trials | {"untiered": functools.partial(produce_trial, session, sites["Purlin"], False)})
    bound(session, results, "MB/s", "untiered", least=0.9)
    bound(session, results, "MB/s", "baseline", least=0.9)
    bound(session, results, "requests per GB", "baseline", most=1.1)


def cold_trial(session: Session, site: Site, mebibytes: int) -> Outcome:
    segment_bytes = min(OBJECT_BYTES, 2 * session.given.size * MIB)
    site.cluster.create("cold", 1, TIERED, f"segment.bytes={segment_bytes}", "local.retention.bytes=1")
    # The last segment stays local, and is not read.
    site.fill("cold", mebibytes + segment_bytes // MIB)
    site.wait_uploaded("cold", mebibytes * MIB + segment_bytes)
    before = site.counts()
    store = Meter([site.store.pid])
    machine.finish(site.cluster.spawn("consume", "cold", "--from-beginning", "-q", "--until", mebibytes * MIB // RECORD_BYTES, stdout=subprocess.DEVNULL))
    usage = store.read()
    counts = site.counts() - before
    gb = mebibytes * MIB / 1e9
    session.require(counts["downloaded"] >= mebibytes * MIB, "some records did not come from the store")
    return {"MB/s": gb * 1000 / usage.seconds, "requests per GB": sum(counts[kind] for kind in KINDS) / gb, "the store's CPU, s/GB": usage.cpu_s / gb}


def cold(session: Session) -> None:
    results = {}
    for title, binary in session.binaries.items():
        site = Site(session, "keep", PROMPT, binary=binary)
        results[title] = [cold_trial(session, site, 10 * session.given.size)]
    if not session.given.smoke:
        own = machine.output([machine.go_tool("slowstore"), site.address.split(":")[1]])
        results["parallel GETs"] = [{"MB/s": float(own) / 1e6}]
    session.report.table("One cold reader", results)
    bound(session, results, "MB/s", "parallel GETs", least=0.5)
    bound(session, results, "requests per GB", "baseline", most=1.1)


def replay(session: Session) -> None:
    given = session.given
    site = Site(session, "keep", PROMPT)
    mebibytes = min(8, given.size)
    site.cluster.create("wide", given.partitions)
    for index in range(given.partitions):
        site.fill("wide", mebibytes, "-p", index)
    site.alter("wide", TIERED, "local.retention.ms=1")
    site.wait_uploaded("wide", given.partitions * mebibytes * MIB)
    before = site.counts()
    with site.cluster.spawn("consume", "wide", "--from-beginning", "-q", "-e", stdout=subprocess.PIPE) as consumer:
        assert consumer.stdout
        for _ in range(given.size):
            consumer.stdout.read(MIB)
            session.rest(0.3)
    outcome = {"served, MB": site.cluster.metric("purlin_remote_served_bytes_total") / 1e6, "downloaded, MB": (site.counts() - before)["downloaded"] / 1e6}
    session.report.figures(f"A slow reader of {given.partitions} cold partitions", {"Purlin": outcome})
    session.require(0 < outcome["downloaded, MB"] <= 2 * outcome["served, MB"], "a slow replay downloads nothing, or over twice what it serves")


def replica(session: Session) -> None:
    def add_replica(topic: str) -> Outcome:
        session.settle()
        began = time.monotonic()
        site.cluster.run("partition", "reassign", topic, "--to", "1,2", "--no-wait")
        machine.until("the new replica", lambda: len(connection.describe([topic])[topic, 0].isr) == 2, 0.005)
        seconds = time.monotonic() - began
        site.cluster.insist("partition", "reassign", topic, "--to", 1)
        return {"in sync after, s": seconds}

    size = session.given.size
    site = Site(session, "discard", PROMPT, nodes=2)
    connection = session.stack.enter_context(raw.Connection(site.cluster.ports[0]))
    local_bytes = size * MIB // 2
    trials = {}
    for mebibytes in (10 * size, size):
        topic = session.name("moved")
        site.cluster.create(topic, 1, TIERED, f"segment.bytes={max(local_bytes // 8, 2 * MIB)}", f"local.retention.bytes={local_bytes}", replicas=1)
        site.cluster.run("partition", "reassign", topic, "--to", 1)
        site.fill(topic, mebibytes)
        site.wait_uploaded(topic, mebibytes * MIB)
        trials[f"{mebibytes:,} MiB remote"] = functools.partial(add_replica, topic)
    bound(session, session.compare("A new replica", trials, warm=False), "in sync after, s", f"{size:,} MiB remote", most=1.5)


def memory(session: Session) -> None:
    site = Site(session, "discard", PROMPT)
    site.cluster.create("many", PARTITIONS, TIERED)
    unit = max(1, session.given.size // 5)
    # This fills the buffers that grow with any writes, so that they count in both measurements.
    site.cluster.create("plain", PARTITIONS)
    site.fill("plain", 10 * unit)
    total = 0
    outcomes = {}
    for mebibytes in (unit, 9 * unit):
        # Tiny segments make tiny objects. They apply only to the upload, which spares the disk as many files.
        site.alter("many", "remote.log.copy.disable=true", "local.retention.bytes=-2", f"segment.bytes={2 * MIB}")
        site.fill("many", mebibytes, "--batch-bytes", RECORD_BYTES)
        site.alter("many", "remote.log.copy.disable=false", "local.retention.bytes=1", "segment.bytes=1024")
        total += mebibytes
        site.wait_uploaded("many", total * MIB)
        session.rest(session.given.seconds)
        outcomes[f"{total} MiB"] = {"objects": site.counts()["objects"], "anonymous memory, MB": memory_mb(site.cluster.pids)}
    session.report.figures("Ten times the objects", outcomes)
    few, many = (outcome["anonymous memory, MB"] for outcome in outcomes.values())
    session.require(many <= 1.5 * few, "the memory grows with the objects")


def idle(session: Session) -> None:
    site = Site(session, "keep", PROMPT)
    count = session.given.partitions
    seconds = 2 * session.given.seconds
    site.cluster.create("idle", count, TIERED)
    partitions = {("idle", index) for index in range(count)}
    with raw.Connection(site.cluster.ports[0]) as connection:
        machine.until("the leaders", lambda: connection.produce(partitions) == partitions)
    machine.until("the uploads", lambda: site.counts()["objects"] >= count)
    site.wait_quiet()
    before = site.counts()
    time.sleep(seconds)
    rested = site.counts()
    # That interval has just passed, so one sweep follows.
    site.cluster.run("cluster", "config", "set", f"purlin.remote.sweep.interval.ms={1000 * seconds}")
    machine.until("a sweep", lambda: (site.counts() - rested)["LIST"] >= count)
    site.wait_quiet()
    periods = {f"{seconds} upload intervals": rested - before, "a sweep": site.counts() - rested}
    session.report.figures("An idle partition", {title: requests(counts, count, "each") for title, counts in periods.items()})


@dataclasses.dataclass(frozen=True)
class Day:
    """What one node of `daily` does in each tick. Unless it is idle, a group commits too."""

    title: str
    configs: tuple[str, ...]
    #: The records of 1 KiB for each partition.
    records: int
    schemas: int = 0

    def start(self, session: Session) -> Site:
        site = Site(session, "discard" if self.records > 1 else "keep", {}, has_registry=self.schemas > 0)
        site.cluster.create("day", DAILY_PARTITIONS, *self.configs)
        for number in range(self.schemas):
            fields = [{"name": f"field_{index}", "type": "string", "doc": os.urandom(24).hex()} for index in range(50)]
            site.cluster.run("schema", "register", f"subject-{number}", "-", input=json.dumps({"type": "record", "name": f"Record{number}", "fields": fields}))
        dataclasses.replace(self, records=1).tick(site)
        return site

    def tick(self, site: Site) -> None:
        if self.records:
            lines = "".join(json.dumps({"partition": index, "key": "key", "value": "x" * RECORD_BYTES}) + "\n" for index in range(DAILY_PARTITIONS))
            site.cluster.run("produce", "day", "-q", "-z", "none", "-i", "jsonl", input=lines * self.records)
            site.cluster.run("group", "seek", "readers", "--topic", "day", "--to", "latest")


DAYS = (
    Day("idle", (TIERED,), 0),
    Day(f"{DAILY_SCHEMAS} schemas, no tiered topic", (), 1, DAILY_SCHEMAS),
    Day("trickling, tiered", (TIERED,), 1),
    Day("trickling, snapshots", ("purlin.remote.snapshot.enable=true", "cleanup.policy=compact"), 1),
    Day("busy, tiered", (TIERED, f"segment.bytes={64 * MIB}", "local.retention.bytes=1"), 500),
)


def between_uploads(series: list[Counts]) -> Counts:
    """Returns the counts from the end of the first round of uploads to the end of the last, or all if there is none.

    Rounds are minutes apart, so a fixed time would hold one too many or too few.
    """
    # The restore point follows its uploads within two ticks.
    ends = [settled for before, after, settled in zip(series, series[1:], series[3:]) if before["uploaded"] < after["uploaded"] == settled["uploaded"]]
    if len(ends) == 1:
        raise RuntimeError("only one round of uploads was seen; raise --intervals")
    edges = ends or series
    return edges[-1] - edges[0]


def daily(session: Session) -> None:
    """Runs in real time, because several of the timers that cause requests have no setting."""
    sites = {day: day.start(session) for day in DAYS}

    def watch(seconds: int) -> dict[Day, list[Counts]]:
        began = time.monotonic()
        samples: dict[Day, list[Counts]] = {day: [] for day in DAYS}
        for tick in range(1, seconds // TICK_S + 1):
            for day, site in sites.items():
                day.tick(site)
            time.sleep(max(0, began + tick * TICK_S - time.monotonic()))
            for day, site in sites.items():
                samples[day].append(site.counts() + collections.Counter(ticks=tick, ms=round(1000 * (time.monotonic() - began))))
        return samples

    # The first uploads and sweeps do not count.
    watch(UPLOAD_INTERVAL_S + 60)
    outcomes = {}
    for day, series in watch(session.given.intervals * UPLOAD_INTERVAL_S).items():
        counts = between_uploads(series)
        days = counts["ms"] / 86_400_000
        sizes = {"values written": counts["ticks"] * day.records * DAILY_PARTITIONS * RECORD_BYTES, "uploaded": counts["put_bytes"],
                 "of those, records": counts["uploaded"], "downloaded": counts["downloaded"]}
        outcomes[day.title] = {**requests(counts, days, "a day"), **{f"{title}, MB": size / days / 1e6 for title, size in sizes.items()},
                               "counted for, s": counts["ms"] / 1000}
    session.report.figures("A day", outcomes)


def idle_groups(session: Session, cluster: Purlin, downloads: Callable[[], int]) -> dict[str, Outcome]:
    """The cost of one group and of all, each at an offset of its own in the topic `read`."""
    count = session.given.groups

    def known_ages() -> int:
        return sum(http(f"{node.admin_url}/metrics").count("\npurlin_group_lag_seconds{") for node in cluster.nodes)

    def cost(groups: int) -> Outcome:
        machine.until("the age of every group", lambda: known_ages() == groups, 5)
        before, meter = downloads(), Meter(cluster.pids)
        for _ in range(SCRAPES):
            known_ages()
            session.rest(SCRAPE_S)
        used = meter.read()
        return {"CPU, % of a core": 100 * used.cpu_s / used.seconds, "GETs": downloads() - before}

    cluster.insist("group", "seek", "reader-0", "-t", "read", "--to", 0)
    one = cost(1)
    for group in range(1, count):
        cluster.run("group", "seek", f"reader-{group}", "-t", "read", "--to", group)
    return {"1 group": one, f"{count:,} groups": cost(count)}


def groups(session: Session) -> None:
    """The CPU is judged without a bucket, because restore points list every committed offset too."""

    def fill(cluster: Purlin, *configs: str) -> None:
        cluster.create("read", GROUP_PARTITIONS, *configs)
        for records in (session.given.groups, 1):
            lines = (json.dumps({"partition": partition, "value": "x" * 100}) for partition in range(GROUP_PARTITIONS) for _ in range(records))
            cluster.run("produce", "read", "-i", "jsonl", input="\n".join(lines) + "\n")
            session.rest(2)

    with session.cluster(Purlin, Setup(3)) as cluster:
        fill(cluster)
        local = idle_groups(session, cluster, lambda: 0)
    session.report.figures(f"Idle groups on {GROUP_PARTITIONS} partitions", local)
    one, many = (outcome["CPU, % of a core"] for outcome in local.values())
    session.require(many - one < GROUPS_CPU_PERCENT_MAX, "the groups cost too much CPU")

    site = Site(session, "groups", PROMPT, nodes=3)
    fill(site.cluster, TIERED, "segment.ms=1000", "local.retention.bytes=1")
    site.wait_quiet()
    site.cluster.run("cluster", "config", "set", f"purlin.remote.upload.interval.ms={UPLOAD_INTERVAL_S * 1000}")
    tiered = idle_groups(session, site.cluster, lambda: site.counts()["GET"])
    session.report.figures("The same, with their next records in the bucket", tiered)
    session.require(list(tiered.values())[-1]["GETs"] < SCRAPES * len(site.cluster.nodes), "scrapes read the bucket")


COMMAND = options.Command(
    {part.__name__: part for part in (produce, cold, replica, memory, idle, replay, groups, daily)},
    [
        options.BASELINE, options.repeat(4), options.whole("--seconds", 5, "the length of a trial of produce"),
        options.whole("--size", 150, "the MiB of the smaller tier; cold reads ten times that"),
        options.whole("--partitions", 150, "the partitions of idle and replay"),
        options.whole("--groups", 1000, "the groups, each with offsets in 100 partitions"),
        options.whole("--intervals", 4, "the upload intervals of 5 minutes that daily watches"),
        options.switch("--signed", "sign each upload's body, as is the default without TLS"),
    ],
    smoke=[f"--only {parts} --repeat 1 --seconds 1 --size 1 --partitions 2" for parts in ("produce,cold,replay", "replica,idle")],
    not_smoked="memory uploads hundreds of objects, and groups and daily run in real time",
    on_request=["groups", "daily"],
)
