"""Counters of the kernel's work for running nodes. Each counts within one `with` block, and then has its `total`."""

import functools
import shutil
import signal
import subprocess
import time
from pathlib import Path

from . import disks
from .meter import threads

SYSTEM_CALLS = "raw_syscalls:sys_enter"


class Schedulings:
    """Counts how often a thread was put on a core. That is free, but leaves out the threads that end meanwhile."""

    def __init__(self, pids: list[int]) -> None:
        self.total = 0
        self._pids = pids

    def _by_thread(self) -> dict[str, int]:
        return {thread.name: int(text.split()[2]) for thread, text in threads(self._pids, "schedstat").items()}

    def __enter__(self) -> None:
        self._before = self._by_thread()

    def __exit__(self, *_: object) -> None:
        self.total = sum(count - self._before.get(thread, 0) for thread, count in self._by_thread().items())


class DeviceWrites:
    """Counts the writes of a folder's device, by any process. It goes on until `finish`, to include a final sync."""

    def __init__(self, folder: Path) -> None:
        #: A file system such as overlayfs has no device of its own.
        self.is_known = (disks.device(folder) / "stat").exists()
        self.total = 0
        self.seconds = 0.0
        #: These count from the creation, because writeback does not tell a warm-up's records from the others.
        self.all_bytes = 0
        self._folder = folder
        self._bytes_before = self._written()[1]

    def _written(self) -> tuple[int, int]:
        return disks.written(self._folder) if self.is_known else (0, 0)

    def __enter__(self) -> None:
        self._before = self._written()[0]
        self._began = time.monotonic()

    def __exit__(self, *_: object) -> None:
        """The count goes on."""

    def finish(self) -> None:
        writes, written_bytes = self._written()
        self.total = writes - self._before
        self.seconds = time.monotonic() - self._began
        self.all_bytes = written_bytes - self._bytes_before


@functools.cache
def can_count_system_calls() -> bool:
    """Counting needs perf, and the right to use tracepoints, which usually means root."""
    probe = ["perf", "stat", "-e", SYSTEM_CALLS, "true"]
    return bool(shutil.which("perf")) and subprocess.run(probe, capture_output=True).returncode == 0


class SystemCalls:
    """Attaches perf to all threads in advance, so that counting starts at once. It costs CPU, so it gets its own trial."""

    def __init__(self, pids: list[int]) -> None:
        self.total = 0
        command = ["perf", "stat", "-x,", "--delay=-1", "--control=fd:0,1", "-e", SYSTEM_CALLS, "-p", ",".join(map(str, pids))]
        self._perf = subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self._tell("disable")

    def _tell(self, command: str) -> None:
        assert self._perf.stdin and self._perf.stdout
        self._perf.stdin.write(f"{command}\n".encode())
        if b"ack" not in self._perf.stdout.readline():
            raise RuntimeError(f"perf cannot count; try --no-system-calls: {self._perf.communicate()[1].decode()}")

    def __enter__(self) -> None:
        self._tell("enable")

    def __exit__(self, *_: object) -> None:
        self._tell("disable")
        self._perf.send_signal(signal.SIGINT)
        report = self._perf.communicate(timeout=60)[1].decode()
        count = next((line.split(",")[0] for line in report.splitlines() if SYSTEM_CALLS in line), "")
        if not count.isdigit():
            raise RuntimeError(f"perf did not count: {report}")
        self.total = int(count)

    def close(self) -> None:
        self._perf.kill()
        self._perf.wait()
