"""What the measurements of connectors share: Purlin's runner, a Kafka Connect worker, and their costs."""

import contextlib
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from purlin_cluster import Process, free_port

from . import machine
from .brokers import kafka
from .brokers.base import Cluster, http
from .meter import Usage, family, memory_mb

POLL_S_MAX = 0.5


def run(cluster: Cluster, name: str, toml: str, *flags: object, binary: str = "", **options: Any) -> Process:
    """Starts a pipeline, by default with the cluster's client."""
    file = cluster.folder / f"{name}.toml"
    file.write_text(f"name = '{name}'\n{toml}")
    command = cluster.command("connect", "run", file, *flags, binary=binary)
    return Process(command, cluster.log(name), env=cluster.environment, **options)


@contextlib.contextmanager
def paused(process: Process) -> Iterator[None]:
    """Stops a connector while its backlog is written."""
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def follow(what: str, position: Callable[[], int], first: int, last: int) -> None:
    """Waits until a position is `last`. Each look takes CPU from the connector, so they are frequent only near the end."""
    began = time.monotonic()

    def has_arrived() -> bool:
        if first < (now := position()) < last:
            elapsed_s = time.monotonic() - began
            time.sleep(min(elapsed_s * (last - now) / (now - first) / 4, elapsed_s / 4, POLL_S_MAX))
        return now == last

    machine.until(what, has_arrived)


def costs(process: Process, usage: Usage, records: int) -> dict[str, float]:
    peak_mb = memory_mb(family(process.pid), "VmHWM")
    return {"CPU per record, µs": usage.cpu_s * 1e6 / records, "peak memory, MB": peak_mb, **usage.conditions}


class Worker:
    """A Kafka Connect worker with exactly-once sources, large batches and the JVM flags of Kafka's scripts."""

    def __init__(self, cluster: Cluster, class_path: str, converter: str, settings: Mapping[str, object] | None = None) -> None:
        self._url = f"http://127.0.0.1:{free_port()}"
        worker = {
            "bootstrap.servers": cluster.address, "group.id": "connect", "listeners": self._url,
            "exactly.once.source.support": "enabled", "offset.flush.interval.ms": 1000, "offset.storage.partitions": 1,
            "producer.batch.size": 262144, "producer.linger.ms": 10, "plugin.discovery": "service_load",
            # Its session must outlast the pause in which a backlog is written.
            "session.timeout.ms": 45_000,
            **(settings or {}),
        }
        for part in ("key", "value"):
            worker |= {f"{part}.converter": f"org.apache.kafka.connect.{converter}", f"{part}.converter.schemas.enable": "false"}
        for store in ("config", "offset", "status"):
            worker |= {f"{store}.storage.topic": f"connect-{store}", f"{store}.storage.replication.factor": 1}
        flags = ["-Xms256M", "-Xmx2G", *(flag for flag in kafka.JVM if not flag.startswith("-Xm"))]
        command = ["java", *flags, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", class_path,
                   "org.apache.kafka.connect.cli.ConnectDistributed", kafka.write_properties(cluster.folder / "connect.properties", worker)]
        self._process = Process(command, cluster.log("worker"))
        cluster.helpers.append(self._process)

    def _request(self, method: str, path: str, body: object = None) -> None:
        def is_accepted() -> bool:
            machine.check_alive(self._process)
            with contextlib.suppress(OSError):
                http(f"{self._url}/connectors/{path}", body, method)
                return True
            return False

        machine.until(f"Connect to accept {method} {path}", is_accepted, 0.5)

    @contextlib.contextmanager
    def connector(self, name: str, settings: Mapping[str, object]) -> Iterator[Process]:
        """Runs a connector until the block ends. The worker's process, which it yields, stays warm for the next one."""
        self._request("PUT", f"{name}/config", {"exactly.once.support": "required", "transaction.boundary": "interval", **settings})
        yield self._process
        self._request("DELETE", name)
