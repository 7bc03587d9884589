"""What a subcommand works with: its options, new clusters, warm-ups, turns and bounds."""

import argparse
import contextlib
import dataclasses
import functools
import itertools
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

from purlin_cluster import SETTINGS, Process

from . import disks, machine
from .brokers.base import Cluster, Setup
from .brokers.kafka import Kafka
from .brokers.purlin import Purlin
from .report import COMPILING_PERCENT_MAX, Outcome, Pair, Report, Results, compiling_percent, number, progress

C = TypeVar("C", bound=Cluster)
#: Makes a cluster from its folder, the `purlin` that is its client, and its setup.
Kind = Callable[[Path, str, Setup], C]
Trial = Callable[[], Outcome]

#: These spoil one part or row, and not the whole run.
FAILURES = (RuntimeError, OSError, subprocess.SubprocessError)


def take_turn(title: str, trials: Mapping[str, Trial], results: dict[str, list[Outcome]], turn: int) -> None:
    """Adds one trial of each system. The order alternates, so that drift favours none of them."""
    outcomes = {}
    for system in reversed(list(trials)) if turn % 2 else trials:
        outcomes[system] = trials[system]()
        progress(f"{title}, {system}: " + "; ".join(f"{key} {number(value)}" for key, value in outcomes[system].items()))
    # Only a whole turn is kept, because a ratio pairs trials by their position.
    for system in trials:
        results.setdefault(system, []).append(outcomes[system])


class Session:
    """Serves one part of a subcommand. Whatever is entered into `stack` ends with that part."""

    def __init__(self, given: argparse.Namespace, report: Report, stack: contextlib.ExitStack) -> None:
        self.given = given
        self.report = report
        self.stack = stack
        self.scratch = Path(stack.enter_context(machine.scratch())).resolve()
        self._numbers = itertools.count()

    @functools.cached_property
    def binary(self) -> str:
        return machine.purlin(self.given.binary)

    @functools.cached_property
    def binaries(self) -> dict[str, str]:
        """Purlin and the baseline, by their titles."""
        return {"Purlin": self.binary} | ({"baseline": machine.purlin(self.given.baseline)} if self.given.baseline else {})

    @functools.cached_property
    def builds(self) -> dict[str, Kind[Purlin]]:
        return {title: functools.partial(Purlin, binary=binary, title=title) for title, binary in self.binaries.items()}

    def name(self, prefix: str) -> str:
        return f"{prefix}_{next(self._numbers)}"

    def need_disk(self, size: float) -> None:
        """A disk that fills up would spoil a long run, and one in memory would say nothing about syncs."""
        if not self.given.smoke and disks.file_system(self.scratch) in ("tmpfs", "ramfs"):
            sys.exit(f"{self.scratch} is in memory; set TMPDIR to a folder on a disk")
        if not self.given.smoke and (free := shutil.disk_usage(self.scratch).free) < size:
            sys.exit(f"{self.scratch} has {free / 1e9:.0f} GB free, and {size / 1e9:.0f} GB may be needed; set TMPDIR, or ask for less")

    def require(self, holds: bool, otherwise: str) -> None:
        """Fails the run, at its end, if a figure is out of bounds. A smoke run judges no figures."""
        if not holds and not self.given.smoke:
            self.report.fail(otherwise)

    def rest(self, seconds: float) -> None:
        """Waits for background work that would distort the next figure."""
        time.sleep(0 if self.given.smoke else seconds)

    def settle(self, cluster: Cluster | None = None) -> None:
        """Waits until deleted topics are gone and the disk is calm, so that one trial does not burden the next."""
        if not self.given.smoke:
            if cluster:
                cluster.wait_for_deletions()
            disks.calm_down(cluster.folder if cluster else self.scratch)

    @contextlib.contextmanager
    def cluster(self, kind: Kind[C], setup: Setup = Setup(), below: Path | None = None) -> Iterator[C]:
        """Yields a new, running cluster, and then removes it."""
        if self.given.smoke:
            # The settings of the test suites keep a busy machine from fencing nodes.
            setup = dataclasses.replace(setup, settings={**SETTINGS, **setup.settings})
        cluster = kind((below or self.scratch) / self.name("cluster"), self.binary, setup)
        try:
            cluster.start()
            cluster.wait_for_all()
            yield cluster
        finally:
            cluster.stop()

    def start(self, kind: Kind[C], setup: Setup = Setup()) -> C:
        """Starts a cluster that lasts until the end of this part."""
        return self.stack.enter_context(self.cluster(kind, setup))

    def start_rivals(self, setup: Setup, *peers: Kind[Kafka]) -> list[Cluster]:
        """Starts Purlin, the baseline and the peers. All keep running, because a paused node would be fenced."""
        kinds: list[Kind[Cluster]] = [*self.builds.values(), *(() if self.given.no_peer else peers)]
        return [self.start(kind, setup) for kind in kinds]

    def bench(self, cluster: Cluster, words: str, meanwhile: Callable[[Process], object] = lambda _: None) -> Any:
        """Runs `purlin bench`, and returns its outcome. `meanwhile` is called once the process has started."""
        folder = self.scratch / self.name("bench")
        # A smoke run shares its machine with other tests.
        throttle = ["--rate", 200] if self.given.smoke and "--rate" not in words else []
        with cluster.spawn("bench", *words.split(), *throttle, "--dir", folder) as process:
            meanwhile(process)
            machine.finish(process)
        outcome = json.loads((folder / "outcome.json").read_text())
        if outcome["interrupted"]:
            raise RuntimeError(f"`purlin bench {words}` was interrupted")
        self.require(outcome["caught_up"] is not False, f"`purlin bench {words}` did not read its backlog in time")
        return outcome

    def warm_up(self, what: str, trial: Trial, limit_s: float | None = None) -> None:
        """Repeats a trial until the compilers have settled or the time is up. Without a JVM, that is once."""
        began = time.monotonic()
        while not self.given.smoke:
            percent = compiling_percent(trial())
            seconds = time.monotonic() - began
            progress(f"warming up {what}: {percent:.0f} % compiling after {seconds:.0f} s")
            if percent < COMPILING_PERCENT_MAX or seconds >= (self.given.jvm_warm_up if limit_s is None else limit_s):
                return

    def compare(
        self, title: str, trials: Mapping[str, Trial], pairs: Iterable[Pair] | None = None, *, warm: bool = True, repeat: int = 0
    ) -> Results:
        """Warms each system up, has them take turns, by default `--repeat`, and prints their table."""
        for system, trial in trials.items() if warm else ():
            self.warm_up(f"{system}, {title}", trial)
        results: dict[str, list[Outcome]] = {}
        for turn in range(repeat or self.given.repeat):
            take_turn(title, trials, results, turn)
        self.report.table(title, results, pairs)
        return results
