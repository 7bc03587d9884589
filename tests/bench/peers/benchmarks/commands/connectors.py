"""The file source beside Kafka Connect's; up to five minutes.

Both follow one file of 100-byte JSON lines into a topic with one partition, on one Purlin node. Both are exactly-once,
and commit every 100 ms. A backlog is timed from its first record to its last commit, so neither start-up nor polling
counts.

  comparison   Purlin, a baseline and Kafka Connect take turns.
  variants     Purlin alone, with a jq filter, and with ten times the lines.
"""

import os
import time
from contextlib import AbstractContextManager
from pathlib import Path

from purlin_cluster import Process

from .. import machine, options, pipelines
from ..brokers.purlin import Purlin
from ..meter import Meter, family
from ..report import Outcome
from ..session import Session

LINE = '{"n":%10d,"level":"info","path":"/api/v1/items","status":200,"text":"the request was served"}\n'
JQ = "[transform]\njq = 'select(.status == 200) | {n, text}'\n"


class Source:
    """A file, and the topic that a connector copies it to."""

    def __init__(self, session: Session, cluster: Purlin, lines: int) -> None:
        self.name = session.name("lines")
        self.path: Path = session.scratch / f"{self.name}.txt"
        self._session = session
        self._cluster = cluster
        self._lines = lines
        self._total = 1
        self.path.write_text(LINE % 1)
        cluster.create(self.name, 1)

    def _last_number(self, *isolation: str) -> int:
        machine.check_alive(self._process)
        # It reads a few, because a transaction's marker takes an offset too.
        values = self._cluster.run("consume", self.name, "--offset", "-3", "-e", *isolation).splitlines()
        return max((int(value[5:].split(",")[0]) for value in values), default=0)

    def attach(self, connector: AbstractContextManager[Process]) -> "Source":
        self._process = self._session.stack.enter_context(connector)
        machine.until(f"the start of {self.name}", self._last_number)
        return self

    def with_purlin(self, binary: str, transform: str = "") -> "Source":
        toml = f"[source]\ntype = 'file'\npaths = ['{self.path}']\n[sink]\ntype = 'topic'\ntopic = '{self.name}'\n{transform}"
        return self.attach(pipelines.run(self._cluster, self.name, toml, binary=binary))

    def with_connect(self) -> "Source":
        jars = machine.jars("connect", machine.ROOT / "tests/interop/clients/transactions/connect/pom.xml")
        settings = {"connector.class": "FileStreamSource", "file": str(self.path), "topic": self.name, "batch.size": 10_000,
                    "transaction.boundary.interval.ms": 100}
        return self.attach(pipelines.Worker(self._cluster, jars, "storage.StringConverter").connector(self.name, settings))

    def work_off(self) -> Outcome:
        before = self._total
        self._total += self._lines
        with pipelines.paused(self._process), self.path.open("a", encoding="ascii") as file:
            file.writelines(LINE % number for number in range(before + 1, self._total + 1))
            file.flush()
            # Its writeback would slow the trial.
            os.fdatasync(file.fileno())
            meter = Meter(family(self._process.pid))
        first = machine.until("the first record", lambda: number if (number := self._last_number("--read-uncommitted")) > before else None)
        began = time.monotonic()
        pipelines.follow(f"line {self._total} of {self.name}", self._last_number, first, self._total)
        return {"records/s": (self._total - first) / (time.monotonic() - began), **pipelines.costs(self._process, meter.read(), self._lines)}

    def verify(self) -> None:
        if (found := len(self._cluster.run("consume", self.name, "--from-beginning", "-e", "-f", "."))) != self._total:
            raise RuntimeError(f"{self.name} has {found} records instead of {self._total}")


def comparison(session: Session) -> None:
    given = session.given
    session.need_disk(given.lines * (given.repeat + 1) * 750 + given.jvm_warm_up * 1e8)
    cluster = session.start(Purlin)
    sources = {title: Source(session, cluster, given.lines).with_purlin(binary) for title, binary in session.binaries.items()}
    if not given.no_peer:
        sources["Kafka Connect"] = Source(session, cluster, given.lines).with_connect()
    session.compare(f"Backlogs of {given.lines:,} lines", {title: source.work_off for title, source in sources.items()})
    for source in sources.values():
        source.verify()


def variants(session: Session) -> None:
    lines = session.given.lines
    session.need_disk(lines * 3000)
    cluster = session.start(Purlin)
    outcomes = {}
    for title, count, transform in (("with jq", lines, JQ), ("ten times the lines", 10 * lines, "")):
        source = Source(session, cluster, count).with_purlin(session.binary, transform)
        outcomes[title] = source.work_off()
        source.verify()
    session.report.figures("Purlin's file source", outcomes)


COMMAND = options.Command(
    {"comparison": comparison, "variants": variants},
    [options.BASELINE, *options.PEERS, options.repeat(3), options.whole("--lines", 2_000_000, "the lines of each backlog")],
    smoke=["--no-peer --repeat 1 --lines 50"],
)
