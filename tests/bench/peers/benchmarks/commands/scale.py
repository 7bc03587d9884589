"""What many partitions and nodes cost: creation, memory, idle CPU, failover and rejoining; about fifteen minutes.

    tests/bench/peers/run scale --points 3:3000,3:30000 --open-files 1024

Each point is a new cluster, with RF 3 topics of 100 partitions and one record in each partition. A failover lasts from
`kill -9` until 200 random partitions of the victim have acknowledged a write with acks=all. Rejoining lasts from the
victim's start until it is in every ISR. Each step also has the CPU seconds of all nodes.

Fails if a failover takes 2 s, or if a cost grows more than 1.5 times as fast as the partitions. Single trials vary by
that much.
"""

import argparse
import concurrent.futures
import contextlib
import os
import random
import resource
import time
from collections.abc import Iterator

from .. import machine, options
from ..brokers.base import Setup
from ..brokers.purlin import Purlin
from ..meter import cpu_s, memory_mb
from ..raw import Connection, Partition
from ..report import progress
from ..session import Session

REPLICAS = 3
TOPIC_PARTITIONS = 100
TOPICS_PER_REQUEST = 10
PARTITIONS_PER_WRITE = 1000
PROBED_PARTITIONS = 200
FAILOVER_S_MAX = 2
NOISE = 1.5
POLL_S = 0.02
FILES = "descriptors per node"


