"""The share of a node's CPU profile that recording its load and its slow requests takes; about two minutes.

    CARGO_PROFILE_TUNING_DEBUG=line-tables-only cargo build --profile tuning
    sudo tests/bench/peers/run activity --binary target/tuning/purlin

It samples the stacks of all nodes with perf, the kernel's time included, while the Java producer writes keyed 1 KiB
records. A sample counts if the recording code is anywhere on its stack, inlined or not, so the binary needs line tables.
Every reading of the clock counts too, whoever asked for it. The run fails if the share is 2 % or more.
"""

import contextlib
import functools
import json
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from .. import clients, machine, options
from ..brokers.base import Setup
from ..brokers.purlin import Purlin
from ..report import Outcome
from ..session import Session
from ..traffic.rows import ROWS

SHARE_MAX = 0.02
#: The rows of `loads` that are profiled.
PROFILED = ("java", "java-rf3")
#: Matches the file or the name of a function that records. The last names are those in `partition/waiters.rs`.
RECORDING = re.compile(r"kafka(/|::)(activity|events)\b|partition(/|::)timeline|metrics(/|::)stages|note_arrival|note_progress|name_slowest|take_wait")

#: A frame's address in its file, and that file.
type Frame = tuple[str, str]


@contextlib.contextmanager
def sampled(pids: list[int], profile: Path) -> Iterator[None]:
    command = ["perf", "record", "--quiet", "--event=cpu-clock", "--freq=999", "--call-graph=dwarf,4096", f"--output={profile}"]
    with subprocess.Popen([*command, f"--pid={','.join(map(str, pids))}"]) as perf:
        try:
            yield
        finally:
            perf.send_signal(signal.SIGINT)


def stacks(profile: Path) -> list[list[Frame]]:
    text = machine.output(["perf", "script", "--no-inline", "--fields=ip,dso", f"--input={profile}"])
    return [re.findall(r"([0-9a-f]+) \((.*)\)", sample) for sample in text.split("\n\n") if sample.strip()]


def recording_addresses(binary: Path, addresses: set[str]) -> set[str]:
    """Keeps the offsets in the binary that belong to the recording code, or to something that was inlined into it."""
    segments = re.findall(r"LOAD +0x(\w+) 0x(\w+) .* E ", machine.output(["readelf", "--wide", "--segments", binary]))
    shift = int(segments[0][1], 16) - int(segments[0][0], 16)
    listed = sorted(addresses)
    query = "".join(f"{int(address, 16) + shift:#x}\n" for address in listed)
    symbols = [json.loads(line)["Symbol"] for line in machine.output(["llvm-symbolizer", "--output-style=JSON", f"--obj={binary}"], input=query).splitlines()]
    if not any("kafka/activity" in frame["FileName"] for frames in symbols for frame in frames):
        raise RuntimeError(f"no sample has a line of the recording code; build {binary} with line tables, as --help says")
    return {address for address, frames in zip(listed, symbols, strict=True)
            if any(RECORDING.search(f"{frame['FileName']} {frame['FunctionName']}") for frame in frames)}


def trial(session: Session, java: clients.Java, cluster: Purlin, partitions: int) -> Outcome:
    profile = session.scratch / "perf.data"
    with cluster.topic(session.name("keyed"), partitions) as topic:
        flags = [f"-topic={topic}", "-warm-up=2s", f"-time={session.given.time}s", f"-bootstrap={cluster.address}"]
        done = java.run(flags, sampled(cluster.pids, profile))
    session.settle(cluster)
    binary = Path(session.binary).resolve()
    samples = stacks(profile)
    own = recording_addresses(binary, {address for stack in samples for address, file in stack if file == str(binary)})
    count = sum(any(file == "[vdso]" or (file == str(binary) and address in own) for address, file in stack) for stack in samples)
    session.require(count < SHARE_MAX * len(samples), f"recording takes {count} of {len(samples)} samples")
    return {"requests/s": done["requests"] / done["seconds"], "samples": len(samples), "recording, %": 100 * count / len(samples)}


def run(session: Session) -> None:
    for program, package in (("perf", "linux-perf"), ("llvm-symbolizer", "llvm"), ("readelf", "binutils")):
        machine.need(program, package)
    java = clients.Java(session)
    for row in map(ROWS.__getitem__, PROFILED):
        with session.cluster(Purlin, Setup(row.nodes)) as cluster:
            session.compare(row.title, {"Purlin": functools.partial(trial, session, java, cluster, row.partitions)}, warm=False)


COMMAND = options.Command({"activity": run}, [options.repeat(3), options.time(5)], smoke=[], not_smoked="perf needs root, and the binary needs line tables")
