"""Nodes, commands and pipelines on loopback. Every test and benchmark in Python starts its nodes through this file."""

import itertools
import json
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).resolve().parents[3]
BINARY = os.environ.get("PURLIN_TEST_BINARY", str(ROOT / "target/debug/purlin"))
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

T = TypeVar("T")


def _ports() -> Iterator[int]:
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


def free_port() -> int:
    """A port that stays free while its server is down."""
    return next(_PORTS)


def eventually(check: Callable[[], T], what: str = "a condition", seconds: float = 90) -> T:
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


class Process(subprocess.Popen[bytes]):
    """A program in the background, which is killed at the end of a `with` block or of the thread that started it."""

    def __init__(self, command: Iterable[object], log: str | Path, **options: Any) -> None:
        self.log = Path(log)
        with self.log.open("wb") as file:
            options = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file, **options}
            super().__init__(["setpriv", "--pdeathsig", "KILL", *map(str, command)], **options)

    @property
    def output(self) -> str:
        return self.log.read_text(errors="replace")

    @property
    def ready(self) -> dict[str, str]:
        """The fields of the line that a node or a pipeline prints once it serves. Until then there are none."""
        line = re.search(r"^ready (.*)\n", self.output, re.MULTILINE)
        return dict(re.findall(r"(\w+)=(\S*)", line[1])) if line else {}

    def wait_until_ready(self) -> dict[str, str]:
        return self._wait_until(lambda: self.ready, "its ready line")

    def wait_for(self, text: str) -> None:
        self._wait_until(lambda: text in self.output, repr(text))

    def _wait_until(self, find: Callable[[], T], what: str) -> T:
        def is_there() -> T:
            has_ended = self.poll() is not None
            found = find()
            if has_ended and not found:
                raise RuntimeError(f"exit {self.returncode} before {what}:\n{self.output[-4000:]}")
            assert found, self.output[-4000:]
            return found

        return eventually(is_there)

    def stop(self) -> None:
        assert self.end() == 0, self.output[-4000:]

    def end(self, how: int = signal.SIGTERM) -> int:
        """Returns the exit code."""
        self.send_signal(how)
        return self.wait(90)

    def memory(self, field: str = "RssAnon") -> int:
        """In bytes. `VmHWM` is the peak, with the mapped binary."""
        return 1024 * int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0])

    def __exit__(self, *_: object) -> None:
        self.end(signal.SIGKILL)


class Node:
    def __init__(self, cluster: "Cluster", number: int, flags: list[str], has_http: bool, has_registry: bool) -> None:
        self.cluster, self.id = cluster, number
        self.process: Process | None = None
        self.wrapper = cluster.wrapper
        self.data = cluster.folder / f"node-{number}"
        self.kafka, self.rpc, self.admin, self.registry, self.http = (f"127.0.0.1:{free_port()}" for _ in range(5))
        self.url, self.admin_url, self.registry_url = (
            f"{cluster.scheme}://{address}" for address in (self.http, self.admin, self.registry)
        )
        self.flags = ["--rpc", self.rpc, "--admin", self.admin, *flags]
        if has_registry:
            self.flags += ["--schema-registry", self.registry]
        if not any(flag.startswith("listeners=") for flag in flags):
            self.flags += ["--kafka", self.kafka]
        if has_http:
            self.flags += ["--http", self.http]

    def launch(self, *flags: object) -> Process:
        """Creates the node, or starts it again on its ports, without waiting for it."""
        exists = self.process or self.data.exists()
        how = ["start"] if exists else ["init"] if self.id == 1 else ["join", "--seed", self.cluster.node(1).rpc]
        self.process = Process(
            [*self.wrapper, self.cluster.binary, "node", *how, "--data-dir", self.data, *self.flags, *flags],
            self.cluster.folder / f"node-{self.id}-{next(_SERIAL)}.log",
            env=self.cluster.node_environment, cwd=self.cluster.folder,
        )
        return self.process

    def start(self, *flags: object) -> None:
        self.launch(*flags).wait_until_ready()

    def kill(self) -> None:
        if self.process:
            self.process.end(signal.SIGKILL)

    def stop(self) -> None:
        assert self.process, "the node has never started"
        self.process.stop()


