"""Runs one command of Kafka's tools against both clusters, and compares the outcomes."""

import concurrent.futures
import dataclasses
import json
import re
import shlex
import struct
import subprocess
import time
from collections.abc import Callable

from benchmarks import machine
from benchmarks.brokers.base import Cluster, addresses
from pair import Diverged
from purlin_cluster import Process
from run import JVM

#: Each script of Kafka's `bin` folder, with its class in `org.apache.kafka.tools`.
CLASSES = {
    "acls": "AclCommand",
    "broker-api-versions": "BrokerApiVersionsCommand",
    "client-metrics": "ClientMetricsCommand",
    "cluster": "ClusterTool",
    "configs": "ConfigCommand",
    "console-consumer": "consumer.ConsoleConsumer",
    "consumer-groups": "consumer.group.ConsumerGroupCommand",
    "delegation-tokens": "DelegationTokenCommand",
    "delete-records": "DeleteRecordsCommand",
    "features": "FeatureCommand",
    "get-offsets": "GetOffsetShell",
    "groups": "GroupsCommand",
    "leader-election": "LeaderElectionCommand",
    "log-dirs": "LogDirsCommand",
    "metadata-quorum": "MetadataQuorumCommand",
    "producer-perf-test": "ProducerPerformance",
    "reassign-partitions": "reassign.ReassignPartitionsCommand",
    "share-groups": "consumer.group.ShareGroupCommand",
    "streams-groups": "streams.StreamsGroupCommand",
    "topics": "TopicCommand",
    "transactions": "TransactionsCommand",
}

#: What differs between any two clusters: ids, times, ports and paths.
INCIDENTAL = re.compile(r"(?<=TopicId: )\S+|(?<=Cluster ID: )\S+|\b1\d{12}\b|(?<=127\.0\.0\.1)[: ] *\d+|(?<=\"logDir\":\")[^\"]+")

#: Differences by design, as text that is left out. Each is named by its row in docs/reference/COMPATIBILITY.md.
KNOWN = {
    "Default of `min.insync.replicas`": r"\b(?<!\.)min\.insync\.replicas=\d+(,| sensitive=.*)?",
    "Config synonyms": r", DEFAULT_CONFIG:log\.retention\.hours=168",
}

#: How long a cluster may take to show the effect of a change.
SETTLE_S = 30


@dataclasses.dataclass(frozen=True)
class Outcome:
    code: int
    output: str
    errors: str

    @property
    def text(self) -> str:
        return f"exit {self.code}\n{self.output}{self.errors}"

    def summary(self, only: str) -> tuple[int, list[str], list[str]]:
        """Returns what is compared. The brokers word their errors differently, so only the exceptions count."""
        exceptions = sorted(set(re.findall(r"org\.apache\.kafka\.common\.errors\.(\w+)", self.text)))
        if only:
            return self.code, exceptions, sorted(re.findall(only, self.text, re.MULTILINE))
        if self.code or exceptions:
            return self.code, exceptions, []
        text = re.sub("|".join(KNOWN.values()), "", INCIDENTAL.sub("", self.output))
        # Tools print the entries of hash maps, in lines and in lists.
        lines = (" ".join(sorted(re.split(r"[\s,]+", line.strip()))) if "=" in line else " ".join(line.split()) for line in text.splitlines())
        return self.code, exceptions, sorted(filter(None, lines))

    def __str__(self) -> str:
        return f"exit {self.code}\n{self.output[:3000]}{self.errors[:1500]}"


class Toolbox:
    """One JVM that runs the commands for one cluster; see ../Toolbox.java."""

    def __init__(self, cluster: Cluster, class_path: str) -> None:
        self.cluster = cluster
        # Some tools name an exception only in their log.
        java = ["java", *JVM, "-Dlog4j2.level=ERROR", "-cp", class_path, "Toolbox"]
        self.process = Process(java, cluster.log("tools"), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        cluster.helpers.append(self.process)

    def run(self, line: str, file: object) -> Outcome:
        """In `line`, FILE stands for a file with `file` as JSON, and SERVER for the flag that names the cluster.
        In `file`, LOG_DIR stands for the directory of node 1."""
        text = "" if file is None else json.dumps(file)
        if "LOG_DIR" in text:
            described = self.run("log-dirs --describe --broker-list 1", None).output
            text = text.replace("LOG_DIR", re.findall(r'"logDir":"([^"]+)', described)[0])
        path = self.cluster.folder / "input"
        path.write_text(text)
        tool, _, rest = line.partition(" ")
        name = f"org.apache.kafka.tools.{CLASSES[tool]}"
        running = addresses([self.cluster.ports[node - 1] for node in self.cluster.processes])
        rest = (rest if "SERVER" in rest else f"SERVER {rest}").replace("SERVER", f"--bootstrap-server {running}")
        words = [name, *(str(path) if word == "FILE" else word for word in shlex.split(rest))]
        assert self.process.stdin
        self.process.stdin.write(struct.pack(">i", len(words)))
        for word in map(str.encode, words):
            self.process.stdin.write(struct.pack(">i", len(word)) + word)
        self.process.stdin.flush()
        return Outcome(self.number(), self.take(self.number()).decode(), self.take(self.number()).decode())

    def take(self, count: int) -> bytes:
        assert self.process.stdout
        data = self.process.stdout.read(count)
        if len(data) < count:
            raise RuntimeError(f"the JVM of the tools has ended:\n{self.process.output[-3000:]}")
        return data

    def number(self) -> int:
        return int.from_bytes(self.take(4), "big", signed=True)


class ToolPair:
    def __init__(self, kafka: Cluster, purlin: Cluster) -> None:
        class_path = machine.output([machine.ROOT / "tests/interop/clients/install", "java", "conformance/Toolbox.java"]).strip()
        self.clusters = (kafka, purlin)
        self.boxes = [Toolbox(cluster, class_path) for cluster in self.clusters]
        self.commands = 0

    def on_both(self, action: Callable[[Cluster], object]) -> None:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(action, self.clusters))

    def once(self, line: str, expect: str, *, file: object = None, only: str = "") -> None:
        """Runs a command that changes something. Kafka's outcome must match the pattern `expect`, so that two
        failures do not pass for agreement. If the pattern `only` is given, just its matches are compared."""
        self.commands += 1
        if difference := self.difference(line, expect, file, only):
            raise Diverged(difference)

    def settle(self, line: str, expect: str, *, file: object = None, only: str = "") -> None:
        """The same for a command that can be repeated until the last change has reached every node."""
        self.commands += 1
        deadline = time.monotonic() + SETTLE_S
        while difference := self.difference(line, expect, file, only):
            if time.monotonic() > deadline:
                raise Diverged(difference)
            time.sleep(0.2)

    def difference(self, line: str, expect: str, file: object, only: str) -> str | None:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            kafka, purlin = pool.map(lambda box: box.run(line, file), self.boxes)
        for pattern in (expect, only):
            if not re.search(pattern, kafka.text, re.MULTILINE):
                return f"kafka-{line}\nKafka's outcome lacks /{pattern}/: {kafka}"
        if kafka.summary(only) != purlin.summary(only):
            return f"kafka-{line}\nKafka: {kafka}\nPurlin: {purlin}"
        return None
