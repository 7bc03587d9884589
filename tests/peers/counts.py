"""Context switches, system calls and allocations of running nodes. Counting costs CPU, so it gets its own trials."""

import contextlib
import os
import pathlib
import signal
import struct
import subprocess
from collections.abc import Iterator

EVENTS = {"context-switches": "switches", "raw_syscalls:sys_enter": "syscalls"}
#: As in allocations.c.
ALLOCATIONS = struct.Struct("=QQ")


def preloaded(folder: pathlib.Path) -> list[str]:
    """The prefix of a command whose allocations are counted in this folder."""
    library, counter = folder / "allocations.so", folder / "allocations"
    if not library.exists():
        source = pathlib.Path(__file__).with_name("allocations.c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source], check=True)
        counter.write_bytes(ALLOCATIONS.pack(0, 0))
    return ["env", f"LD_PRELOAD={library}", f"ALLOCATIONS_FILE={counter}"]


class Counter:
    """Attaches to all threads in advance, so that `counting` starts at once. For one use."""

    def __init__(self, pids: list[int], folder: pathlib.Path) -> None:
        self.allocations = folder / "allocations"
        self.totals: dict[str, int] = {}
        words = ["perf", "stat", "-x,", "--delay=-1", "--control=fd:0,1", "-e", ",".join(EVENTS)]
        self.perf = subprocess.Popen([*words, "-p", ",".join(map(str, pids))], bufsize=0,
                                     stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.tell("disable")

    def tell(self, command: str) -> None:
        assert self.perf.stdin and self.perf.stdout
        self.perf.stdin.write(f"{command}\n".encode())
        if b"ack" not in self.perf.stdout.readline():
            raise RuntimeError(f"perf cannot count; try --no-counts: {self.perf.communicate()[1].decode()}")

    def switch_allocations(self, is_on: bool) -> int:
        """Returns the count, and resets it. A JVM has none."""
        if not self.allocations.exists():
            return 0
        with open(self.allocations, "r+b") as file:
            count: int = ALLOCATIONS.unpack(file.read())[1]
            os.pwrite(file.fileno(), ALLOCATIONS.pack(is_on, 0), 0)
        return count

    @contextlib.contextmanager
    def counting(self) -> Iterator[None]:
        """Fills `totals`."""
        self.tell("enable")
        self.switch_allocations(True)
        yield
        # A static binary ignores the library, which must not read as zero allocations.
        if allocations := self.switch_allocations(False):
            self.totals["allocations"] = allocations
        self.tell("disable")
        self.perf.send_signal(signal.SIGINT)
        report = self.perf.communicate(timeout=60)[1].decode()
        rows = [line.split(",") for line in report.splitlines()]
        counted = {row[2]: int(row[0]) for row in rows if len(row) > 2 and row[0].isdigit()}
        if counted.keys() != EVENTS.keys():
            raise RuntimeError(f"perf did not count every event: {report}")
        self.totals |= {EVENTS[event]: count for event, count in counted.items()}

    def close(self) -> None:
        self.perf.kill()
        self.perf.wait()
