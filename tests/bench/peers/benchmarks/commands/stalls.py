"""The slowest ack while another process uses the same disk; about three minutes.

Each trial writes 1,000 records a second to 24 partitions of a new node. Meanwhile this program syncs 4 KiB every 20 ms.
A stall that this bare sync sees too is the device's.
"""

import functools
import tempfile
import time

from purlin_cluster import Process

from .. import disks, machine, options
from ..brokers.purlin import Purlin
from ..report import Outcome
from ..session import Kind, Session


def trial(session: Session, kind: Kind[Purlin], before: str, during: str) -> Outcome:
    syncs_s: list[float] = []

    def probe(bench: Process) -> None:
        with tempfile.TemporaryFile(dir=cluster.folder) as file:
            while not syncs_s or bench.poll() is None:
                syncs_s.append(disks.sync_s(file.fileno()))
                time.sleep(0.02)

    with session.cluster(kind) as cluster:
        machine.output(["sh", "-c", before], cwd=cluster.folder)
        session.settle()
        with Process(["sh", "-c", during], cluster.log("neighbour"), cwd=cluster.folder) as neighbour:
            outcome = session.bench(cluster, f"--rate 1000 --linger 0 --spread -p 24 --time {session.given.seconds} --warm-up 1", probe)
            machine.finish(neighbour)
    # Without any ack, the stall is the whole trial.
    worst_ms = outcome["acknowledged"]["worst_ms"] if outcome["acknowledged"] else 1000 * outcome["seconds"]
    return {"slowest ack, ms": worst_ms, "slowest bare sync, ms": 1000 * max(syncs_s)}


def run(session: Session) -> None:
    mb = session.given.mb
    pause = f"sleep {session.given.seconds / 5}"
    session.need_disk(mb * 2e6)
    # Each has the shell commands that run before a trial and during it.
    neighbours = {
        "nothing": (":", ":"),
        f"rm of {mb:,} MB": (f"dd if=/dev/zero of=big bs=1M count={mb} status=none", f"{pause}; rm big"),
        f"dd of {mb * 3 // 20:,} MB, three times, unsynced":
            (":", f"for i in 1 2 3; do {pause}; dd if=/dev/zero of=dirty$i bs=1M count={mb * 3 // 20} status=none; done"),
    }
    for name, commands in neighbours.items():
        trials = {title: functools.partial(trial, session, kind, *commands) for title, kind in session.builds.items()}
        session.compare(f"Meanwhile, {name}", trials, warm=False)


COMMAND = options.Command(
    {"stalls": run},
    [options.BASELINE, options.repeat(2), options.whole("--seconds", 20, "the length of a trial"),
     options.whole("--mb", 2000, "the size of the file that is removed")],
    smoke=["--repeat 1 --seconds 1 --mb 7"],
)
