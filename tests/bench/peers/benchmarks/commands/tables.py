"""The Iceberg sink, beside Iceberg's sink for Kafka Connect; about half an hour.

  comparison   Both write JSON orders from one Purlin node to a table in a directory, with zstd, and commit every second.
               Connect has one task per core, and larger fetches than its defaults. It writes none of Purlin's six extra
               columns. It cannot merge files, so Purlin runs both without and with upkeep. A backlog's time includes up
               to a second of waiting for the last commit, so a small one understates the faster sink.
  memory       Purlin with its defaults, on one backlog and on ten.
  commits      One table is brought near its 10,000th commit, and another near its 100th. Then they commit in turns, so
               that other load slows both alike. Fails if the old table's median is over twice the young one's. History
               is at its limit after 2,000 commits, so --commits 2500 gives an estimate in a quarter of the time.
"""

import contextlib
import functools
import json
import os
import random
import re
import statistics
import subprocess
import time
from contextlib import AbstractContextManager
from pathlib import Path

from purlin_cluster import Process, free_port

from .. import machine, options, pipelines
from ..brokers.base import http
from ..brokers.purlin import Purlin
from ..meter import Meter, Peak
from ..report import Outcome, median
from ..session import Session

COLUMNS = "{ id = 'long', customer = 'string', city = 'string', items = 'long', total = 'double', paid = 'boolean', note = 'string' }"
ROW = '{"id":%d,"customer":"customer-%d","city":"city-%d","items":%d,"total":%.2f,"paid":%s,"note":"parcel %016x"}\n'
CORES = len(os.sched_getaffinity(0))
RANDOM = random.Random(0)


def row(number: int) -> str:
    bits = RANDOM.getrandbits(64)
    return ROW % (number, bits % 100_003, bits % 211, bits % 9, bits % 50_000 / 100, "true" if bits % 7 else "false", bits)


def sink_toml(topic: str, interval: str, sink: str) -> str:
    return f"commit_interval = '{interval}'\n[source]\ntype = 'topic'\ntopic = '{topic}'\n[sink]\ntype = 'iceberg'\ncolumns = {COLUMNS}\n{sink}"


@functools.lru_cache(maxsize=1)
def count_rows(metadata: Path) -> int:
    table = json.loads(metadata.read_bytes())
    current = (one for one in table.get("snapshots", ()) if one["snapshot-id"] == table["current-snapshot-id"])
    return sum(int(snapshot["summary"]["total-records"]) for snapshot in current)


class Lake:
    """A node, a backlog to write to it, and a directory of tables."""

    def __init__(self, session: Session) -> None:
        self.cluster = session.start(Purlin)
        self.rows: int = session.given.rows
        self._folder = session.scratch / "lake"
        # Each partition has a file, so that Connect's tasks have equal work.
        self._backlog = [session.scratch / f"backlog-{partition}" for partition in range(CORES)]
        for partition, path in enumerate(self._backlog):
            path.write_text("".join(map(row, range(partition, self.rows, CORES))))
        session.settle()

    def produce(self, topic: str) -> None:
        for partition, path in enumerate(self._backlog):
            self.cluster.run("produce", topic, "-p", partition, path)

    def rows_in(self, table: str) -> int:
        metadata = self._folder / "shop" / table / "metadata"
        # Hadoop removes the hint before it writes the next.
        with contextlib.suppress(FileNotFoundError):
            return count_rows(metadata / f"v{(metadata / 'version-hint.text').read_text()}.metadata.json")
        return 0

    def purlin(self, topic: str, table: str, interval: str, *flags: str, sink: str = "") -> Process:
        return pipelines.run(self.cluster, table, sink_toml(topic, interval, f"url = 'file://{self._folder}/shop/{table}'\n{sink}"), *flags)

    def connect(self, name: str) -> AbstractContextManager[Process]:
        self.cluster.create("control-iceberg", 1)
        # An idle task notices that a commit has begun only once per flush interval.
        jars = machine.jars("iceberg", machine.TOOLS / "iceberg/pom.xml")
        return pipelines.Worker(self.cluster, jars, "json.JsonConverter", {"offset.flush.interval.ms": 100}).connector(name, {
            "connector.class": "org.apache.iceberg.connect.IcebergSinkConnector", "topics": name, "tasks.max": CORES,
            "consumer.override.max.poll.records": 10_000, "consumer.override.max.partition.fetch.bytes": 4 << 20,
            "consumer.override.receive.buffer.bytes": -1, "iceberg.kafka.bootstrap.servers": self.cluster.address,
            "iceberg.catalog.type": "hadoop", "iceberg.catalog.warehouse": f"file://{self._folder}",
            "iceberg.hadoop.fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem",
            "iceberg.tables": f"shop.{name}", "iceberg.tables.auto-create-enabled": "true",
            "iceberg.control.commit.interval-ms": 1000,
        })


