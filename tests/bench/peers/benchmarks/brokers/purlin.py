"""Purlin with its default settings, started through the launcher of the test suites."""

import os
import re
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

import purlin_cluster

from .. import machine
from .base import Cluster, Setup, http


def port_of(address: str) -> int:
    return int(address.rsplit(":", 1)[1])


class Purlin(Cluster):
    leftovers = "node-*/logs/*.deleted"

    def __init__(
        self, folder: Path, client: str, setup: Setup, *, binary: str = "", title: str = "Purlin", has_http: bool = False,
        has_registry: bool = False, wrapper: Sequence[str] = (), variables: Mapping[str, str] | None = None,
    ) -> None:
        """The nodes run `binary`, or else the client's."""
        self.title = title
        self._launcher = purlin_cluster.Cluster(
            folder, setup.nodes, setup.settings, http=has_http, registry=has_registry, binary=binary or client,
            wrapper=wrapper, defaults={},
        )
        # These let a run try another allocator.
        allocator = {key: value for key, value in os.environ.items() if key.startswith(("LD_PRELOAD", "MALLOC_"))}
        self._launcher.node_environment |= {**allocator, **(variables or {})}
        self.nodes = self._launcher.nodes
        super().__init__(folder, client, setup, [port_of(node.kafka) for node in self.nodes])

    def version(self) -> str:
        return machine.output([self._launcher.binary, "--version"]).split(maxsplit=1)[1].strip()

    def start(self) -> None:
        if self.setup.last_disk:
            self.nodes[-1].data = self.setup.last_disk / self.folder.name
        rpc_ports = self.delayed([port_of(node.rpc) for node in self.nodes])
        for at, node in enumerate(self.nodes):
            if self.setup.round_trip_ms:
                node.flags += ["--advertise-rpc", f"127.0.0.1:{rpc_ports[at]}"]
            if self.relay_ports:
                node.flags += ["--advertise", f"127.0.0.1:{self.relay_ports[at]}"]
            if self.second_ports:
                second = f"{self.setup.second_listener}://127.0.0.1:{self.second_ports[at]}"
                node.flags += ["--set", f"listeners=PLAINTEXT://{node.kafka},{second}"]
            # Nodes get their ids in the order in which they join.
            self.launch(node.id)
            self.wait(node.id)

    def launch(self, node: int) -> None:
        self.processes[node] = self.nodes[node - 1].launch()

    def is_up(self, node: int) -> bool:
        return bool(self.processes[node].ready)

    def metric(self, name: str, node: int = 1) -> float:
        """Sums the samples of a metric. `name` may go on with the first of its labels."""
        page = http(f"{self.nodes[node - 1].admin_url}/metrics")
        return sum(map(float, re.findall(rf"^{re.escape(name)}(?!\w).* (\S+)$", page, re.MULTILINE)))

    def elections(self) -> float:
        """Rises whenever a controller or a partition's leader is elected."""
        return sum(self.metric(name, node) for name in ("purlin_metadata_term", "purlin_leader_elections_total") for node in self.processes)

    def stop(self) -> None:
        super().stop()
        shutil.rmtree(self.nodes[-1].data, ignore_errors=True)

    def controller(self) -> int:
        def find() -> int | None:
            return next((node for node in self.processes if self.metric("purlin_metadata_is_controller", node)), None)

        return machine.until("a controller", find)