class Cluster:
    """Runs within a `with` block. Before it, a test may change each node's `flags`, `wrapper` and `data`.

    `settings` are added to `defaults`. `wrapper` is a command that runs each node, such as `taskset`.
    """

    def __init__(
        self, folder: str | Path, nodes: int = 1, settings: Mapping[str, object] | None = None, secure: bool = False,
        http: bool = True, *, registry: bool = True, binary: str = BINARY, wrapper: Sequence[str] = (),
        defaults: Mapping[str, object] = SETTINGS,
    ) -> None:
        # Nodes and commands run in the folder.
        self.binary = os.path.abspath(binary) if os.sep in binary else binary
        self.folder = Path(folder).absolute()
        self.wrapper = wrapper
        self.scheme = "https" if secure else "http"
        self.folder.mkdir(parents=True, exist_ok=True)
        flags = [word for key, value in {**defaults, **(settings or {})}.items() for word in ("--set", f"{key}={value}")]
        self.nodes = [Node(self, number, flags, http, registry) for number in range(1, nodes + 1)]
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

    @classmethod
    def of_release(cls, folder: Path, release: str, node: str, *files: str, settings: Mapping[str, object] | None = None) -> "Cluster":
        """A node that a release has left in tests/system/upgrade, and that is a cluster of its own. `files` are unpacked too."""
        subprocess.run(["tar", "-xzf", ROOT / f"tests/system/upgrade/{release}.tar.gz", "-C", folder, node, *files], check=True)
        cluster = cls(folder, settings=settings)
        cluster.node(1).data = folder / node
        return cluster

    def __enter__(self) -> "Cluster":
        self.heal()
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.kill()

    def node(self, number: int) -> Node:
        return self.nodes[number - 1]

    def heal(self) -> None:
        """Starts the nodes that are down, and then waits until every replica is in sync."""
        down = [node for node in self.nodes if not node.process or node.process.poll() is not None]
        for node in down:
            node.start()
        if len(self.nodes) > 1:
            eventually(lambda: self.run("cluster", "health"))

    def run(
        self, *words: object, input: str | bytes = "", status: int | None = 0, env: dict[str, str] | None = None,
        cwd: Path | None = None,
    ) -> subprocess.CompletedProcess[Any]:
        """Runs `purlin WORDS`, and expects `status` unless that is None. The output is text if `input` is."""
        done = subprocess.run(
            [self.binary, *map(str, words)], input=input, text=isinstance(input, str), capture_output=True,
            env=self.environment | (env or {}), cwd=cwd or self.folder, timeout=600,
        )
        assert status in (None, done.returncode), f"{words}: exit {done.returncode}\n{done.stdout}\n{done.stderr}"
        return done

    def json(self, *words: object, **options: Any) -> Any:
        return json.loads(self.run(*words, "-o", "json", **options).stdout)

    def spawn(self, *words: object, env: dict[str, str] | None = None, **options: Any) -> Process:
        """Starts `purlin WORDS` in the background."""
        log, env = self.folder / f"{words[0]}-{next(_SERIAL)}.log", self.environment | (env or {})
        return Process([self.binary, *words], log, env=env, **({"cwd": self.folder} | options))

    def create_topic(
        self, name: str, partitions: int = 1, configs: Mapping[str, object] | None = None, replicas: int | None = None
    ) -> str:
        flags = [word for key, value in (configs or {}).items() for word in ("-c", f"{key}={value}")]
        self.run("topic", "create", name, "-p", partitions, "-r", replicas or len(self.nodes), *flags)
        # That has waited only for the leaders, and the next command may ask another node.
        if len(self.nodes) > 1:
            eventually(lambda: self.run("topic", "describe", name))
        return name

    def leader(self, topic: str, partition: int = 0) -> Node:
        return self.node(self.json("topic", "describe", topic)[0]["partitions"][partition]["leader"])

    def produce(self, topic: str, records: Iterable[object], *flags: object) -> None:
        """Writes records in the form of `consume -o jsonl`."""
        self.run("produce", topic, "-q", "-i", "jsonl", *flags, input="".join(f"{json.dumps(it)}\n" for it in records))

    def consume(self, topic: str, *flags: object) -> list[Any]:
        """All records so far."""
        lines = self.run("consume", topic, "--offset", "earliest", "--exit-at-end", "-o", "jsonl", *flags).stdout
        return [json.loads(line) for line in lines.split("\n") if line]
