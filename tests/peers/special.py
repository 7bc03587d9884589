"""Measurements that are more than one use of `purlin bench`: failover, footprint, and Kafka's own tools."""

import json
import os
import re
import signal
import socket
import struct
import subprocess
import time

import method
from brokers import kafka
from cluster import HUNG_S, START_S_MAX

RETRY_S = 0.01
MB_PER_MIB = 1.048576
#: Seconds of load before something befalls a node.
KILL_AFTER_S = 4


def controller(bench, cluster):
    """The node that leads the metadata."""
    end = time.monotonic() + START_S_MAX
    while time.monotonic() < end:
        for node in json.loads(bench.purlin(cluster, "node", "list", "-o", "json")):
            # Without a role the quorum did not answer, and Kafka names any broker as its controller.
            if node["controller"] and node["role"] == "voter":
                return node["node"]
        time.sleep(RETRY_S)
    raise RuntimeError(f"{cluster.title} has no controller")


def create_placed(cluster, topic, partitions):
    """Makes a topic whose partitions have these replicas, by CreateTopics v4.

    Kafka's own tool does the same, but its JVM takes as long to start as a failover is measured.
    """
    def text(words):
        return struct.pack(">h", len(words)) + words.encode()

    def array(items):
        return struct.pack(">i", len(items)) + b"".join(items)

    placed = [struct.pack(f">ii{len(nodes)}i", number, len(nodes), *nodes) for number, nodes in enumerate(partitions)]
    one = text(topic) + struct.pack(">ih", -1, -1) + array(placed) + array([text("min.insync.replicas") + text("2")])
    request = struct.pack(">hhi", 19, 4, 0) + text("peers") + array([one]) + struct.pack(">i?", 60_000, False)
    with socket.create_connection(("127.0.0.1", cluster.ports[0]), START_S_MAX) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        with connection.makefile("rb") as file:
            answer = file.read(*struct.unpack(">i", file.read(4)))
    # Behind the correlation id, the throttle time, the count of topics and the name.
    (code,) = struct.unpack_from(">h", answer, 12 + len(text(topic)))
    if code:
        raise RuntimeError(f"{topic} was not made: error {code}")


