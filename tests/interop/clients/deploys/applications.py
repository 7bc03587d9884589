"""The applications, and the three processes that run their instances.

An application sets only what its kind needs: its group and protocol, whether it commits by itself, its transactional id
and isolation level, and to begin at the earliest offset. The kinds:

    producer        writes NUMBER:TIME_MS to the partitions of its client's topic in turn
    auto-commit     reads that topic, and leaves commits to the client
    each-record     commits synchronously after each record
    transactional   copies the records to the topic that is named like it, exactly once
    streams         counts the records, repartitions them, and counts them again

A host takes BOOTSTRAP PARTITIONS INTERVAL_MS, and reads `start APPLICATION INSTANCE KIND PROTOCOL TOPIC` and
`stop APPLICATION INSTANCE`. It prints `TIME_MS APPLICATION INSTANCE EVENT DETAIL`, with these events:

    handled VALUE       the record was acknowledged, processed or committed
    read VALUE          the first stage of a Streams application has processed it
    failed KIND TEXT    the application got an exception or an error
    stopped -           the instance has closed its clients
"""

import dataclasses
import pathlib
import subprocess
import sys
import threading
import typing

HERE = pathlib.Path(__file__).resolve().parent
CLIENTS = ("java", "librdkafka", "franz-go")
#: Two and three instances can share them evenly.
PARTITIONS = 6
INTERVAL_MS = 200
QUICK_JVM = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xms256m", "-Xmx768m"]


@dataclasses.dataclass(frozen=True)
class Application:
    client: str
    kind: str
    protocol: str = "-"

    @property
    def name(self):
        return ".".join(part for part in dataclasses.astuple(self) if part != "-")

    @property
    def topic(self):
        return f"{self.client}.input"

    @property
    def output(self):
        """The topic that it writes to, if it is one of those whose result is in a topic."""
        return {"producer": self.topic, "transactional": self.name}.get(self.kind)

    @property
    def producer(self):
        return Application(self.client, "producer")


PRODUCERS = [Application(client, "producer") for client in CLIENTS]
GROUPS = [
    Application(client, kind, protocol)
    for client in CLIENTS
    for kind in ("auto-commit", "each-record", "transactional")
    for protocol in ("classic", "consumer")
] + [Application("java", "streams", protocol) for protocol in ("classic", "streams")]


class Event(typing.NamedTuple):
    time_ms: int
    application: str
    instance: str
    what: str
    detail: str


def commands():
    """Installs the clients, and returns the command of each host."""

    def install(*words):
        return subprocess.run([HERE.parent / "install", *words], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    class_path = install("java", "deploys/Host.java", "streams/pom.xml")
    return {
        "java": ["java", *QUICK_JVM, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", class_path, "Host"],
        "librdkafka": [sys.executable, "-B", HERE / "host.py"],
        "franz-go": [install("go", "deploys", "deploys/host.go")],
    }


class Hosts:
    """The running hosts. They end with their cluster."""

    def __init__(self, programs, cluster):
        self.events = []
        self.processes = {}
        for client, command in programs.items():
            with open(cluster.folder / f"{client}.log", "wb") as log:
                process = subprocess.Popen(
                    [*command, cluster.address, str(PARTITIONS), str(INTERVAL_MS)],
                    cwd=cluster.folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True,
                )
            self.processes[client] = process
            cluster.helpers.append(process)
            threading.Thread(target=self.collect, args=(process.stdout,), daemon=True).start()

    def collect(self, lines):
        for line in lines:
            time_ms, *rest = line.rstrip("\n").split(" ", 4)
            self.events.append(Event(int(time_ms), *rest))

    def tell(self, verb, application, instance):
        words = verb, application.name, instance, application.kind, application.protocol, application.topic
        print(*words, file=self.processes[application.client].stdin, flush=True)
