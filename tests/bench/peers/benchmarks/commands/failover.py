"""How long three nodes take no writes after `kill -9`; about five minutes.

  new       The time until all six partitions accept a write from a new producer. Each trial has new nodes.
  running   The longest gap between the acks of any partition, for a producer that writes 1,000 records/s throughout.
            The killed leader has a third of the partitions, and the killed controller none.
"""

import functools
import signal
import time

from purlin_cluster import Process

from .. import machine, options, raw
from ..brokers.base import Setup
from ..brokers.purlin import Purlin
from ..report import Outcome
from ..session import Kind, Session

NODES = (1, 2, 3)
KEYED = "".join(f"{key}:x\n" for key in range(60))


def crash(cluster: Purlin, victims: tuple[int, ...]) -> None:
    """Freezes the nodes first, so that none acts on another's death."""
    for node in victims:
        cluster.processes[node].send_signal(signal.SIGSTOP)
    for node in victims:
        cluster.kill(node)


def revive(cluster: Purlin, nodes: tuple[int, ...]) -> None:
    down = [node for node in nodes if node not in cluster.processes]
    for node in down:
        cluster.launch(node)
    for node in down:
        cluster.wait(node)


def bystander(cluster: Purlin) -> int:
    return max(set(NODES) - {cluster.controller()})


def new_producer(session: Session, kind: Kind[Purlin]) -> Outcome:
    def outage_s(victims: tuple[int, ...], returning: tuple[int, ...] = ()) -> float:
        began = time.monotonic()
        crash(cluster, victims)
        revive(cluster, returning)
        cluster.insist("produce", "t", "-q", "-K:", input=KEYED)
        return time.monotonic() - began

    def heal() -> None:
        revive(cluster, NODES)
        cluster.insist("cluster", "health")
        cluster.insist("produce", "t", "-q", "-K:", input=KEYED)
        session.rest(1.5)

    with session.cluster(kind, Setup(len(NODES))) as cluster:
        cluster.create("t", 6)
        heal()
        outcome = {"a leader, s": outage_s((bystander(cluster),))}
        heal()
        outcome["the controller, s"] = outage_s((cluster.controller(),))
        heal()
        return outcome | {"all crash and two start, s": outage_s(NODES, NODES[:2])}


def running_producer(session: Session, cluster: Purlin) -> Outcome:
    seconds = session.given.seconds

    def gap_s(victim: int, leaders: list[int]) -> float:
        def writes() -> float:
            return sum(cluster.metric('purlin_request_duration_seconds_count{api="Produce"', node) for node in leaders)

        def kill(bench: Process) -> None:
            machine.until("the first write", lambda: bench.poll() is not None or writes() > writes_before, 0.2)
            time.sleep(seconds / 3)
            cluster.kill(victim)

        topic = session.name("gap")
        with raw.Connection(cluster.ports[0]) as connection:
            connection.create_placed(topic, [[leader, *(node for node in NODES if node != leader)] for leader in leaders] * (12 // len(leaders)))
        cluster.insist("cluster", "health")
        writes_before = writes()
        outcome = session.bench(cluster, f"{topic} --linger 0 --rate 1000 --warm-up 1 --time {seconds}", kill)
        revive(cluster, NODES)
        cluster.insist("cluster", "health")
        # Without any ack, the gap is the whole trial.
        return float(outcome["silence_ms_max"] or 1000 * seconds) / 1000

    outcome = {"a leader, s": gap_s(bystander(cluster), list(NODES))}
    controller = cluster.controller()
    return outcome | {"the controller, s": gap_s(controller, [node for node in NODES if node != controller])}


def new(session: Session) -> None:
    trials = {title: functools.partial(new_producer, session, kind) for title, kind in session.builds.items()}
    session.compare("Until a new producer's write succeeds", trials, warm=False)


def running(session: Session) -> None:
    trials = {title: functools.partial(running_producer, session, session.start(kind, Setup(len(NODES)))) for title, kind in session.builds.items()}
    session.compare("The longest gap of a running producer", trials, warm=False)


COMMAND = options.Command(
    {"new": new, "running": running},
    [options.BASELINE, options.repeat(5), options.whole("--seconds", 12, "the time for which a running producer writes")],
    smoke=["--only new --repeat 1", "--only running --repeat 1 --seconds 1"],
)
