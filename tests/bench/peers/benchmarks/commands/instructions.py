"""Instructions, allocations and socket writes of a Produce request, by stage, under callgrind; two minutes.

Requests go one at a time, with acks=all and one 1 KiB record for each partition, which has three replicas. The cost of a
further partition is the slope between requests of 1 and 17. An idle period of the same length is subtracted.
Library code counts towards the nearest caller that belongs to a stage.
"""

import collections
import ctypes
import errno
import os
import re
import struct
import subprocess
import time
from pathlib import Path

from .. import machine, options, raw
from ..brokers.base import Setup
from ..brokers.purlin import Purlin
from ..session import Session

WIDE = 17
#: The first that matches a function's name.
STAGES = {
    "client port": r"purlin\w*::kafka::",
    "flush": r"purlin\w*::log::(flush|wal|logged|durable)",
    "log": r"purlin\w*::log::",
    "follower's fetcher": r"purlin\w*::partition::fetcher",
    "leader's sessions": r"purlin\w*::partition::(serve|supply)",
    "partition": r"purlin\w*::(partition|replica)::",
    "rpc": r"purlin\w*::rpc::|tarpc",
    "control": r"purlin\w*::(node|metadata)::|openraft|sled",
}
CALLS = {
    **dict.fromkeys(("malloc", "calloc", "realloc", "posix_memalign"), "allocations"),
    **dict.fromkeys(("send", "sendto", "sendmsg", "writev"), "socket writes"),
}
METRICS = ("instructions", "allocations", "socket writes")
#: Nodes under callgrind are slow.
PATIENT = {"broker.session.timeout.ms": 60_000, "purlin.metadata.election.timeout.ms": 10_000, "purlin.disk.timeout.ms": 60_000}
#: A metric, a stage and a function.
Key = tuple[str, str, str]
Counts = collections.Counter[Key]


def under_callgrind(folder: Path, client: str, setup: Setup) -> Purlin:
    tool = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--separate-callers=10", "--fair-sched=yes"]
    return Purlin(folder, client, setup, wrapper=[*tool, f"--callgrind-out-file={folder}/dump.%p", f"--vgdb-prefix={folder}/vgdb"])


def tell(cluster: Purlin, *words: str) -> None:
    command = ["vgdb", f"--vgdb-prefix={cluster.folder}/vgdb"]
    for child in [subprocess.Popen([*command, f"--pid={pid}", *words], env=cluster.environment, stderr=subprocess.DEVNULL) for pid in cluster.pids]:
        if child.wait(120):
            raise RuntimeError(f"vgdb {words} failed")


def collect(cluster: Purlin) -> Counts:
    """Returns all counts since they were last zeroed."""
    tell(cluster, "dump")
    counts: Counts = collections.Counter()
    for path in cluster.folder.glob("dump.*.*"):
        counts.update(parse(path))
        path.unlink()
    return counts


def owner(chain: str) -> tuple[str, str]:
    frames = chain.split("'")
    found = ((stage, frame) for frame in frames for stage, pattern in STAGES.items() if re.search(pattern, frame))
    return next(found, ("runtime", frames[0]))


def parse(path: Path) -> Counts:
    counts: Counts = collections.Counter()
    names: dict[str, str] = {}
    place, callee = ("", ""), ""
    lines = iter(path.read_text().splitlines())
    for line in lines:
        if named := re.fullmatch(r"(c?fn)=\((\d+)\) ?(.*)", line):
            name = names.setdefault(named[2], named[3])
            place, callee = (owner(name), "") if named[1] == "fn" else (place, name.split("'")[0])
        elif line.startswith("calls="):
            # The next line has the callee's cost, which counts there.
            next(lines)
            if callee in CALLS:
                counts[(CALLS[callee], *place)] += int(line[6:].split()[0])
        elif cost := re.fullmatch(r"[-+*\d]+ (\d+)", line):
            counts[("instructions", *place)] += int(cost[1])
    return counts


def measure(cluster: Purlin, connection: raw.Connection, width: int, requests: int) -> dict[Key, float]:
    partitions = {("t", index) for index in range(width)}
    machine.until("open partitions", lambda: connection.produce(partitions) == partitions)
    # The first round warms up.
    for count in (10, requests):
        tell(cluster, "zero")
        start = time.monotonic()
        if any(connection.produce(partitions) != partitions for _ in range(count)):
            raise RuntimeError("a write failed")
    elapsed = time.monotonic() - start
    counts = collect(cluster)
    tell(cluster, "zero")
    time.sleep(elapsed)
    counts.subtract(collect(cluster))
    return {key: value / requests for key, value in counts.items()}


def refuse_kernel_auxv() -> None:
    """Makes `prctl(PR_GET_AUXV)` fail in the nodes, as on older kernels, so that rustix reads valgrind's /proc/self/auxv.

    The kernel's answer names a vDSO that valgrind has unmapped, and a node crashes when it first reads the clock.
    """
    load, unless_equal, give = 0x20, 0x15, 0x06
    prctl, get_auxv = {"x86_64": 157, "aarch64": 167}[os.uname().machine], 0x41555856
    steps = [(load, 0, 0), (unless_equal, 3, prctl), (load, 0, 16), (unless_equal, 1, get_auxv),
             (give, 0, 0x50000 | errno.EINVAL), (give, 0, 0x7FFF0000)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HxBI", *step) for step in steps))
    libc, no_new_privileges, set_seccomp, filter_mode = ctypes.CDLL(None), 38, 22, 2
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    if libc.prctl(no_new_privileges, 1, 0, 0, 0) or libc.prctl(set_seccomp, filter_mode, program, 0, 0):
        raise RuntimeError("cannot install a seccomp filter")


def run(session: Session) -> None:
    given = session.given
    machine.need("valgrind", "valgrind")
    refuse_kernel_auxv()
    cluster = session.start(under_callgrind, Setup(3, PATIENT))
    with raw.Connection(cluster.ports[0], raw.record_batch([bytes(1024)])) as connection:
        connection.create_placed("t", [[1, 2, 3]] * WIDE)
        tell(cluster, "instrumentation", "on")
        one, wide = (measure(cluster, connection, width, given.requests) for width in (1, WIDE))
    further = {key: (wide.get(key, 0) - one.get(key, 0)) / (WIDE - 1) for key in one | wide}
    for title, counts in {"A request": one, "A further partition": further}.items():
        session.report.figures(title, {
            stage: {metric: sum(count for key, count in counts.items() if key[0] == metric and stage in (key[1], "all")) for metric in METRICS}
            for stage in (*STAGES, "runtime", "all")
        })
        for metric in METRICS[:2] if given.functions else ():
            ranked = sorted(((count, key[2]) for key, count in counts.items() if key[0] == metric), reverse=True)
            session.report.figures(f"{title}: {metric} by function", {name: {metric: count} for count, name in ranked[:given.functions]})


COMMAND = options.Command(
    {"instructions": run},
    [options.whole("--requests", 200, "the requests of each size"), options.whole("--functions", None, "also list this many of the costliest functions")],
    smoke=[],
    not_smoked="three nodes under valgrind take a minute to start",
)
