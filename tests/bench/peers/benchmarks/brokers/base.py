"""What all kinds of broker share: their processes, ports and topics, and `purlin` as their client."""

import abc
import contextlib
import dataclasses
import itertools
import json
import os
import shutil
import signal
import socket
import subprocess
import urllib.request
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from purlin_cluster import Process, free_port

from .. import machine

START_S_MAX = 300
PARTITIONS_PER_REQUEST = 6000
#: It ignores proxies, because every server here is on loopback.
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def http(url: str, body: object = None, method: str | None = None) -> str:
    """Sends a request with an optional JSON body, and returns the response's text."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    with _DIRECT.open(request, timeout=machine.HUNG_S) as response:
        return str(response.read().decode())


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


def addresses(ports: list[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)


@dataclasses.dataclass(frozen=True)
class Setup:
    """Describes a cluster in terms that Purlin and Kafka both understand."""

    nodes: int = 1
    settings: Mapping[str, object] = dataclasses.field(default_factory=dict)
    #: The protocol of a second listener for clients, such as SSL.
    second_listener: str = ""
    #: A relay adds this to the links between nodes.
    round_trip_ms: int = 0
    #: The last node keeps its data below this folder, on a disk of its own. Only Purlin has that.
    last_disk: Path | None = None


class Cluster(abc.ABC):
    """Nodes on loopback, numbered from 1."""

    title: str
    #: Its code is compiled while it runs, so it needs a warm-up.
    is_jvm = False
    #: A pattern below `folder` for the files of deleted topics.
    leftovers = ""

    def __init__(self, folder: Path, client: str, setup: Setup, ports: list[int]) -> None:
        self.folder = folder
        self.client = client
        #: A command that runs each client, such as `taskset`.
        self.client_wrapper: list[str] = []
        self.setup = setup
        self.ports = ports
        self.second_ports = free_ports(setup.nodes) if setup.second_listener else []
        #: If these are set before the start, the nodes advertise them to clients in place of `ports`.
        self.relay_ports: list[int] = []
        self.processes: dict[int, Process] = {}
        #: The clients and relays that end with the cluster.
        self.helpers: list[subprocess.Popen[bytes]] = []
        self._numbers = itertools.count()
        folder.mkdir(parents=True, exist_ok=True)

    @property
    def address(self) -> str:
        return addresses(self.relay_ports or self.ports)

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self.processes.values()]

    def log(self, name: object) -> Path:
        """Returns the path of a new log file."""
        return self.folder / f"{name}-{next(self._numbers)}.log"

    @abc.abstractmethod
    def start(self) -> None:
        """Creates and starts all nodes."""

    @abc.abstractmethod
    def launch(self, node: int) -> None:
        """Starts a node without waiting for it."""

    def is_up(self, node: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.ports[node - 1])) == 0

    def wait(self, node: int) -> None:
        def has_started() -> bool:
            machine.check_alive(self.processes[node])
            return self.is_up(node)

        machine.until(f"node {node} of {self.title}", has_started, 0.005, START_S_MAX)

    def wait_for_all(self) -> None:
        """Waits until the cluster lists every node as active."""

        def are_active() -> bool:
            listed = json.loads(self.attempt("node", "list", "-o", "json") or "[]")
            return [node["state"] for node in listed].count("active") == self.setup.nodes

        machine.until(f"all nodes of {self.title}", are_active, 0.2, START_S_MAX)

    def kill(self, node: int, how: int = signal.SIGKILL) -> None:
        with self.processes.pop(node) as process:
            process.end(how)

    def stop(self) -> None:
        """Ends all nodes and helpers, and removes their files."""
        for helper in self.helpers:
            helper.kill()
            helper.wait()
        for node in list(self.processes):
            self.kill(node)
        shutil.rmtree(self.folder, ignore_errors=True)

    def delayed(self, ports: list[int]) -> list[int]:
        """Returns where other nodes reach these ports. The relay is not among `pids`, so its CPU does not count."""
        if not self.setup.round_trip_ms:
            return ports
        relayed = free_ports(len(ports))
        pairs = (f"{port}:{own}" for port, own in zip(ports, relayed))
        self.helpers.append(relay := Process([machine.go_tool("relay"), f"{self.setup.round_trip_ms}ms", *pairs], self.log("relay")))
        relay.wait_for("\n")
        return relayed

    def command(self, *words: object, binary: str = "") -> list[str]:
        return [*self.client_wrapper, binary or self.client, *map(str, words), "-b", self.address]

    @property
    def environment(self) -> dict[str, str]:
        """Clients get no other variables, so that the user's contexts and credentials stay out."""
        return {"PATH": os.environ["PATH"], "HOME": str(self.folder)}

    def run(self, *words: object, input: str = "") -> str:
        """Runs `purlin WORDS`, which has to succeed, and returns its output."""
        return machine.output(self.command(*words), input=input, env=self.environment)

    def attempt(self, *words: object, input: str = "") -> str | None:
        """Returns None if `purlin WORDS` fails."""
        with contextlib.suppress(RuntimeError):
            return self.run(*words, input=input)
        return None

    def insist(self, *words: object, input: str = "") -> None:
        """Repeats `purlin WORDS` until it succeeds."""
        machine.until(f"`purlin {words[0]}` to succeed", lambda: self.attempt(*words, input=input) is not None, 0.02, START_S_MAX)

    def spawn(self, *words: object, **options: Any) -> Process:
        """Starts `purlin WORDS` in the background."""
        self.helpers.append(process := Process(self.command(*words), self.log(words[0]), env=self.environment, **options))
        return process

    @contextlib.contextmanager
    def feed(self, topic: str, *flags: object) -> Iterator[Any]:
        """Yields the binary input of `purlin produce`, and then waits until all of it is acknowledged."""
        with self.spawn("produce", topic, "-q", *flags, stdin=subprocess.PIPE) as producer:
            assert producer.stdin
            with contextlib.suppress(BrokenPipeError), producer.stdin:
                yield producer.stdin
            machine.finish(producer)

    def create(self, topic: str, partitions: int, *configs: str, replicas: int = 0) -> None:
        flags = (f"--config={config}" for config in configs)
        # One request for a very wide topic can outlast the command's timeout.
        sizes = [*range(PARTITIONS_PER_REQUEST, partitions, PARTITIONS_PER_REQUEST), partitions]
        self.run("topic", "create", topic, "-p", sizes[0], "-r", replicas or self.setup.nodes, *flags)
        for size in sizes[1:]:
            self.run("topic", "alter", topic, "-p", size)
        # That has waited only for the leaders, and the next command may ask another node.
        if self.setup.nodes > 1:
            self.insist("topic", "describe", topic)

    @contextlib.contextmanager
    def topic(self, name: str, partitions: int, *configs: str) -> Iterator[str]:
        """Yields a new topic with a replica on every node, and then deletes it."""
        self.create(name, partitions, *configs)
        try:
            yield name
        except BaseException:
            self.attempt("topic", "delete", name, "--yes")
            raise
        self.run("topic", "delete", name, "--yes")

    def wait_for_deletions(self) -> None:
        if self.leftovers:
            machine.until("the files of a deleted topic to go", lambda: not any(self.folder.glob(self.leftovers)))
