"""A migration from three Apache Kafka brokers that restart in turn; about three minutes.

A producer writes numbers throughout, and a group reads some after each restart. Two brokers stop cleanly, and one is
killed. After the promotion, both clusters must have each number once at the same offset, and the group must read
exactly the rest from Purlin.
"""

import concurrent.futures
import functools
import signal
import threading

from .. import machine, options, raw
from ..brokers.base import Cluster, Setup
from ..brokers.kafka import Kafka
from ..brokers.purlin import Purlin
from ..report import progress
from ..session import Kind, Session

TOPIC = "numbers"
READ = ("consume", TOPIC, "--from-beginning", "-q")
SMALL_KAFKA = functools.partial(Kafka, jvm=["-Xmx400m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"], settings={
    "offsets.topic.num.partitions": 3,
    # On a busy machine, the default timeouts keep Kafka's quorum from settling.
    "controller.quorum.fetch.timeout.ms": 10_000,
    "controller.quorum.election.timeout.ms": 5_000,
    "controller.quorum.request.timeout.ms": 10_000,
    "initial.broker.registration.timeout.ms": 300_000,
})


def produce(source: Cluster, stop: threading.Event) -> int:
    """Returns how many numbers were acknowledged."""
    count = 0
    with source.feed(TOPIC, "-K:") as producer:
        while not stop.wait(0.05):
            producer.writelines(b"%d:%d\n" % (number, number) for number in range(count, count + 20))
            producer.flush()
            count += 20
    return count


def wait_in_sync(source: Cluster) -> None:
    with raw.Connection(source.ports[0]) as connection:
        machine.until("full ISRs", lambda: {len(placed.isr) for placed in connection.describe([TOPIC]).values()} == {3}, 0.5)


def restart_in_turn(source: Cluster) -> list[str]:
    """Returns what the group has read."""
    handled = []
    for node, how in enumerate((signal.SIGTERM, signal.SIGKILL, signal.SIGTERM), 1):
        source.kill(node, how)
        source.launch(node)
        source.wait(node)
        source.wait_for_all()
        wait_in_sync(source)
        handled += source.run(*READ, "-g", "readers", "-n", "500").split()
        progress(f"broker {node} is back after {how.name}")
    return handled


def run(session: Session) -> None:
    kind: Kind[Cluster] = Purlin if session.given.no_peer else SMALL_KAFKA
    source = session.start(kind, Setup(3))
    target = session.start(Purlin, Setup(3))
    source.create(TOPIC, 6, "min.insync.replicas=2")
    wait_in_sync(source)
    target.run("mirror", "create", "m", "--from", source.address)
    stop = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        producer = pool.submit(produce, source, stop)
        try:
            handled = restart_in_turn(source)
        finally:
            stop.set()
        count = producer.result(machine.HUNG_S)
    progress(target.run("mirror", "verify", "m"))
    target.run("mirror", "promote", "m", "--yes")
    theirs, own = (sorted(cluster.run(*READ, "-e", "-f", r"%p %o %T %s\n").splitlines()) for cluster in (source, target))
    if own != theirs:
        raise RuntimeError("the clusters differ")
    handled += target.run(*READ, "-g", "readers", "-e").split()
    if sorted(map(int, handled)) != list(range(count)):
        raise RuntimeError(f"the group read {len(handled)} of {count} records, of which {len(set(handled))} were distinct")
    session.report.figures("A migration", {source.title: {"records written": count, "read once": len(handled)}})


COMMAND = options.Command({"migration": run}, [options.NO_PEER], smoke=[], not_smoked="it restarts brokers among six nodes, and the cluster tests cover that for Purlin")
