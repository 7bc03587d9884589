"""A cgroup that limits the memory of a node, as a container does."""

import os
import re
import shlex
import subprocess
from pathlib import Path

SUDO = [] if os.geteuid() == 0 else ["sudo", "--non-interactive"]


def _as_root(*command: object, text: str = "") -> None:
    done = subprocess.run([*SUDO, *map(str, command)], input=text, text=True, capture_output=True)
    assert done.returncode == 0, f"this test needs root or sudo, and writable cgroups: {done.stderr}"


def _parent() -> Path:
    """This process's own group. Version 2 limits only the children of a group without processes, so there it is an ancestor."""
    own = {names: path for _, names, path in (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())}
    if "memory" in own:
        return Path("/sys/fs/cgroup/memory" + own["memory"])
    group = Path("/sys/fs/cgroup" + own[""])
    for level in (group, *group.parents):
        control = level / "cgroup.subtree_control"
        if control.exists() and "memory" in control.read_text().split():
            return level
    raise AssertionError("this test needs the memory controller of cgroups")


class MemoryGroup:
    """Exists within a `with` block. `wrapper` is a command that runs its arguments in the group."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._folder = _parent() / f"purlin-test-{os.getpid()}"
        join = shlex.join([*SUDO, "tee", str(self._folder / "cgroup.procs")])
        self.wrapper = ["sh", "-c", f'echo $$ | {join} >/dev/null && exec "$@"', "sh"]

    def __enter__(self) -> "MemoryGroup":
        _as_root("mkdir", self._folder)
        # Version 1 counts sockets apart, and only once they have a limit.
        limits = {
            "memory.max": self._limit, "memory.swap.max": 0,
            "memory.limit_in_bytes": self._limit, "memory.swappiness": 0, "memory.kmem.tcp.limit_in_bytes": 4 * self._limit,
        }
        for name, value in limits.items():
            if (self._folder / name).exists():
                _as_root("tee", self._folder / name, text=str(value))
        return self

    def __exit__(self, *_: object) -> None:
        _as_root("rmdir", self._folder)

    def _read(self, name: str) -> str:
        file = self._folder / name
        return file.read_text() if file.exists() else ""

    def pinned_bytes(self) -> int:
        """The memory that the kernel cannot reclaim: the heap and the sockets' buffers."""
        counted = re.findall(r"^(?:rss|anon|sock) (\d+)", self._read("memory.stat"), re.M)
        return sum(map(int, counted)) + int(self._read("memory.kmem.tcp.usage_in_bytes") or 0)

    def kills(self) -> int:
        return int(re.findall(r"^oom_kill (\d+)", self._read("memory.events") + self._read("memory.oom_control"), re.M)[0])