def failover(bench, cluster, kind, seconds):
    """The longest gap of any partition when one node of three is killed. It comes back afterwards.

    The node is a `leader` of a third of the partitions, the `controller`, which leads none of them, or `both`.
    With the name of a signal it is a leader that gets that one instead.
    """
    first = controller(bench, cluster)
    others = [node for node in range(1, 4) if node != first]
    victim = first if kind in ("controller", "both") else others[0]
    how = getattr(signal, kind, signal.SIGKILL)
    topic = f"failover-{time.monotonic_ns()}"
    leaders = others if kind == "controller" else [1, 2, 3]
    orders = [[leader, *(node for node in (1, 2, 3) if node != leader)] for leader in leaders]
    create_placed(cluster, topic, orders * (12 // len(orders)))
    keep_trying([bench.binary, "topic", "describe", topic, "-b", cluster.address])
    words = [topic, *"--linger 0 --rate 1000 --warm-up 1".split(), "--time", str(seconds)]
    running = bench.begin(cluster, words)
    time.sleep(KILL_AFTER_S)
    cluster.processes[victim].send_signal(how)
    try:
        return bench.end(running)
    finally:
        cluster.kill(victim)
        cluster.launch(victim)
        cluster.wait(victim)
        bench.wait_for_all(cluster)
        bench.try_purlin(cluster, "topic", "delete", topic)


def keep_trying(command, **more):
    """Until it ends well. A node that has just begun may refuse at first."""
    end = time.monotonic() + START_S_MAX
    while (done := subprocess.run(command, capture_output=True, check=False, timeout=HUNG_S, **more)).returncode:
        if time.monotonic() > end:
            raise RuntimeError(f"{' '.join(command)}: {done.stderr.decode()}")
        time.sleep(RETRY_S)


def first_ack(bench, cluster, topic, begun, partition=0):
    """Seconds from `begun` until a record is acknowledged."""
    keep_trying([bench.binary, "produce", topic, "-p", str(partition), "-b", cluster.address], input=b"x\n")
    return time.monotonic() - begun


def restart(bench, cluster, topic, how="SIGKILL"):
    """Ends the one node so; seconds from its next start until the topic acknowledges a record."""
    cluster.kill(1, getattr(signal, how))
    begun = time.monotonic()
    cluster.launch(1)
    cluster.wait(1)
    return first_ack(bench, cluster, topic, begun)


def restart_with_log(bench, cluster, how):
    """The same in the midst of writing, since a node at rest may have nothing to recover. The log stays, and grows."""
    bench.fill(cluster, "log")
    return {"restart_s": restart(bench, cluster, "log", how)}


def footprint(bench, cluster, outcome):
    """What a node takes: started, idle, and with many partitions.

    Goes into `outcome` bit by bit, so that a failure costs only what would have come after it.
    """
    cluster.prepare()
    begun = time.monotonic()
    cluster.launch(1)
    cluster.wait(1)
    # One that timed out may have made it all the same.
    keep_trying([bench.binary, "topic", "create", "first", "-p", "1", "--if-not-exists", "-b", cluster.address])
    outcome["first_ack_s"] = first_ack(bench, cluster, "first", begun)
    time.sleep(5)
    outcome["idle_mb"] = cluster.resident_mb()
    meter = method.Meter(cluster.pids)
    time.sleep(5)
    outcome["idle_cpu_percent"] = meter.read().cpu_s / 5 * 100

    begun = time.monotonic()
    bench.purlin(cluster, "topic", "create", "many-0", "-p", "1000")
    # Some answer when the metadata has them, and some when they are there.
    outcome["create_1000_s"] = first_ack(bench, cluster, "many-0", begun, 999)
    time.sleep(3)
    outcome["partitions_1000_mb"] = cluster.resident_mb()
    for number in range(1, 10):
        bench.purlin(cluster, "topic", "create", f"many-{number}", "-p", "1000")
    outcome["create_10000_s"] = first_ack(bench, cluster, "many-9", begun, 999) - 3
    time.sleep(3)
    outcome["partitions_10000_mb"] = cluster.resident_mb()


def tool(name, words):
    """What one of Kafka's own tools prints."""
    command = ["java", "-Xmx512M", "-cp", kafka.jars(), f"org.apache.kafka.tools.{name}", *words.split()]
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=HUNG_S).stdout


def read_by_tool(cluster, topic, records):
    """`kafka-consumer-perf-test`, from the beginning of a topic."""
    meter = method.Meter(cluster.pids)
    said = tool("ConsumerPerformance",
                f"--topic {topic} --num-records {records} --bootstrap-server {cluster.address} --timeout 60000")
    usage = meter.read()
    found = dict(zip(*(line.split(", ") for line in said.strip().splitlines()[-2:])))
    return {
        "read_mb_per_second": float(found["fetch.MB.sec"]) * MB_PER_MIB,
        "broker_cpu_seconds_per_gb_read": usage.cpu_s / (float(found["data.consumed.in.MB"]) * MB_PER_MIB / 1e3),
        **usage.conditions,
    }


def by_tools(bench, cluster, partitions, value_bytes, batch_bytes, records):
    """`kafka-producer-perf-test`, and then the consumer."""
    bench.purlin(cluster, "topic", "create", "tools", "-p", str(partitions), "-r", str(cluster.count))
    meter = method.Meter(cluster.pids)
    said = tool("ProducerPerformance",
                f"--topic tools --throughput -1 --num-records {records} --record-size {value_bytes} --producer-props"
                f" acks=all linger.ms=5 batch.size={batch_bytes} bootstrap.servers={cluster.address}")
    outcome = {
        "write_mb_per_second": float(re.findall(r"\(([\d.]+) MB/sec\)", said)[-1]) * MB_PER_MIB,
        "broker_cpu_seconds_per_gb_written": meter.read().cpu_s / (records * value_bytes / 1e9),
        **read_by_tool(cluster, "tools", records),
        **meter.read().conditions,
    }
    bench.purlin(cluster, "topic", "delete", "tools")
    return outcome


def catch_up_by_tool(bench, cluster):
    """The consumer on a backlog; not to its very end, since files hold more than values. It stays for W10."""
    # A warm-up repeats this, and must not make the log grow.
    if cluster.stored_bytes() < bench.backlog or bench.try_purlin(cluster, "topic", "describe", "log").returncode:
        bench.fill(cluster, "log")
    # Else one that does not sync is read while it still writes back.
    os.sync()
    return read_by_tool(cluster, "log", bench.backlog * 9 // 10 // 1024)


#: Kafka's own tools, as a second opinion: the row, its nodes, and how it is measured.
TOOLS = (
    ("Kafka's tools W1", 1, lambda bench, cluster: by_tools(bench, cluster, 1, 1024, 1_000_000, 2_000_000)),
    ("Kafka's tools W2", 3, lambda bench, cluster: by_tools(bench, cluster, 6, 100, 16_384, 5_000_000)),
    ("Kafka's tools W6", 1, catch_up_by_tool),
)