class Point:
    """One cluster, and its figures."""

    def __init__(self, session: Session, cluster: Purlin, partitions: int) -> None:
        self.figures: dict[str, float] = {}
        self._session = session
        self._cluster = cluster
        self._partitions = partitions
        self._names = [f"topic-{number:04}" for number in range(-(-partitions // TOPIC_PARTITIONS))]

    def _connect(self, node: int) -> Connection:
        return Connection(self._cluster.ports[node - 1])

    @contextlib.contextmanager
    def _timed(self, step: str) -> Iterator[None]:
        began = time.monotonic()
        before = cpu_s(self._cluster.pids)
        yield
        self.figures.setdefault(f"{step}, s", time.monotonic() - began)
        self.figures.setdefault(f"{step}, CPU s", cpu_s(self._cluster.pids) - before)
        progress(f"  {step}: {time.monotonic() - began:.2f} s")

    def _write(self, wanted: dict[int, set[Partition]]) -> None:
        """Sends each node its partitions in `wanted`, until some node has acknowledged every one."""
        left = {partition for partitions in wanted.values() for partition in partitions}

        def through(node: int) -> None:
            def attempt() -> bool:
                left.difference_update(connection.produce(sorted(left & wanted[node])))
                return not left & wanted[node]

            with self._connect(node) as connection:
                machine.until("the acks after a failover", attempt, POLL_S)

        with concurrent.futures.ThreadPoolExecutor(len(wanted)) as pool:
            list(pool.map(through, wanted))

    def _write_to_leaders(self, names: list[str]) -> None:
        """Writes to every partition of the topics, and follows leaders that move meanwhile."""
        written: set[Partition] = set()

        def attempt() -> bool:
            with self._connect(1) as connection:
                layout = connection.describe(names)
            for node in self._cluster.processes:
                led = [partition for partition, placed in layout.items() if placed.leader == node and partition not in written]
                with self._connect(node) as connection:
                    for first in range(0, len(led), PARTITIONS_PER_WRITE):
                        written.update(connection.produce(led[first:first + PARTITIONS_PER_WRITE]))
            return len(written) == len(names) * min(self._partitions, TOPIC_PARTITIONS)

        machine.until("an ack from every partition", attempt, POLL_S)

    def _fail_over(self, step: str, victim: int) -> None:
        """Kills a node and starts it again."""
        cluster = self._cluster
        survivors = [node for node in cluster.processes if node != victim]
        with self._connect(survivors[0]) as connection:
            layout = connection.describe(self._names)
            held = sorted(partition for partition, placed in layout.items() if victim in placed.replicas)
            probed = random.Random(1).sample(held, min(PROBED_PARTITIONS, len(held)))
            wanted = {node: {partition for partition in probed if node in layout[partition].replicas} for node in survivors}
            with cluster.processes.pop(victim) as process, self._timed(step):
                process.kill()
                self._write(wanted)
            self._session.rest(2)
            with self._timed("rejoining"):
                cluster.launch(victim)
                # It asks for one topic at a time, so that asking costs the cluster little.
                for name in self._names:
                    machine.until(f"full ISRs in {name}", lambda: {len(one.isr) for one in connection.describe([name]).values()} == {REPLICAS}, POLL_S)
        cluster.wait(victim)
        self._session.rest(2)
        self._session.require(self.figures[f"{step}, s"] < FAILOVER_S_MAX, f"the {step} of {self._partitions:,} partitions took {FAILOVER_S_MAX} s or more")

    def measure(self) -> None:
        cluster = self._cluster
        idle_s = self._session.given.idle
        machine.until("three voters", lambda: cluster.metric("purlin_metadata_voters") == 3)
        if self._names:
            with self._connect(1) as connection, self._timed("creation"):
                for first in range(0, len(self._names), TOPICS_PER_REQUEST):
                    connection.create(self._names[first:first + TOPICS_PER_REQUEST], min(self._partitions, TOPIC_PARTITIONS), REPLICAS)
                # A write needs every replica of its partition.
                self._write_to_leaders(self._names[-1:])
            with self._timed("first write to all"):
                self._write_to_leaders(self._names)
        # The first checkpoint after the writes is no idle work.
        self._session.rest(idle_s if self._names else 2)
        before = cpu_s(cluster.pids)
        time.sleep(idle_s)
        self.figures["idle CPU per node, %"] = 100 * (cpu_s(cluster.pids) - before) / idle_s / cluster.setup.nodes
        self.figures["memory per node, MB"] = memory_mb(cluster.pids) / cluster.setup.nodes
        self.figures[FILES] = max(len(os.listdir(f"/proc/{pid}/fd")) for pid in cluster.pids)
        if self._names:
            self._fail_over("failover", min(set(cluster.processes) - {cluster.controller()}))
            self._fail_over("controller's failover", cluster.controller())


def run(session: Session) -> None:
    given = session.given
    session.need_disk(4e9)
    if given.open_files:
        resource.setrlimit(resource.RLIMIT_NOFILE, (given.open_files, given.open_files))
    rows = {}
    for nodes, partitions in given.points:
        progress(f"{nodes} nodes, {partitions:,} partitions")
        session.settle()
        # Its files stay until the last point is measured, because ext4 creates files slowly after many were deleted.
        cluster = session.start(Purlin, Setup(nodes))
        point = Point(session, cluster, partitions)
        point.measure()
        rows[nodes, partitions] = point.figures
        for node in list(cluster.processes):
            cluster.kill(node)
    title = f"With {resource.getrlimit(resource.RLIMIT_NOFILE)[1]:,} open files"
    session.report.figures(title, {f"{nodes} nodes, {partitions:,} partitions": figures for (nodes, partitions), figures in rows.items()})
    if counts := sorted(partitions for nodes, partitions in rows if nodes == 3 and partitions):
        factor = counts[-1] / counts[0]
        for figure, small in rows[3, counts[0]].items():
            is_linear = figure == FILES or "failover" in figure or rows[3, counts[-1]][figure] <= NOISE * factor * small
            session.require(is_linear, f"{figure} grows faster than the partitions")


def points(words: str) -> list[tuple[int, int]]:
    pairs = [(int(nodes), int(partitions)) for nodes, partitions in (word.split(":") for word in words.split(","))]
    if any(nodes < REPLICAS or partitions < 0 or (partitions > TOPIC_PARTITIONS and partitions % TOPIC_PARTITIONS) for nodes, partitions in pairs):
        raise argparse.ArgumentTypeError(f"a point needs at least {REPLICAS} nodes, and whole topics of {TOPIC_PARTITIONS} partitions")
    return pairs


COMMAND = options.Command(
    {"scale": run},
    [options.Option("--points", "the clusters", type=points, default="3:0,9:0,9:3000,3:3000,3:30000", metavar="NODES:PARTITIONS,…"),
     options.whole("--idle", 60, "the idle seconds to measure; checkpoints come every 60"),
     options.whole("--open-files", None, "a lower hard limit for the nodes")],
    smoke=["--points 3:6 --idle 1"],
)