class Sink:
    """A topic, and the table of the same name."""

    def __init__(self, lake: Lake, name: str) -> None:
        self._lake = lake
        self._name = name
        self._total = CORES
        lake.cluster.create(name, CORES)
        # Each of Connect's tasks is to be at work before the first backlog, or a commit may wait for it.
        for partition in range(CORES):
            lake.cluster.run("produce", name, "-p", partition, input=row(0))

    def attach(self, process: Process) -> "Sink":
        self._process = process
        machine.until(f"the start of {self._name}", self._is_complete)
        return self

    def _is_complete(self) -> bool:
        machine.check_alive(self._process)
        if (found := self._lake.rows_in(self._name)) > self._total:
            raise RuntimeError(f"{self._name} has {found} rows instead of {self._total}")
        return found == self._total

    def work_off(self) -> Outcome:
        rows = self._lake.rows
        self._total += rows
        with pipelines.paused(self._process):
            self._lake.produce(self._name)
            meter = Meter([self._process.pid])
        machine.until(f"row {self._total} of {self._name}", self._is_complete)
        usage = meter.read()
        return {"rows/s": rows / usage.seconds, **pipelines.costs(self._process, usage, rows)}


def comparison(session: Session) -> None:
    given = session.given
    session.need_disk(given.rows * (given.repeat + 2) * 600 + given.jvm_warm_up * 2e7)
    lake = Lake(session)
    enter = session.stack.enter_context
    sinks = {"Purlin": Sink(lake, "plain").attach(enter(lake.purlin("plain", "plain", "1s", sink="maintain = false")))}
    if not given.no_peer:
        sinks["Kafka Connect"] = Sink(lake, "connect").attach(enter(lake.connect("connect")))
    title = f"Backlogs of {given.rows:,} rows"
    session.compare(title, {name: sink.work_off for name, sink in sinks.items()})
    # This one comes last, because its upkeep would take CPU from the trials of the others.
    merging = Sink(lake, "merged").attach(enter(lake.purlin("merged", "merged", "1s")))
    session.compare(f"{title}, with upkeep", {"Purlin": merging.work_off})


def memory(session: Session) -> None:
    session.need_disk(session.given.rows * 2400)
    lake = Lake(session)
    lake.cluster.create("large", CORES)
    outcomes = {}
    for backlogs in range(1, 11):
        lake.produce("large")
        if backlogs in (1, 10):
            table = f"times{backlogs}"
            rows = backlogs * lake.rows
            began = time.monotonic()
            with lake.purlin("large", table, "1m", "--exit-at-end") as process, Peak(process.pid, "VmHWM") as peak:
                machine.finish(process)
            if lake.rows_in(table) != rows:
                raise RuntimeError(f"{table} has {lake.rows_in(table)} of {rows} rows")
            outcomes[f"{rows:,} rows"] = {"rows/s": rows / (time.monotonic() - began), "peak memory, MB": peak.mb}
    session.report.figures("One backlog and ten", outcomes)


