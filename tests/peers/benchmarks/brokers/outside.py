"""Any other broker of the Kafka protocol, as one node that a command line starts."""

import contextlib
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from purlin_cluster import Process

from .base import Cluster, Setup, free_ports


class Outside(Cluster):
    """Runs anew for each topic, which it must create on first use. It therefore needs no administrative API."""

    def __init__(self, folder: Path, client: str, setup: Setup, *, title: str, template: str) -> None:
        super().__init__(folder, client, setup, free_ports(1))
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
        for key, value in {"{dir}": self._data, "{port}": self.ports[0], "{partitions}": self._partitions}.items():
            command = [word.replace(key, str(value)) for word in command]
        # The input stays open, because some programs exit at its end.
        self.processes[node] = Process(command, self.log("outside"), stdin=subprocess.PIPE)

    @contextlib.contextmanager
    def topic(self, name: str, partitions: int, *configs: str) -> Iterator[str]:
        self._partitions = partitions
        self._data.mkdir()
        self.launch(1)
        try:
            self.wait(1)
            yield name
        finally:
            self.kill(1)
            shutil.rmtree(self._data)
