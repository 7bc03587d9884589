"""Nodes, commands and pipelines on loopback, for the pytest suites. As a plugin, it also has their common fixtures."""

import itertools
import json
import os
import re
import signal
import socket
import subprocess
import time
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
BINARY = os.environ["PURLIN_TEST_BINARY"]
ADMIN_PASSWORD = "the-password-of-the-tests"

# Few internal partitions start quickly, and long timeouts keep a busy machine from fencing nodes.
SETTINGS = {
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 3,
    "group.initial.rebalance.delay.ms": 0,
    "broker.session.timeout.ms": 6000,
    "purlin.disk.timeout.ms": 60000,
}


def _ports():
    """Locks blocks of three ports as tests/support/ports.rs does, until this process ends."""
    locks = []
    for step in range(3000):
        first = 11000 + 3 * ((os.getpid() * 331 + step) % 3000)
        lock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            lock.bind(f"\0purlin-test-ports-{first}")
            for port in range(first, first + 3):
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            lock.close()
            continue
        locks.append(lock)
        yield from range(first, first + 3)


_PORTS, _SERIAL = _ports(), itertools.count(1)


def free_port():
    """A port that stays free while its server is down."""
    return next(_PORTS)


def eventually(check, what="a condition", seconds=90):
    """Returns the first true result of `check`, which may fail assertions until then."""
    deadline, pause = time.monotonic() + seconds, 0.02
    while True:
        try:
            result = check()
            assert result, f"timed out waiting for {what}"
            return result
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(pause)
        pause = min(pause * 1.5, 0.5)


class Process(subprocess.Popen):
    """A program in the background, which is killed at the end of a `with` block or of this process."""

    def __init__(self, command, log, **options):
        self.log = Path(log)
        with self.log.open("wb") as file:
            options = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file} | options
            super().__init__(["setpriv", "--pdeathsig", "KILL", *map(str, command)], **options)

    @property
    def output(self):
        return self.log.read_text(errors="replace")

    def wait_for(self, text):
        def is_there():
            has_ended = self.poll() is not None
            if has_ended and text not in self.output:
                pytest.fail(f"exit {self.returncode} before {text!r}:\n{self.output[-4000:]}")
            assert text in self.output, self.output[-4000:]
            return True

        eventually(is_there)

    def end(self, how=signal.SIGTERM):
        """Returns the exit code."""
        self.send_signal(how)
        return self.wait(90)

    def memory(self, field="RssAnon"):
        """In bytes. `VmHWM` is the peak, with the mapped binary."""
        return 1024 * int(re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())[1])

    def __exit__(self, *_):
        self.end(signal.SIGKILL)


class Node:
    def __init__(self, cluster, number, flags, has_http):
        self.cluster, self.id, self.process = cluster, number, None
        self.data = cluster.folder / f"node-{number}"
        self.kafka, self.rpc, self.admin, self.registry, self.http = (f"127.0.0.1:{free_port()}" for _ in range(5))
        self.url, self.admin_url, self.registry_url = (
            f"{cluster.scheme}://{address}" for address in (self.http, self.admin, self.registry)
        )
        self.flags = ["--rpc", self.rpc, "--admin", self.admin, "--schema-registry", self.registry, *flags]
        if not any(flag.startswith("listeners=") for flag in flags):
            self.flags += ["--kafka", self.kafka]
        if has_http:
            self.flags += ["--http", self.http]

    def start(self, *flags):
        """Creates the node, or starts it again on its ports."""
        how = ["start"] if self.process else ["init"] if self.id == 1 else ["join", "--seed", self.cluster.node(1).rpc]
        self.process = Process(
            [BINARY, "node", *how, "--data-dir", self.data, *self.flags, *flags],
            self.cluster.folder / f"node-{self.id}-{next(_SERIAL)}.log", env=self.cluster.node_environment,
        )
        self.process.wait_for("ready kafka=")

    def kill(self):
        self.process.end(signal.SIGKILL)

    def stop(self):
        assert self.process.end() == 0, self.process.output[-4000:]


