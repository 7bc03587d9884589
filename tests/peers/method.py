"""The rules of every comparison with a JVM: how it is warmed up, which CPU counts, and which ratios stand."""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import re
import sys
import time
from collections.abc import Callable, Iterable, Mapping

import options

#: Else a JVM ends its idle compiler threads, and their CPU time can no longer be told from the rest.
KEEP_COMPILERS = "-XX:-UseDynamicNumberOfCompilerThreads"
#: The kernel cuts names off after 15 bytes.
COMPILER_THREAD = re.compile(rb"C[12] CompilerThre")
COMPILING_PERCENT_MAX = 5
#: On a busier machine, latency is mostly the wait for a core.
IDLE_PERCENT_MIN = 30
#: A larger difference is more often a fault of the measurement than a lead.
RATIO_MAX = 5
#: Keys of an outcome.
COMPILING, CLIENT_COMPILING, IDLE = "compiling_percent", "client_compiling_percent", "idle_percent"
CONDITIONS = {"compilers, % of CPU (left out)": COMPILING, "client's compilers, % of its CPU": CLIENT_COMPILING,
              "machine idle, %": IDLE}
#: Marks in tables.
BUSY, COLD, LARGE = "too busy", "(not warm)", "(!)"
MARKS = {BUSY: f"latencies are compared only where both systems leave {IDLE_PERCENT_MIN} % of the machine idle",
         COLD: f"the peer's compilers took at least {COMPILING_PERCENT_MAX} % of its CPU, so this understates it",
         LARGE: f"a factor of more than {RATIO_MAX}; find its cause before you quote it"}

Outcome = Mapping[str, float]


@dataclasses.dataclass(frozen=True)
class Usage:
    """Counters of some processes and of the machine. The difference of two covers the time between them."""

    seconds: float = 0
    total_s: float = 0
    compiling_s: float = 0
    idle_ticks: int = 0
    ticks: int = 0

    def __add__(self, other: "Usage") -> "Usage":
        return Usage(*(a + b for a, b in zip(dataclasses.astuple(self), dataclasses.astuple(other))))

    def __sub__(self, other: "Usage") -> "Usage":
        return Usage(*(a - b for a, b in zip(dataclasses.astuple(self), dataclasses.astuple(other))))

    @property
    def compiling_share(self) -> float:
        return min(self.compiling_s / self.total_s, 1) if self.total_s else 0

    @property
    def cpu_s(self) -> float:
        """Without the compilers."""
        return self.total_s * (1 - self.compiling_share)

    @property
    def conditions(self) -> dict[str, float]:
        return {COMPILING: 100 * self.compiling_share, IDLE: 100 * self.idle_ticks / max(self.ticks, 1)}


def cpu_s(stats: Iterable[pathlib.Path]) -> float:
    """Of the processes or threads that have these files in /proc."""
    ticks = sum(int(field) for stat in stats for field in stat.read_bytes().rsplit(b") ", 1)[1].split()[11:13])
    return ticks / os.sysconf("SC_CLK_TCK")


class Meter:
    """Measures running processes from its creation on. A JVM must have started, with `KEEP_COMPILERS`."""

    def __init__(self, pids: Iterable[int]) -> None:
        self._processes = [pathlib.Path(f"/proc/{pid}/stat") for pid in pids]
        self._compilers = []
        for process in self._processes:
            for thread in process.with_name("task").iterdir():
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    if COMPILER_THREAD.match((thread / "comm").read_bytes()):
                        self._compilers.append(thread / "stat")
        self.reset()

    def _counters(self) -> Usage:
        with open("/proc/stat", encoding="ascii") as file:
            ticks = [int(word) for word in file.readline().split()[1:9]]
        try:
            # A core that waits for the disk is free. One that the host has taken is not.
            return Usage(time.monotonic(), cpu_s(self._processes), cpu_s(self._compilers), sum(ticks[3:5]), sum(ticks))
        except (FileNotFoundError, ProcessLookupError) as error:
            raise RuntimeError(f"a measured process or its compiler thread has ended: {error}") from error

    def reset(self) -> None:
        self._start = self._counters()

    def read(self) -> Usage:
        return self._counters() - self._start


def add_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--jvm-warm-up", **options.WHOLE, default=120,
                        help=f"a JVM repeats each load until compiling takes under {COMPILING_PERCENT_MAX} %% of its CPU,"
                             " or for so many seconds (default: %(default)s)")


def warm_up(what: str, trial: Callable[[], Outcome], limit_s: float) -> None:
    """Repeats a trial until the compilers have settled or the time is up. Without a JVM, that is once."""
    began = time.monotonic()
    while True:
        outcome = trial()
        percent, seconds = max(outcome[COMPILING], outcome.get(CLIENT_COMPILING, 0)), time.monotonic() - began
        print(f"warming up {what}: {percent:.0f} % compiling after {seconds:.0f} s", file=sys.stderr, flush=True)
        if percent < COMPILING_PERCENT_MAX or seconds >= limit_s:
            return


def is_latency(key: str) -> bool:
    return key.endswith("_ms")


def needs_explaining(ratio: float) -> bool:
    return not 1 / RATIO_MAX <= ratio <= RATIO_MAX


def marks_in(table: str) -> list[tuple[str, str]]:
    return [(mark, meaning) for mark, meaning in MARKS.items() if mark in table]
