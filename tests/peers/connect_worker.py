"""A Kafka Connect worker with exactly-once sources, and what a connector's process takes."""

import contextlib
import json
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator

import machine
import method
from brokers import kafka
from cluster import HUNG_S, free_ports

POLL_S, POLL_S_MAX = 0.05, 0.5


def poll(what, probe):
    """Returns the first true result of `probe`."""
    deadline = time.monotonic() + HUNG_S
    while not (result := probe()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out: {what}")
        time.sleep(POLL_S)
    return result


def follow(what: str, position: Callable[[], int], first: int, last: int) -> None:
    """Until a position reaches `last`. Each look takes CPU from the connector, so they are frequent only near the end."""
    began = time.monotonic()

    def has_arrived() -> bool:
        if first < (now := position()) < last:
            left_s = (time.monotonic() - began) * (last - now) / (now - first)
            time.sleep(min(left_s / 4, (time.monotonic() - began) / 4, POLL_S_MAX))
        return now == last

    poll(what, has_arrived)


def output(command: list[str]) -> str:
    """Shows stderr only after a failure: every look at a topic would warn of the open transaction."""
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"{command} failed:\n{done.stderr}")
    return done.stdout


@contextlib.contextmanager
def running(command, log, stop=signal.SIGKILL, **more):
    """A process that ends with the block."""
    with open(log, "wb") as file, subprocess.Popen(command, stdout=file, stderr=file, **more) as process:
        process.log = pathlib.Path(log)
        try:
            yield process
        finally:
            process.send_signal(stop)


def check_alive(process):
    if process.poll() is not None:
        sys.exit(f"{process.log.stem} has ended:\n{process.log.read_text()[-3000:]}")


def family(pid: int) -> list[int]:
    """A process and its descendants."""
    children = subprocess.run(["ps", "-o", "pid=", "--ppid", str(pid)], capture_output=True, text=True, check=False)
    return [pid, *(member for child in children.stdout.split() for member in family(int(child)))]


def costs(pid: int, usage: method.Usage, records: int) -> dict[str, float]:
    """What a connector's processes took for so many records."""
    statuses = (pathlib.Path(f"/proc/{member}/status").read_text() for member in family(pid))
    peak_kib = sum(int(re.search(r"VmHWM:\s*(\d+)", status)[1]) for status in statuses)
    return {"peak memory, MB": peak_kib * 1024 / 1e6, "CPU, µs/record": usage.cpu_s * 1e6 / records, **usage.conditions}


def jars(pom_file):
    """The class path of a Maven project's dependencies; fetched once."""
    pom = (machine.ROOT / pom_file).read_text()
    folder = machine.TARGET / "peers" / pathlib.Path(pom_file).parent.name
    stamp = folder / "installed"
    machine.need("java", "default-jre-headless")
    if not stamp.exists() or stamp.read_text() != pom:
        machine.need("mvn", "maven")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        (folder / "pom.xml").write_text(pom)
        subprocess.run(["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={folder}/jars"],
                       cwd=folder, check=True, stdout=sys.stderr)
        stamp.write_text(pom)
    return f"{folder}/jars/*"


def start(stack, log, bootstrap, class_path, converter, settings=None):
    """Starts a worker with the JVM flags of Kafka's scripts and with large producer batches."""
    [port] = free_ports(1)
    worker = {
        "bootstrap.servers": bootstrap, "group.id": "connect", "listeners": f"http://127.0.0.1:{port}",
        "exactly.once.source.support": "enabled", "offset.flush.interval.ms": 1000, "offset.storage.partitions": 1,
        "producer.batch.size": 262144, "producer.linger.ms": 10, "plugin.discovery": "service_load",
        **(settings or {}),
    }
    for part in ("key", "value"):
        worker |= {f"{part}.converter": converter, f"{part}.converter.schemas.enable": "false"}
    for store in ("config", "offset", "status"):
        worker |= {f"{store}.storage.topic": f"connect-{store}", f"{store}.storage.replication.factor": 1}
    file = log.with_suffix(".properties")
    file.write_text("".join(f"{key}={value}\n" for key, value in worker.items()))
    flags = ["-Xms256M", "-Xmx2G", *(flag for flag in kafka.JVM if not flag.startswith("-Xm"))]
    command = ["java", *flags, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", class_path,
               "org.apache.kafka.connect.cli.ConnectDistributed", file]
    process = stack.enter_context(running(command, log))
    process.url = f"http://127.0.0.1:{port}"
    return process


@contextlib.contextmanager
def connector(worker: subprocess.Popen[bytes], name: str, settings: dict[str, object]) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a connector until the block ends. The worker, which it yields, stays warm for the next one."""
    def is_accepted(verb: str, path: str, body: bytes | None = None) -> bool:
        check_alive(worker)
        request = urllib.request.Request(f"{worker.url}/connectors/{path}", body, {"Content-Type": "application/json"}, method=verb)
        with contextlib.suppress(OSError), urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request):
            return True
        time.sleep(0.5)
        return False

    settings = {"exactly.once.support": "required", "transaction.boundary": "interval", **settings}
    poll("Connect accepts the connector", lambda: is_accepted("PUT", f"{name}/config", json.dumps(settings).encode()))
    yield worker
    poll("Connect deletes the connector", lambda: is_accepted("DELETE", name))
