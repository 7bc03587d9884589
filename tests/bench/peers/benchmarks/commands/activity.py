"""The share of a node's CPU profile that recording its load and its slow requests takes; about two minutes.

    CARGO_PROFILE_TUNING_DEBUG=line-tables-only cargo build --profile tuning
    sudo tests/bench/peers/run activity --binary target/tuning/purlin

It samples the stacks of all nodes with perf, the kernel's time included, while the Java producer writes keyed 1 KiB
records. A sample counts if the recording code is anywhere on its stack, inlined or not, so the binary needs line tables.
The run fails if the median share is 2 % or more.
"""

import contextlib
import functools
import json
import re
import signal
import statistics
import subprocess
from collections.abc import Iterator
from pathlib import Path

from .. import clients, machine, options
from ..brokers.base import Setup
from ..brokers.purlin import Purlin
from ..report import Outcome
from ..session import Session
from ..traffic.rows import ROWS

PERCENT_MAX = 2
#: The rows of `loads` that are profiled.
PROFILED = ("java", "java-rf3")
#: The files of the recording code.
RECORDING_FILE = re.compile(r"broker/kafka/(activity|events)|partition/timeline\.rs|metrics/stages\.rs")
#: Its functions in `partition/waiters.rs`, and the destructors of its types.
RECORDING_FUNCTION = re.compile(r"note_arrival|note_progress|name_slowest|take_wait|drop_glue(::)?<purlin_broker::kafka::activity")
#: These files do other work too, but read the clock only to record.
TIMING_FILE = re.compile(r"partition/(inbox|waiters)\.rs")

#: A frame's address in its file, and that file.
type Frame = tuple[str, str]
#: The source file and the name of a function.
type Function = tuple[str, str]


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


def functions_at(binary: Path, addresses: set[str]) -> dict[str, list[Function]]:
    """Finds the function at each offset in the binary, and those that it was inlined into."""
    segments = re.findall(r"LOAD +0x(\w+) 0x(\w+) .* E ", machine.output(["readelf", "--wide", "--segments", binary]))
    shift = int(segments[0][1], 16) - int(segments[0][0], 16)
    listed = sorted(addresses)
    query = "".join(f"{int(address, 16) + shift:#x}\n" for address in listed)
    lines = machine.output(["llvm-symbolizer", "--output-style=JSON", f"--obj={binary}"], input=query).splitlines()
    found = [[(frame["FileName"], frame["FunctionName"]) for frame in json.loads(line)["Symbol"]] for line in lines]
    if not any(RECORDING_FILE.search(source) for functions in found for source, _ in functions):
        raise RuntimeError(f"no sample has a line of the recording code; build {binary} with line tables, as --help says")
    return dict(zip(listed, found, strict=True))


def is_recording(functions: list[Function], reads_clock: bool) -> bool:
    return any(RECORDING_FILE.search(source) or RECORDING_FUNCTION.search(name) or (reads_clock and TIMING_FILE.search(source))
               for source, name in functions)


def trial(session: Session, java: clients.Java, cluster: Purlin, partitions: int) -> Outcome:
    profile = session.scratch / "perf.data"
    with cluster.topic(session.name("keyed"), partitions) as topic:
        flags = [f"-topic={topic}", "-warm-up=2s", f"-time={session.given.time}s", f"-bootstrap={cluster.address}"]
        done = java.run(flags, sampled(cluster.pids, profile))
    session.settle(cluster)
    binary = Path(session.binary).resolve()
    samples = stacks(profile)
    functions = functions_at(binary, {address for stack in samples for address, file in stack if file == str(binary)})
    count = sum(is_recording([function for address, file in stack if file == str(binary) for function in functions[address]],
                             reads_clock=any(file == "[vdso]" for _, file in stack)) for stack in samples)
    return {"requests/s": done["requests"] / done["seconds"], "samples": len(samples), "recording, %": 100 * count / len(samples)}


def run(session: Session) -> None:
    for program, package in (("perf", "linux-perf"), ("llvm-symbolizer", "llvm"), ("readelf", "binutils")):
        machine.need(program, package)
    java = clients.Java(session)
    for row in map(ROWS.__getitem__, PROFILED):
        with session.cluster(Purlin, Setup(row.nodes)) as cluster:
            trials = session.compare(row.title, {"Purlin": functools.partial(trial, session, java, cluster, row.partitions)}, warm=False)["Purlin"]
        share = statistics.median(outcome["recording, %"] for outcome in trials)
        session.require(share < PERCENT_MAX, f"{row.title}: recording takes {share:.2f} % of the profile")


COMMAND = options.Command({"activity": run}, [options.repeat(3), options.time(5)], smoke=[], not_smoked="perf needs root, and the binary needs line tables")