class Trickle:
    """A pipeline with default upkeep, which commits a row or two at a time."""

    def __init__(self, session: Session, cluster: Purlin, catalog: str) -> None:
        name = session.name("trickle")
        self._address = f"127.0.0.1:{free_port()}"
        self._sent = 0
        sink = f"catalog = '{catalog}'\ntable = 'shop.{name}'" if catalog else f"url = 'file://{session.scratch}/{name}'"
        if session.given.snapshots:
            sink += f"\nproperties = {{ 'history.expire.purlin-max-snapshots' = {session.given.snapshots} }}"
        cluster.create(name, 1)
        self._process = session.stack.enter_context(pipelines.run(cluster, name, sink_toml(name, "100ms", sink), "--metrics", self._address))
        self._producer = cluster.spawn("produce", name, stdin=subprocess.PIPE, bufsize=0)
        self._process.wait_until_ready()
        self._seen = self._totals()

    def _totals(self) -> dict[str, int]:
        machine.check_alive(self._process)
        return {name: int(total) for name, total in re.findall(r"purlin_connect_(\w+)_total\{.*\} (\d+)", http(f"http://{self._address}/metrics"))}

    def _send(self) -> None:
        assert self._producer.stdin
        self._producer.stdin.write(row(self._sent).encode())
        self._sent += 1

    def _settle(self, before: dict[str, int]) -> dict[str, int]:
        """Waits for all rows, and for some upkeep since `before`. It looks rarely, because a look costs the sink CPU."""

        def totals_if_done() -> dict[str, int] | None:
            time.sleep(0.2)
            now = self._totals()
            return now if now["records_written"] == self._sent and now["upkeep_microseconds"] > before["upkeep_microseconds"] else None

        return machine.until("a commit", totals_if_done)

    def age(self, commits: int) -> None:
        while self._totals()["commits"] < commits:
            self._send()
            time.sleep(0.05)
        self._seen = self._settle(self._seen)

    def commit(self) -> Outcome:
        before = self._totals()
        meter = Meter([self._process.pid])
        self._send()
        after = self._settle(before)
        spent = {f"{key}, ms": (after[f"{key}_microseconds"] - self._seen[f"{key}_microseconds"]) / 1000 for key in ("commit", "upkeep")}
        self._seen = after
        return spent | {"CPU for both, ms": meter.read().cpu_s * 1000}


def start_catalog(session: Session) -> str:
    jars = machine.output([machine.ROOT / "tests/interop/clients/install", "maven", "interop/tables/catalog"]).strip()
    port = free_port()
    java = ["java", f"-Djava.io.tmpdir={session.scratch}", "-cp", jars, "Serve", port, session.scratch]
    session.stack.enter_context(Process(java, session.scratch / "catalog.log")).wait_for("ready\n")
    return f"http://127.0.0.1:{port}"


def commits(session: Session) -> None:
    given = session.given
    cluster = session.start(Purlin)
    catalog = start_catalog(session) if given.catalog else ""
    trials = {}
    for age in (given.commits, given.timed):
        trickle = Trickle(session, cluster, catalog)
        trickle.age(max(age - given.timed // 2, 1))
        trials[f"commit {age:,}"] = trickle.commit
    results = session.compare("Commits to an old table and a young one", trials, warm=False, repeat=given.timed)
    # Only a mean includes the work that is done every so many commits.
    session.report.table("Their means", {title: [{figure: statistics.mean(one[figure] for one in own) for figure in own[0]}] for title, own in results.items()})
    medians = [median(outcomes, "commit, ms") for outcomes in results.values()]
    session.require(medians[0] <= 2 * medians[-1], "a commit to the old table takes over twice as long")


COMMAND = options.Command(
    {"comparison": comparison, "memory": memory, "commits": commits},
    [
        *options.PEERS, options.repeat(3), options.whole("--rows", 5_000_000, "the rows of each backlog"),
        options.whole("--commits", 10_000, "the age of the old table"),
        options.whole("--timed", 100, "the commits that are timed, and the age of the young table"),
        options.switch("--catalog", "commit through Iceberg's reference catalog, whose own time counts too"),
        options.whole("--snapshots", None, "the most that a table keeps while commits are timed"),
    ],
    smoke=["--no-peer --repeat 1 --rows 100 --commits 3 --timed 2"],
)
