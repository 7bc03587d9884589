"""The client that all brokers have: `purlin bench`, and Purlin's other commands."""

import contextlib
import json
import os
import pathlib
import select
import subprocess
import tempfile
import time

import method
from cluster import HUNG_S, START_S_MAX

#: How long all nodes have to be there before several that stood still are measured.
STEADY_S = 3
#: A disk is at rest when for so long no sync of a byte took longer than that.
CALM_S, SYNC_S_MAX = 1, 0.005
#: It is not waited for longer: it may be that slow.
CALM_S_MAX = 20
#: How long it may take to write a backlog, or to read it.
BACKLOG_S_MAX = 600
#: What `purlin bench` says when its measurement ends.
MEASURED = b"waiting for requests in flight"
SAMPLE_S = 0.05


class Bench:
    """The client, and how long it measures."""

    def __init__(self, given, scratch):
        self.binary, self.backlog, self.scratch = given.binary, given.backlog, scratch
        self.time, self.warm_up = given.time, given.warm_up
        #: Records a second that each kind of broker took of W3, for what is measured at half of that.
        self.peaks = {}

    def try_purlin(self, cluster, *words):
        """One of purlin's commands."""
        command = [self.binary, *words, "-b", cluster.address]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=HUNG_S)

    def purlin(self, cluster, *words):
        """What a command says that has to work."""
        done = self.try_purlin(cluster, *words)
        if done.returncode != 0:
            raise RuntimeError(f"purlin {' '.join(words)}: {done.stderr}")
        return done.stdout

    def wait_for_all(self, cluster):
        """Until every node serves, and all know it."""
        end = time.monotonic() + START_S_MAX
        while time.monotonic() < end:
            listed = self.try_purlin(cluster, "node", "list", "-o", "json")
            if listed.returncode == 0:
                states = [node["state"] for node in json.loads(listed.stdout)]
                if states.count("active") == cluster.count:
                    return
            time.sleep(0.2)
        raise RuntimeError(f"{cluster.title}: not all nodes are there: {listed.stdout}{listed.stderr}")

    @contextlib.contextmanager
    def awake(self, cluster):
        """Has a cluster that stood still go on, until the end of the block and of all that it left to do."""
        try:
            cluster.resume()
            cluster.revive()
            # Nodes that were silent for so long may be taken for dead first, and have to come back.
            for _ in range(STEADY_S if cluster.count > 1 else 1):
                time.sleep(1)
                self.wait_for_all(cluster)
            yield
        finally:
            settle(cluster)
            cluster.pause()

    def begin(self, cluster, words):
        """Starts `purlin bench`."""
        folder = tempfile.mkdtemp(dir=self.scratch)
        command = [self.binary, "bench", *words, "-b", cluster.address, "--dir", folder]
        command += ["--pid", ",".join(map(str, cluster.pids))]
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        cluster.clients.append(process)
        return process, pathlib.Path(folder), command

    def end(self, running, said_before=""):
        """What it measured."""
        process, folder, command = running
        _, said = process.communicate(timeout=timeout_s(command))
        if not (folder / "outcome.json").exists():
            raise RuntimeError(f"{' '.join(command)}: {said_before}{said}")
        outcome = json.loads((folder / "outcome.json").read_text())
        repeated = outcome["repeated"] if outcome["acks"] < 0 else 0
        if outcome["interrupted"] or outcome["reading_error"]:
            raise RuntimeError(f"it did not run to its end: {outcome['reading_error'] or 'interrupted'}")
        if outcome["caught_up"] is False:
            raise RuntimeError(f"the backlog was not read in {outcome['seconds']:.0f} s")
        if outcome["failed"] or outcome["missing"] or repeated:
            raise RuntimeError(f"{outcome['failed']} records failed ({outcome['first_error']}), "
                               f"{outcome['missing']} were not read, {repeated} came twice")
        return outcome

    def fill(self, cluster, topic):
        """Writes to a topic until it holds a backlog, a tenth of one at least, and leaves in the midst of writing."""
        self.purlin(cluster, "topic", "create", topic, "-p", "6", "--if-not-exists")
        wanted = max(self.backlog, cluster.stored_bytes() + self.backlog // 10)
        running = self.begin(cluster, f"{topic} --groups 0 --time {BACKLOG_S_MAX} --batch-bytes 1000000".split())
        try:
            until_stored(cluster, running, wanted)
        finally:
            running[0].kill()

    def run(self, cluster, words):
        """Both, with the conditions of the measurement. The CPU per GB leaves a JVM's compilers out."""
        meter = method.Meter(cluster.pids)
        process, _, command = running = self.begin(cluster, words)
        samples, said = sample(process, meter, timeout_s(command))
        outcome = self.end(running, said)
        began = samples[-1].seconds - outcome["seconds"]
        usage = samples[-1] - min(samples[:-1], key=lambda it: abs(it.seconds - began))
        for key in ("broker_cpu_seconds_per_gb_written", "broker_cpu_seconds_per_gb_read"):
            if outcome.get(key):
                outcome[key] *= 1 - usage.compiling_share
        return outcome | usage.conditions

    def words(self, cluster, row):
        """What `purlin bench` is told for a row."""
        half = int(self.peaks.get(cluster.title, 20_000) / 2)
        words = [word.format(backlog=self.backlog, half=half, folder=cluster.folder) for word in row.flags(cluster)]
        length = BACKLOG_S_MAX if row.has_backlog else self.time * row.length
        return words + ["--time", str(length), "--warm-up", str(self.warm_up)]

    def row(self, cluster, row):
        """A row of the table."""
        before = cluster.from_disk_mb()
        outcome = self.run(cluster, self.words(cluster, row))
        outcome["from_disk_mb"] = cluster.from_disk_mb() - before
        if row.name == "W3":
            self.peaks[cluster.title] = outcome["written"]["records_per_second"]
        return {"policy": row.policy_of(cluster), **outcome}


def timeout_s(command: list[str]) -> int:
    return int(command[command.index("--time") + 1]) + HUNG_S


def sample(client: subprocess.Popen[str], meter: method.Meter, limit_s: int) -> tuple[list[method.Usage], str]:
    """Readings up to the end of the client's measurement, whose start is known only afterwards, and what it said."""
    samples, said = [meter.read()], b""
    while MEASURED not in said:
        if samples[-1].seconds > limit_s:
            raise subprocess.TimeoutExpired(client.args, limit_s)
        has_spoken = select.select([client.stderr], [], [], SAMPLE_S)[0]
        samples.append(meter.read())
        if has_spoken:
            if not (more := os.read(client.stderr.fileno(), 4096)):
                break
            said += more
    return samples, said.decode(errors="replace")


def until_stored(cluster, running, wanted):
    """Until a client that is running has brought the cluster's files to so many bytes."""
    end = time.monotonic() + BACKLOG_S_MAX
    while (stored := cluster.stored_bytes()) < wanted:
        if running[0].poll() is not None or time.monotonic() > end:
            raise RuntimeError(f"{cluster.title}: only {stored} of {wanted} bytes were written")
        time.sleep(0.1)


def calm_down(folder, calm_s=CALM_S):
    """Until the disk has done what it was told: when some GB were freed, syncs take a hundred times as long at first."""
    os.sync()
    now = time.monotonic()
    end, calm_since = now + CALM_S_MAX, now
    with tempfile.TemporaryFile(dir=folder) as file:
        while now < end and now - calm_since < calm_s:
            os.pwrite(file.fileno(), b"x", 0)
            os.fdatasync(file.fileno())
            before, now = now, time.monotonic()
            if now - before > SYNC_S_MAX:
                calm_since = now
            time.sleep(0.001)


def settle(cluster):
    """What it left for the disk to do must not burden what comes next."""
    cluster.tidy()
    calm_down(cluster.folder)


@contextlib.contextmanager
def new_nodes(broker, count, scratch, **more):
    """A cluster of that kind, not started yet. In the end it is gone, and the disk at rest."""
    cluster = broker(count, scratch / f"{broker.__module__}-{time.monotonic_ns()}", **more)
    try:
        yield cluster
    finally:
        cluster.stop()
        calm_down(scratch)
