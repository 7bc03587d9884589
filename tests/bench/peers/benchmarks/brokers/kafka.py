"""Apache Kafka with KRaft, from Maven Central, with its default settings and the JVM flags of its own scripts.

Every node is broker and controller. Only these differ from the defaults: addresses, directories, the replicas of the
internal topics, and how soon the files of a deleted topic go.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from purlin_cluster import Process

from .. import machine
from ..meter import KEEP_COMPILERS
from .base import Cluster, Setup, free_ports

VERSION = "4.4.0"
CLUSTER_ID = "cGxhbmtzLWFuZC1iZWFtcw"
JVM = (
    *"-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35".split(),
    *"-XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -Djava.awt.headless=true".split(),
    KEEP_COMPILERS,
)


def jars() -> str:
    return machine.jars(f"kafka-{VERSION}", machine.ROOT / "tests/interop/clients/pom.xml", f"-Dkafka.version={VERSION}")


def clients_jar() -> str:
    """The jar with the schemas of the protocol's messages."""
    return str(Path(jars()).parent / f"kafka-clients-{VERSION}.jar")


def write_properties(path: Path, settings: Mapping[str, object]) -> Path:
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return path


def listeners(ports: dict[str, list[int]], node: int) -> str:
    return ",".join(f"{name}://127.0.0.1:{own[node - 1]}" for name, own in ports.items())


class Kafka(Cluster):
    is_jvm = True
    leftovers = "data-*/*-delete"
    #: A trial waits until its topic is gone. By default that takes a minute, and begins 30 s after the start.
    prompt_deletion: Mapping[str, int] = {"log.segment.delete.delay.ms": 100, "log.initial.task.delay.ms": 1000}

    def __init__(
        self, folder: Path, client: str, setup: Setup, *, title: str = "Kafka", jvm: Sequence[str] = JVM,
        settings: Mapping[str, object] | None = None,
    ) -> None:
        """`settings` are for Kafka alone, and add to those of the setup."""
        super().__init__(folder, client, setup, free_ports(setup.nodes))
        self.title = title
        self._java = ["java", *jvm, "-cp", jars()]
        self._settings = {**self.prompt_deletion, **setup.settings, **(settings or {})}

    def version(self) -> str:
        return f"{VERSION}, {machine.output(['java', '--version']).splitlines()[0]}"

    def start(self) -> None:
        count = self.setup.nodes
        ports = {"PLAINTEXT": self.ports, "CONTROLLER": free_ports(count)}
        if self.setup.round_trip_ms or self.relay_ports:
            # Replication needs a listener of its own, or it would share its delay with the clients.
            ports["REPLICATION"] = free_ports(count)
        advertised = {name: self.relay_ports or own if name == "PLAINTEXT" else self.delayed(own) for name, own in ports.items()}
        protocols = dict.fromkeys(ports, "PLAINTEXT")
        if second := self.setup.second_listener:
            ports[second] = advertised[second] = self.second_ports
            protocols[second] = second
        internal = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
        for node in range(1, count + 1):
            file = write_properties(self.folder / f"{node}.properties", {
                "process.roles": "broker,controller",
                "node.id": node,
                "controller.quorum.voters": ",".join(f"{at}@127.0.0.1:{port}" for at, port in enumerate(advertised["CONTROLLER"], 1)),
                "controller.listener.names": "CONTROLLER",
                "inter.broker.listener.name": "REPLICATION" if "REPLICATION" in ports else "PLAINTEXT",
                "listeners": listeners(ports, node),
                "advertised.listeners": listeners(advertised, node),
                "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
                "log.dirs": self.folder / f"data-{node}",
                **{f"{topic}.replication.factor": min(count, 3) for topic in internal},
                # Purlin reads only this format.
                "ssl.keystore.type": "PEM",
                **self._settings,
            })
            machine.output(["java", "-XX:TieredStopAtLevel=1", "-cp", jars(), "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", file])
        for node in range(1, count + 1):
            self.launch(node)
        for node in range(1, count + 1):
            self.wait(node)

    def launch(self, node: int) -> None:
        self.processes[node] = Process([*self._java, "kafka.Kafka", self.folder / f"{node}.properties"], self.log(f"node-{node}"))
