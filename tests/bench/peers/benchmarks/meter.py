"""What running processes use: CPU time, with a JVM's compilers apart, and memory."""

import contextlib
import dataclasses
import re
import threading
import time
from collections.abc import Iterable
from pathlib import Path

#: Without this flag a JVM ends its idle compiler threads, and their CPU time can no longer be told from the rest.
KEEP_COMPILERS = "-XX:-UseDynamicNumberOfCompilerThreads"
#: The kernel truncates names to 15 bytes.
COMPILER_THREAD = re.compile(r"C[12] CompilerThre")
#: The figures that describe the conditions of a trial.
COMPILING, CLIENT_COMPILING, IDLE = "compilers, %", "client's compilers, %", "machine idle, %"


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
    def cpu_s(self) -> float:
        """The CPU time without the compilers."""
        return max(self.total_s - self.compiling_s, 0)

    @property
    def conditions(self) -> dict[str, float]:
        compiling = {COMPILING: 100 * self.compiling_s / self.total_s} if self.compiling_s else {}
        return compiling | {IDLE: 100 * self.idle_ticks / max(self.ticks, 1)}


def threads(pids: Iterable[int], file: str) -> dict[Path, str]:
    """Returns this file in /proc for each thread that still runs, by the thread's folder."""
    found = {}
    for pid in pids:
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                found[thread] = (thread / file).read_text(errors="replace")
    return found


def cpu_s(pids: Iterable[int]) -> float:
    """Reads the processes' CPU clocks, which unlike /proc resolve what an idle node uses."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


class Meter:
    """Measures running processes from its creation, or within a `with` block. A JVM needs `KEEP_COMPILERS`."""

    def __init__(self, pids: Iterable[int]) -> None:
        self._pids = list(pids)
        self._compilers = [thread for thread, name in threads(self._pids, "comm").items() if COMPILER_THREAD.match(name)]
        self._start = self._counters()
        self._end: Usage | None = None

    def _counters(self) -> Usage:
        with open("/proc/stat", encoding="ascii") as file:
            ticks = [int(word) for word in file.readline().split()[1:9]]
        try:
            compiling_ns = sum(int((thread / "schedstat").read_text().split()[0]) for thread in self._compilers)
            # A core that waits for the disk is idle. One that the host has taken is not.
            return Usage(time.monotonic(), cpu_s(self._pids), compiling_ns / 1e9, sum(ticks[3:5]), sum(ticks))
        except OSError as error:
            raise RuntimeError(f"a measured process or its compiler thread has ended: {error}") from error

    def __enter__(self) -> "Meter":
        self._start = self._counters()
        return self

    def __exit__(self, *_: object) -> None:
        self._end = self._counters()

    def read(self) -> Usage:
        return (self._end or self._counters()) - self._start


def family(pid: int) -> list[int]:
    """Returns a process and its descendants."""
    children = (int(child) for listed in threads([pid], "children").values() for child in listed.split())
    return [pid, *(member for child in children for member in family(child))]


def memory_mb(pids: Iterable[int], field: str = "RssAnon") -> float:
    """Sums a field of /proc/PID/status: by default the anonymous memory. A process that has ended has none."""
    kib = 0
    for pid in pids:
        with contextlib.suppress(OSError, IndexError):
            kib += int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0])
    return kib * 1024 / 1e6


def device_reads_mb(pids: Iterable[int]) -> float:
    """Returns what the processes have read since their start that was not in the page cache."""
    return sum(int(Path(f"/proc/{pid}/io").read_text().split("read_bytes:")[1].split()[0]) for pid in pids) / 1e6


class Peak:
    """Samples the memory of a process and its descendants within a `with` block."""

    def __init__(self, pid: int, field: str = "RssAnon") -> None:
        self.mb = 0.0
        self._pid = pid
        self._field = field
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._sample)

    def _sample(self) -> None:
        while True:
            self.mb = max(self.mb, memory_mb(family(self._pid), self._field))
            if self._is_over.wait(0.05):
                return

    def __enter__(self) -> "Peak":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join()
