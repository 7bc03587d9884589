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

import machine
from brokers import kafka
from cluster import HUNG_S, TICKS, free_ports

POLL_S = 0.05


def poll(what, probe):
    """Returns the first true result of `probe`."""
    deadline = time.monotonic() + HUNG_S
    while not (result := probe()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out: {what}")
        time.sleep(POLL_S)
    return result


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


def usage(pid):
    """Peak resident bytes and CPU seconds of a process and its children."""
    about = pathlib.Path(f"/proc/{pid}")
    peak = int(re.search(r"VmHWM:\s*(\d+)", (about / "status").read_text())[1]) * 1024
    seconds = sum(map(int, (about / "stat").read_text().rsplit(") ", 1)[1].split()[11:13])) / TICKS
    children = subprocess.run(["ps", "-o", "pid=", "--ppid", str(pid)], capture_output=True, text=True, check=False)
    return tuple(map(sum, zip((peak, seconds), *map(usage, children.stdout.split()))))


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


def start(stack, log, bootstrap, class_path, converter, connector):
    """Starts a worker with the JVM flags of Kafka's scripts and with large producer batches, and one connector in it."""
    [port] = free_ports(1)
    worker = {
        "bootstrap.servers": bootstrap, "group.id": "connect", "listeners": f"http://127.0.0.1:{port}",
        "exactly.once.source.support": "enabled", "offset.flush.interval.ms": 1000, "offset.storage.partitions": 1,
        "producer.batch.size": 262144, "producer.linger.ms": 10, "plugin.discovery": "service_load",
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
    connector = {"exactly.once.support": "required", "transaction.boundary": "interval", **connector}
    request = urllib.request.Request(f"http://127.0.0.1:{port}/connectors/{log.stem}/config", method="PUT",
                                     data=json.dumps(connector).encode(), headers={"Content-Type": "application/json"})

    def is_created():
        check_alive(process)
        with contextlib.suppress(OSError), urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request):
            return True
        time.sleep(0.5)
        return False

    poll("Connect accepts the connector", is_created)
    return process
