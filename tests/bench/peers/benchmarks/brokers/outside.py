"""Any other broker of the Kafka protocol, whose nodes a command line starts."""

import contextlib
import shlex
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

from purlin_cluster import Process

from .base import Cluster, Setup, free_ports

#: So many ports from `{port}` on are free, for the nodes and their links.
PORTS = 20


def free_range() -> int:
    """Returns the first of `PORTS` consecutive ports."""
    while True:
        [first] = free_ports(1)
        with contextlib.suppress(OSError, OverflowError):
            for port in range(first, first + PORTS):
                socket.create_server(("127.0.0.1", port)).close()
            return first


class Outside(Cluster):
    """Runs anew for each topic, which it must create on first use. It therefore needs no administrative API."""

    def __init__(self, folder: Path, client: str, setup: Setup, *, title: str, template: str) -> None:
        first = free_range()
        super().__init__(folder, client, setup, list(range(first, first + setup.nodes)))
        self.title = title
        self._words = shlex.split(template)
        self._data = folder / "data"
        self._partitions = 0

    def start(self) -> None:
        """Nothing runs until there is a topic."""

    def wait_for_all(self) -> None:
        """Nothing runs until there is a topic."""

    def launch(self, node: int) -> None:
        command = self._words
        data = self._data / str(node)
        data.mkdir(parents=True)
        values = {"{dir}": data, "{port}": self.ports[0], "{partitions}": self._partitions, "{index}": node - 1, "{nodes}": self.setup.nodes}
        for key, value in values.items():
            command = [word.replace(key, str(value)) for word in command]
        # The input stays open, because some programs exit at its end.
        self.processes[node] = Process(command, self.log("outside"), stdin=subprocess.PIPE)

    @contextlib.contextmanager
    def topic(self, name: str, partitions: int, *configs: str) -> Iterator[str]:
        self._partitions = partitions
        nodes = range(1, self.setup.nodes + 1)
        try:
            for node in nodes:
                self.launch(node)
            for node in nodes:
                self.wait(node)
            yield name
        finally:
            for node in list(self.processes):
                self.kill(node)
            shutil.rmtree(self._data)
