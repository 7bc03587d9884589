"""Runs rows in turns on shared clusters, within a time limit if there is one."""

import contextlib
import dataclasses
import functools
import itertools
import math
import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from pathlib import Path

from .. import counts, disks, options
from ..brokers.base import Cluster, Setup
from ..brokers.kafka import Kafka
from ..report import Outcome, progress
from ..session import FAILURES, Kind, Session, take_turn
from .rows import ROWS, Row, Shape
from .systems import Group, System, all_systems, pairs
from .trial import Subject, Trials

#: The room on the cloud volume beside one trial's records, for write-ahead logs and for what nodes keep free.
CLOUD_SPARE_BYTES = 3_000_000_000
#: Without this, each trial with groups would begin by waiting 3 s for more members.
SETTINGS: dict[str, object] = {"group.initial.rebalance.delay.ms": 0}
#: These estimates only share out the time limit: the seconds between two trials and to start a node, and a bulk rate.
BETWEEN_TRIALS_S, START_S, MB_PER_S = 1.3, 5, 90

OPTIONS = (
    options.BASELINE,
    *options.PEERS,
    options.Option("--outside", "also measure a broker that syncs; it is started for each trial, with {dir}, {port} and"
                   " {partitions} filled in, and must create topics on first use; with {index} and {nodes} it can be several"
                   " nodes, each at {port} plus its index; may be repeated",
                   nargs=2, metavar=("TITLE", "COMMAND"), action="append", default=[]),
    options.Option("--outside-unsynced", "the same for a broker that acknowledges without a sync",
                   nargs=2, metavar=("TITLE", "COMMAND"), action="append", default=[]),
    options.switch("--no-system-calls", "leave out the extra trial that counts them"),
    options.repeat(3),
)


class Budget:
    """Reserves time for the trials of the rows to come, and shares the rest among their warm-ups."""

    def __init__(self, limit_s: float, trials_s: dict[Row, float], shares: dict[Row, int]) -> None:
        self._deadline = time.monotonic() + limit_s
        self._trials_s = trials_s
        self._shares = shares

    def begin(self, row: Row) -> float:
        """Returns the seconds for this row's warm-up. What it does not use goes to the later rows."""
        spare_s = self._deadline - time.monotonic() - sum(self._trials_s.values())
        shares = sum(self._shares[later] for later in self._trials_s)
        del self._trials_s[row]
        return max(spare_s, 0) * self._shares[row] / shares if self._shares[row] else 0

    def allows(self, seconds: float, *, is_optional: bool) -> bool:
        """What is optional must leave the later rows two thirds of their time."""
        reserved_s = sum(self._trials_s.values()) * 2 / 3 if is_optional else 0
        return time.monotonic() + seconds + reserved_s < self._deadline


@dataclasses.dataclass(frozen=True)
class Stage:
    """The clusters of rows that have the same place."""

    shared: Mapping[Kind[Cluster], Cluster]
    start: Callable[[Kind[Cluster]], AbstractContextManager[Cluster]]

    @contextlib.contextmanager
    def subject(self, system: System) -> Iterator[Subject]:
        if system.kind in self.shared:
            yield Subject(system, self.shared[system.kind])
        else:
            with self.start(system.kind) as cluster:
                yield Subject(system, cluster, is_disposable=True)


