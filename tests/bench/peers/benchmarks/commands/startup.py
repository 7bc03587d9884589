"""The time from nothing to a record consumed in a group: `purlin dev -n 1 --` beside one Apache Kafka node.

Both get the same client, `purlin produce` and `consume`. Kafka's time includes formatting its directory, and it has
the settings of a test container. Purlin's includes its clean-up. Then many Purlin runs start at once.
"""

import contextlib
import os
import time

from purlin_cluster import Process

from .. import machine, options
from ..brokers import kafka
from ..brokers.base import Setup
from ..report import Outcome
from ..session import Session

CLIENT = 'echo hello | "$0" produce orders -q && test "$("$0" consume orders -g g --from-beginning -n 1 -q)" = hello'
CONTAINER = Setup(settings={"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0})


def purlin(session: Session, count: int) -> Outcome:
    folder = session.scratch / session.name("dev")
    folder.mkdir()
    command = [session.binary, "dev", "-n", "1", "--topic", "orders:3", "--", "sh", "-c", CLIENT, session.binary]
    environment = {"PATH": os.environ["PATH"], "HOME": str(session.scratch), "TMPDIR": str(folder)}
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        for run in [stack.enter_context(Process(command, f"{folder}-{at}.log", env=environment)) for at in range(count)]:
            machine.finish(run)
    if left := os.listdir(folder):
        raise RuntimeError(f"`purlin dev` left {left} behind")
    return {"seconds": time.monotonic() - began}


def peer(session: Session) -> Outcome:
    began = time.monotonic()
    with session.cluster(kafka.Kafka, CONTAINER) as cluster:
        cluster.create("orders", 3)
        machine.output(["sh", "-c", CLIENT, session.binary], env=cluster.environment | {"PURLIN_BOOTSTRAP": cluster.address})
        return {"seconds": time.monotonic() - began}


def run(session: Session) -> None:
    trials = {"Purlin": lambda: purlin(session, 1)}
    if not session.given.no_peer:
        kafka.jars()
        trials["Kafka"] = lambda: peer(session)
    session.compare("From nothing to a consumed record", trials, warm=False)
    session.report.figures(f"{session.given.at_once} runs at once", {"Purlin": purlin(session, session.given.at_once)})


COMMAND = options.Command(
    {"startup": run},
    [options.NO_PEER, options.repeat(3), options.whole("--at-once", 20, "the Purlin runs that start together")],
    smoke=["--no-peer --repeat 1 --at-once 2"],
)
