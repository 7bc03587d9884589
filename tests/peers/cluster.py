"""Processes of a cluster on this machine: how they start, die, and what they take."""

import contextlib
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import time

import machine
import method

START_S_MAX = 120
TIDY_S_MAX = 60
#: A program that is waited for so long will not end.
HUNG_S = 1_200
TICKS = os.sysconf("SC_CLK_TCK")


def free_ports(count):
    """Ports that nobody listens on now."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


class Cluster:
    """Nodes on loopback, numbered from 1. Each kind of broker says how one starts."""

    #: What it is called in tables.
    title = ""
    #: What happens before it acknowledges: by its defaults, and with the settings below.
    policies = {}
    #: Settings of a topic that syncs before it acknowledges, and of one that does not.
    synced, unsynced = {}, {}
    #: Names, below its folder, of what is left of a deleted topic until it is gone.
    leftovers = ""
    #: Whether its code is compiled as it runs, and so is slow at first.
    is_jvm = False
    #: Rows that it is measured in by a client of its own; none if it speaks Kafka's protocol.
    rows = ()

    def __init__(self, count, folder, round_trip_ms=0):
        self.count = count
        #: Between nodes; clients are near, unless they are given `relay_ports`.
        self.round_trip_ms = round_trip_ms
        self.folder = pathlib.Path(folder)
        self.folder.mkdir(parents=True)
        self.ports = free_ports(count)
        #: What the nodes advertise to clients in place of `ports`.
        self.relay_ports = []
        self.processes = {}
        #: Clients and relays that were started for it.
        self.clients = []
        #: The loads that it has warmed up on since it began, and since a node last ended by itself.
        self.warm_loads = set()

    def command(self, node):
        """The words that start a node."""
        raise NotImplementedError

    @classmethod
    def version(cls):
        """Which one is measured."""
        raise NotImplementedError

    def prepare(self):
        """What is done once, before the first start."""

    def from_afar(self, ports: list[int]) -> list[int]:
        """Where other nodes reach these ports. The relay is not among `pids`, so its CPU does not count."""
        if not self.round_trip_ms:
            return ports
        command = [machine.go_tool("relay"), f"{self.round_trip_ms}ms", *map(str, ports)]
        relay = subprocess.Popen(command, stdout=subprocess.PIPE)
        self.clients.append(relay)
        with relay.stdout:
            relayed = [int(word) for word in relay.stdout.readline().split()]
        if not relayed:
            raise RuntimeError("the relay does not start")
        return relayed

    @property
    def address(self):
        """Where clients begin."""
        return ",".join(f"127.0.0.1:{port}" for port in self.relay_ports or self.ports)

    @property
    def pids(self):
        return [process.pid for process in self.processes.values()]

    def launch(self, node):
        """Starts a node; it is not there yet."""
        with open(self.folder / f"{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(
                self.command(node), stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def is_there(self, node):
        """Whether it takes connections."""
        try:
            socket.create_connection(("127.0.0.1", self.ports[node - 1]), 1).close()
        except OSError:
            return False
        return True

    def wait(self, node):
        """Until a node takes connections."""
        end = time.monotonic() + START_S_MAX
        while not self.is_there(node):
            if self.processes[node].poll() is not None or time.monotonic() > end:
                log = (self.folder / f"{node}.log").read_text(errors="replace")
                raise RuntimeError(f"{self.title} node {node} does not start:\n{log[-2000:]}")
            time.sleep(0.005)

    def start(self):
        """Starts all of them."""
        self.prepare()
        for node in range(1, self.count + 1):
            self.launch(node)
        for node in range(1, self.count + 1):
            self.wait(node)

    def kill(self, node, how=signal.SIGKILL):
        """Ends a node, and waits for its end."""
        process = self.processes.pop(node)
        process.send_signal(how)
        try:
            process.wait(START_S_MAX)
        finally:
            process.kill()

    def revive(self):
        """Starts nodes again that ended by themselves. That fails one measurement, and not all that follow."""
        ended = {node: process.returncode for node, process in self.processes.items() if process.poll() is not None}
        for node in ended:
            self.warm_loads.clear()
            self.launch(node)
            self.wait(node)
        if ended:
            raise RuntimeError(f"{self.title}: nodes had ended, with these exit codes: {ended}")

    def tidy(self):
        """Until nothing is left of deleted topics: freeing some GB burdens whatever is measured meanwhile."""
        end = time.monotonic() + TIDY_S_MAX
        clean = 0
        # A node may hear of it a moment after its client.
        while self.leftovers and clean < 5 and time.monotonic() < end:
            clean = 0 if any(self.folder.glob(self.leftovers)) else clean + 1
            time.sleep(0.1)

    def pause(self):
        """Has all stand still, so that they take nothing from others."""
        for process in self.processes.values():
            process.send_signal(signal.SIGSTOP)

    def resume(self):
        """Has them go on."""
        for process in self.processes.values():
            process.send_signal(signal.SIGCONT)

    def stop(self):
        """Ends all, also clients that still run, and removes what they wrote."""
        for client in self.clients:
            client.kill()
            client.wait()
        for node in list(self.processes):
            self.kill(node)
        shutil.rmtree(self.folder, ignore_errors=True)

    def stored_bytes(self):
        """What all its files hold: neither their holes, nor blocks that are set aside behind their ends."""
        stored = 0
        for folder, _, names in os.walk(self.folder):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    file = os.stat(os.path.join(folder, name))
                    stored += min(file.st_size, file.st_blocks * 512)
        return stored

    def resident_mb(self):
        """Memory of all nodes together."""
        pages = 0
        for pid in self.pids:
            pages += int(pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / 1e6

    def from_disk_mb(self):
        """What all nodes have read since they started that was not in the page cache."""
        counts = (pathlib.Path(f"/proc/{pid}/io").read_text().split() for pid in self.pids)
        return sum(int(words[words.index("read_bytes:") + 1]) for words in counts) / 1e6

    def cpu_s(self):
        """CPU time of all nodes since they started."""
        return method.cpu_s(pathlib.Path(f"/proc/{pid}/stat") for pid in self.pids)
