"""NATS JetStream, as a second opinion: another protocol, so another client, `nats bench`.

Only some rows can be asked for. Fsync is a setting of the whole server there: each row has nodes of its own.
Latencies are those of a client that waits for each answer, so they leave out what waited behind a slow one.
Built from source: Debian has no package of the client, and its server cannot sync before it acknowledges.
"""

import csv
import os
import re
import statistics
import subprocess
import sys
import time

import machine
from cluster import HUNG_S, Cluster, free_ports

PROGRAMS = ("github.com/nats-io/nats-server/v2@v2.15.3", "github.com/nats-io/natscli/nats@v0.5.0")
#: Later ones fetch whatever version a program wants.
GO_LEAST = (1, 21)
#: Messages that tell how many a second there will be.
TRIAL = 100_000
#: Publishers at a fixed rate, as each waits for its answer.
PUBLISHERS = 6
STREAM_BYTES_MAX = 200_000_000_000


def programs():
    """Server and client, built once by Go."""
    folder = machine.TARGET / "peers/nats"
    machine.need("go", "golang-go")
    said = subprocess.run(["go", "version"], capture_output=True, text=True, check=True).stdout
    if tuple(map(int, re.search(r"go(\d+)\.(\d+)", said).groups())) < GO_LEAST:
        sys.exit(f"NATS is built by Go {'.'.join(map(str, GO_LEAST))} or later, and this is {said.strip()};"
                 " install a later one (Debian 13, or the backports of 12), or leave nats out of --brokers")
    for program, module in zip(("nats-server", "nats"), PROGRAMS):
        if not (folder / program).exists():
            subprocess.run(["go", "install", module], env={**os.environ, "GOBIN": str(folder)}, check=True)
    return folder


class Broker(Cluster):
    title = "NATS JetStream"
    # By default it syncs every two minutes.
    policies = {"default": "none", "synced": "fsync"}
    #: What it is measured in; it does not speak Kafka's protocol.
    rows = ("W1", "W4 1000/s x1", "W4 1000/s x3", "W8", "W8 steady")

    @classmethod
    def version(cls):
        # Before anything is measured.
        programs()
        return PROGRAMS[0].rsplit("@", maxsplit=1)[-1]

    def __init__(self, count, folder, synced=False):
        super().__init__(count, folder)
        self.is_synced = synced

    def prepare(self):
        self.programs = programs()
        routes = free_ports(self.count)
        for node in range(1, self.count + 1):
            sync = "sync_interval: always" if self.is_synced else ""
            text = f"""
                server_name: node{node}
                listen: 127.0.0.1:{self.ports[node - 1]}
                jetstream {{ store_dir: "{self.folder}/data-{node}", max_file_store: {STREAM_BYTES_MAX}, {sync} }}
            """
            if self.count > 1:
                urls = ", ".join(f"nats://127.0.0.1:{port}" for port in routes)
                text += f"cluster {{ name: peers, listen: 127.0.0.1:{routes[node - 1]}, routes: [{urls}] }}"
            (self.folder / f"{node}.conf").write_text(text)

    def command(self, node):
        return [os.fspath(self.programs / "nats-server"), "-c", os.fspath(self.folder / f"{node}.conf")]

    def client(self, *words):
        """The words that start `nats bench js`."""
        program = os.fspath(self.programs / "nats")
        return [program, "--server", f"127.0.0.1:{self.ports[0]}", "bench", "js", "--no-progress", *map(str, words)]

    def publish(self, how, size, *words):
        """What its publishers measured."""
        file = self.folder / "samples.csv"
        words = ["pub", how, "peers", "--size", size, "--csv", file, *words]
        subprocess.run(self.client(*words), check=True, capture_output=True, timeout=HUNG_S)
        with open(file, encoding="utf-8") as lines:
            return list(csv.DictReader(lines))

    def create(self):
        """The stream; a cluster takes a while until it can have one."""
        words = ["--create", "--replicas", self.count, "--maxbytes", STREAM_BYTES_MAX // 2, "--msgs", 1]
        end = time.monotonic() + 30
        while True:
            try:
                return self.publish("sync", 1024, *words)
            except subprocess.CalledProcessError:
                if time.monotonic() > end:
                    raise
                time.sleep(0.5)

    def measure(self, row, seconds):
        """A row of the table, with the names that `purlin bench` gives."""
        self.create()
        if fixed := re.search(r"--rate (\d+)", row.words):
            rate = int(fixed[1])
            words = ["sync", 1024, "--clients", PUBLISHERS, "--throughput", rate, "--msgs", rate * seconds]
        else:
            trial = self.publish("async", 1024, "--batch", 1000, "--msgs", TRIAL // 10 if self.is_synced else TRIAL)
            count = int(float(trial[0]["MsgsPerSec"]) * seconds)
            words = ["async", 1024, "--batch", 1000, "--msgs", count]
        before = self.cpu_s()
        reading = subprocess.Popen(self.client("ordered", "--msgs", words[-1]),
                                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.clients.append(reading)
        samples = self.publish(*words)
        if reading.wait(HUNG_S):
            raise RuntimeError("its reader failed")
        cpu = self.cpu_s() - before
        # Its own count has the answers in it.
        records = words[-1]
        took = max(float(sample["DurationSecs"]) for sample in samples)
        outcome = {
            "written": {"records_per_second": records / took, "mb_per_second": records * 1024 / 1e6 / took},
            "broker_cpu_seconds_per_gb_written": cpu / (records * 1024 / 1e9),
        }
        if fixed:
            names = {"p50_ms": "P50", "p99_ms": "P99", "p999_ms": "P99.9"}
            outcome["acknowledged"] = {
                name: statistics.median(float(sample[f"{column}LatencyMicroSecs"]) for sample in samples) / 1e3
                for name, column in names.items()
            }
        return outcome