class Plan:
    def __init__(self, session: Session, groups: Mapping[str, Group], limit_s: float = math.inf) -> None:
        """`groups` has the rows by their names, and the systems of each."""
        self._session = session
        self._given = session.given
        self._trials = Trials(session)
        systems = all_systems(session)
        self._systems = {row: [system for system in systems if system.takes_part(row, groups[name])]
                         for name, row in ROWS.items() if name in groups}
        self._places = [list(rows) for _, rows in itertools.groupby(self._systems, lambda row: row.place)]
        if os.geteuid() != 0 and any(row.disk != "own" for row in self._systems):
            sys.exit("the rows cloud, journal, slow-disk and slow-follower need root; choose others with --only")
        self._counts_calls = not self._given.no_system_calls and counts.can_count_system_calls()
        # A build of Purlin comes before the time limit starts.
        progress(f"measuring {session.binary}")
        trials_s, shares = {}, {}
        for rows in self._places:
            for row in rows:
                is_first = row is rows[0]
                jvms = row.nodes if any(system.kind is Kafka for system in self._systems[row]) else int(row.client == "Java")
                trials_s[row] = self._turn_s(row) * (self._given.repeat + 0.5 * self._counts_calls) + is_first * self._start_s(row)
                shares[row] = jvms * (3 if is_first and row.disk == "own" else 1)
        self._budget = Budget(limit_s, trials_s, shares)

    def _turn_s(self, row: Row) -> float:
        given = self._given
        mb = {Shape.FLOW: 0, Shape.SUSTAINED: given.cloud_mb}.get(row.shape, given.backlog_mb)
        starts_s = START_S * sum(system.starts_anew(row) for system in self._systems[row])
        return len(self._systems[row]) * float((mb / MB_PER_S or given.warm_up + given.time) + BETWEEN_TRIALS_S) + starts_s

    def _start_s(self, row: Row) -> float:
        return START_S * row.nodes * len({system.kind for system in self._systems[row] if system.groups != Group.OUTSIDE})

    def _disk(self, kind: str) -> AbstractContextManager[Path]:
        scratch = self._session.scratch
        if kind == "journaled":
            return disks.journaled(scratch)
        if kind == "cloud":
            return disks.volume(scratch, kind, self._given.cloud_mb * 1_200_000 + CLOUD_SPARE_BYTES)
        return disks.volume(scratch, "slow") if kind in ("slow", "one-slow") else contextlib.nullcontext(scratch)

    @contextlib.contextmanager
    def _forgiving(self, what: str) -> Iterator[None]:
        try:
            yield
        except FAILURES as error:
            self._session.report.fail(f"{what}: {error}")

    def run(self) -> None:
        self._session.need_disk(max((self._given.time + self._given.warm_up) * 1e9, self._given.backlog_mb * 2e6))
        for rows in self._places:
            with self._forgiving(f"the clusters of {rows[0].title}"):
                self._run_place(rows)
        if not self._counts_calls and not self._given.no_system_calls:
            print("- System calls were not counted. That needs perf, and root.")

    def _run_place(self, rows: list[Row]) -> None:
        """Shared clusters keep running, because a paused one would spend its next trial on being unfenced."""
        first = rows[0]
        if not self._budget.allows(self._start_s(first) + self._turn_s(first), is_optional=False):
            raise RuntimeError("no time was left")
        has_tls = any(row.has_tls for row in rows)
        settings = SETTINGS | (self._trials.tls_settings if has_tls else {})
        setup = Setup(first.nodes, settings, "SSL" if has_tls else "", first.round_trip_ms)
        with self._disk(first.disk) as folder, contextlib.ExitStack() as stack:
            progress(f"{first.disk} disk: {disks.describe(folder)}")
            if first.disk == "one-slow":
                setup, folder = dataclasses.replace(setup, last_disk=folder), self._session.scratch
            start = functools.partial(self._session.cluster, setup=setup, below=folder)
            kinds = dict.fromkeys(system.kind for row in rows for system in self._systems[row] if not system.starts_anew(row))
            shared = {kind: stack.enter_context(start(kind)) for kind in kinds}
            for row in rows:
                began = time.monotonic()
                with self._forgiving(row.title):
                    self._run_row(row, Stage(shared, start), row is first)
                progress(f"{row.title} took {time.monotonic() - began:.0f} s")

    def _warm_up(self, row: Row, stage: Stage, is_first: bool) -> None:
        subjects = [Subject(system, stage.shared[system.kind]) for system in self._systems[row] if system.kind in stage.shared]
        limit_s = min(self._budget.begin(row), self._given.jvm_warm_up * row.nodes)
        if not self._budget.allows(self._turn_s(row), is_optional=False):
            raise RuntimeError("no time was left")
        deadline = time.monotonic() + limit_s
        jvms = [subject for subject in subjects if subject.cluster.is_jvm]
        if jvms and is_first:
            self._trials.warm_up_new_jvm(jvms[0], limit_s / 3)
        # The Java client warms up along with Kafka, or else on Purlin.
        repeated = [subject.system for subject in jvms] or self._systems[row][:row.client == "Java"]
        for system in repeated:
            with stage.subject(system) as subject:
                self._trials.warm_up(subject, row, max(deadline - time.monotonic(), 0))
        # What a new node writes only once is no cost of the records.
        for subject in subjects if is_first else ():
            if subject.system.groups == Group.OWN and subject.system not in repeated:
                self._trials.warm_up(subject, row, 0)

    def _run_row(self, row: Row, stage: Stage, is_first: bool) -> None:
        def trial(run: Callable[[Subject, Row], Outcome], system: System) -> Outcome:
            with stage.subject(system) as subject:
                return run(subject, row)

        self._warm_up(row, stage, is_first)
        results: dict[str, list[Outcome]] = {}
        trials = {system.title: functools.partial(trial, self._trials.measure, system) for system in self._systems[row]}
        turn_s = 0.0
        for turn in range(self._given.repeat):
            if turn and not self._budget.allows(turn_s, is_optional=True):
                print(f"- The time limit left {row.title} {turn} of {self._given.repeat} turns.\n")
                break
            began = time.monotonic()
            take_turn(row.title, trials, results, turn)
            turn_s = time.monotonic() - began
        if self._counts_calls and self._budget.allows(turn_s, is_optional=True):
            counted = {system.title: functools.partial(trial, self._trials.count_system_calls, system)
                       for system in self._systems[row] if not system.topic_configs}
            take_turn(row.title, counted, results, 0)
        self._session.report.table(row.title, results, pairs(self._systems[row]))
