"""Apache Kafka with KRaft, from Maven Central, with its default settings and the JVM flags of its own scripts.

Every node is broker and controller. What differs from the defaults: addresses, directories, what three
nodes take (replicas of the internal topics), and how soon the files of a deleted topic go.
"""

import os
import pathlib
import shutil
import subprocess
import sys

import machine
import method
from cluster import Cluster, free_ports

VERSION = "4.4.0"
CLUSTER = "cGxhbmtzLWFuZC1iZWFtcw"
JVM = (
    "-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"
    " -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -Djava.awt.headless=true"
).split() + [method.KEEP_COMPILERS]


def jars():
    """The class path; fetched once."""
    pom = (machine.ROOT / "tests/clients/pom.xml").read_text()
    folder = machine.TARGET / f"peers/kafka-{VERSION}"
    stamp = folder / "installed"
    machine.need("java", "default-jre-headless")
    if not stamp.exists() or stamp.read_text() != pom:
        machine.need("mvn", "maven")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        (folder / "pom.xml").write_text(pom)
        copy = ["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={folder}/jars"]
        subprocess.run([*copy, f"-Dkafka.version={VERSION}"], cwd=folder, check=True, stdout=sys.stderr)
        stamp.write_text(pom)
    return f"{folder}/jars/*"


def listeners(ports: dict[str, list[int]], node: int) -> str:
    return ",".join(f"{name}://127.0.0.1:{own[node - 1]}" for name, own in ports.items())


class Broker(Cluster):
    title = "Apache Kafka"
    policies = {"default": "none", "synced": "fsync", "unsynced": "none"}
    synced, unsynced = {"flush.messages": "1"}, {}
    leftovers = "data-*/*-delete"
    is_jvm = True
    #: Settings of every node, beside those that it takes to run at all.
    settings = {}
    #: A trial waits until its topic is gone. By default that takes a minute, and begins 30 s after the start.
    prompt_deletion = {"log.segment.delete.delay.ms": 200, "log.initial.task.delay.ms": 1000}
    jvm = JVM

    @classmethod
    def version(cls):
        server = next(pathlib.Path(jars()).parent.glob("kafka_2.13-*.jar"))
        java = subprocess.run(["java", "-version"], capture_output=True, text=True, check=True).stderr
        return f"{server.stem.split('-')[-1]}, {java.splitlines()[0]}"

    def prepare(self):
        self.jars = jars()
        ports = {"PLAINTEXT": self.ports, "CONTROLLER": free_ports(self.count)}
        is_relayed = self.round_trip_ms or self.relay_ports
        if is_relayed:
            # Replication needs a listener of its own, or it would share its delay with the clients.
            ports["REPLICATION"] = free_ports(self.count)
        advertised = {name: own if name == "PLAINTEXT" else self.from_afar(own) for name, own in ports.items()}
        advertised["PLAINTEXT"] = self.relay_ports or self.ports
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(advertised["CONTROLLER"], 1))
        replicas = min(self.count, 3)
        for node in range(1, self.count + 1):
            settings = {
                "process.roles": "broker,controller",
                "node.id": node,
                "controller.quorum.voters": voters,
                "listeners": listeners(ports, node),
                "controller.listener.names": "CONTROLLER",
                "listener.security.protocol.map": ",".join(f"{name}:PLAINTEXT" for name in ports),
                "log.dirs": self.folder / f"data-{node}",
                "offsets.topic.replication.factor": replicas,
                "transaction.state.log.replication.factor": replicas,
                "share.coordinator.state.topic.replication.factor": replicas,
                **self.prompt_deletion,
                **self.settings,
            }
            if is_relayed:
                settings["advertised.listeners"] = listeners(advertised, node)
                settings["inter.broker.listener.name"] = "REPLICATION"
            file = self.folder / f"{node}.properties"
            file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
            tool = ["java", "-XX:TieredStopAtLevel=1", "-cp", self.jars, "kafka.tools.StorageTool"]
            subprocess.run([*tool, "format", "-t", CLUSTER, "-c", file], check=True, stdout=subprocess.DEVNULL)

    def command(self, node):
        return ["java", *self.jvm, "-cp", self.jars, "kafka.Kafka", os.fspath(self.folder / f"{node}.properties")]