class Cluster:
    """Runs within a `with` block. Before it, a test may change each node's `flags`."""

    def __init__(self, folder, nodes=1, settings=None, secure=False, http=True):
        self.folder, self.scheme = Path(folder), "https" if secure else "http"
        self.folder.mkdir(parents=True, exist_ok=True)
        flags = [word for key, value in (SETTINGS | (settings or {})).items() for word in ("--set", f"{key}={value}")]
        self.nodes = [Node(self, number, flags, http) for number in range(1, nodes + 1)]
        self.bootstrap, self.url = ",".join(node.kafka for node in self.nodes), self.nodes[0].url
        self.ca_file = self.nodes[0].data / "tls/ca.pem"
        self.node_environment = {
            "PATH": os.environ["PATH"], "HOME": str(self.folder),
            "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test-secret", "AWS_REGION": "us-east-1",
        }
        self.environment = self.node_environment | {"PURLIN_BOOTSTRAP": self.bootstrap}
        if secure:
            self.node_environment |= {
                "PURLIN_CLUSTER_SECRET": "the-secret-of-the-tests", "PURLIN_ADMIN_PASSWORD": ADMIN_PASSWORD,
            }
            self.environment["PURLIN_COMMAND_CONFIG"] = str(self.nodes[0].data / "admin.properties")

    def __enter__(self):
        self.heal()
        return self

    def __exit__(self, *_):
        for node in self.nodes:
            node.kill()

    def node(self, number):
        return self.nodes[number - 1]

    def heal(self):
        """Starts the nodes that are down, and then waits until every replica is in sync."""
        down = [node for node in self.nodes if not node.process or node.process.poll() is not None]
        for node in down:
            node.start()
        if len(self.nodes) > 1:
            eventually(lambda: self.run("cluster", "health"))

    def run(self, *words, input="", status=0, env=None, cwd=None):
        """Runs `purlin WORDS`, and expects `status` unless that is None. The output is text if `input` is."""
        done = subprocess.run(
            [BINARY, *map(str, words)], input=input, text=isinstance(input, str), capture_output=True,
            env=self.environment | (env or {}), cwd=cwd or self.folder, timeout=600,
        )
        assert status in (None, done.returncode), f"{words}: exit {done.returncode}\n{done.stdout}\n{done.stderr}"
        return done

    def json(self, *words, **options):
        return json.loads(self.run(*words, "-o", "json", **options).stdout)

    def spawn(self, *words, env=None, **options):
        """Starts `purlin WORDS` in the background."""
        log, env = self.folder / f"{words[0]}-{next(_SERIAL)}.log", self.environment | (env or {})
        return Process([BINARY, *words], log, env=env, **({"cwd": self.folder} | options))

    def create_topic(self, name, partitions=1, configs=None, replicas=None):
        flags = [word for key, value in (configs or {}).items() for word in ("-c", f"{key}={value}")]
        self.run("topic", "create", name, "-p", partitions, "-r", replicas or len(self.nodes), *flags)
        # That has waited only for the leaders, and the next command may ask another node.
        if len(self.nodes) > 1:
            eventually(lambda: self.run("topic", "describe", name))
        return name

    def leader(self, topic, partition=0):
        return self.node(self.json("topic", "describe", topic)[0]["partitions"][partition]["leader"])

    def produce(self, topic, records, *flags):
        """Writes records in the form of `consume -o jsonl`."""
        self.run("produce", topic, "-q", "-i", "jsonl", *flags, input="".join(f"{json.dumps(it)}\n" for it in records))

    def consume(self, topic, *flags):
        """All records so far."""
        lines = self.run("consume", topic, "--offset", "earliest", "--exit-at-end", "-o", "jsonl", *flags).stdout
        return [json.loads(line) for line in lines.split("\n") if line]


@pytest.fixture
def name(request):
    """A name for this test's topic, group or pipeline, which no other test uses."""
    return f"{request.node.originalname.removeprefix('test_')[:30].strip('_')}_{next(_SERIAL)}"
