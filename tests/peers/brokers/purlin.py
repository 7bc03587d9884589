"""Purlin, as it comes: acknowledged means on disk."""

import os
import subprocess

from cluster import Cluster, free_ports


class Broker(Cluster):
    title = "Purlin"
    policies = {"default": "fsync", "synced": "fsync", "unsynced": "none"}
    synced, unsynced = {}, {"write.caching": "true"}
    leftovers = "data-*/logs/*.deleted"
    #: Set by `run`.
    binary = None

    @classmethod
    def version(cls):
        said = subprocess.run([cls.binary, "--version"], capture_output=True, text=True, check=True).stdout
        return said.split(maxsplit=1)[1].strip()

    def prepare(self):
        self.rpc = free_ports(self.count)
        self.advertised_rpc = self.from_afar(self.rpc)

    def command(self, node):
        data = self.folder / f"data-{node}"
        words = [self.binary, "node"]
        if (data / "lock").exists():
            words += ["start"]
        elif node == 1:
            words += ["init", "--node-id", "1"]
        else:
            # Numbers go by who is let in first, unless they are said.
            words += ["join", "--node-id", str(node), "--seed", f"127.0.0.1:{self.rpc[0]}"]
        words += ["--data-dir", data, "--kafka", f"127.0.0.1:{self.ports[node - 1]}"]
        words += ["--rpc", f"127.0.0.1:{self.rpc[node - 1]}", "--admin", "127.0.0.1:0"]
        if self.round_trip_ms:
            words += ["--advertise-rpc", f"127.0.0.1:{self.advertised_rpc[node - 1]}"]
        if self.relay_ports:
            words += ["--advertise", f"127.0.0.1:{self.relay_ports[node - 1]}"]
        return [os.fspath(word) for word in words]

    def start(self):
        # The first one makes the cluster that the others join.
        self.prepare()
        for node in range(1, self.count + 1):
            self.launch(node)
            self.wait(node)
