"""A node's memory while topics, groups, producers and connections come, go and expire; about seven minutes, mostly idle.

By default, each round creates 47 topics. 1,400 producers then write, and 350 groups join, read, commit and leave. A tenth
of the producers also register a transactional id. The topics are deleted, and all else expires within seconds. Fails unless
the anonymous memory after the last round is within 10 % of that after the second.
"""

import contextlib
import struct

from .. import machine, options
from ..brokers.base import Setup
from ..brokers.purlin import Purlin
from ..meter import memory_mb
from ..raw import Connection, Response, array, record_batch, string
from ..report import progress
from ..session import Session

PARTITIONS, CONNECTED = 3, 200
PRODUCERS_PER_TOPIC, PRODUCERS_PER_GROUP = 30, 4
GROWTH_MAX = 0.1
SETTINGS = {
    "group.initial.rebalance.delay.ms": 0,
    "log.retention.check.interval.ms": 2000,
    "offsets.retention.check.interval.ms": 2000,
    "producer.id.expiration.ms": 2000,
    "transactional.id.expiration.ms": 2000,
    "transaction.remove.expired.transaction.cleanup.interval.ms": 2000,
}
NULL = struct.pack(">h", -1)


def accepted(client: Connection, key: int, version: int, body: bytes, layout: str = "h") -> Response:
    """Retries while partitions and coordinators start. Returns the rest of a response that starts with `layout`, whose
    last field is the error code."""

    def attempt() -> Response | None:
        response = client.call(key, version, body)
        return None if response.take(layout)[-1] else response

    return machine.until(f"request {key} to succeed", attempt)


def run_producer(client: Connection, topic: str, transactional_id: str) -> None:
    if transactional_id:
        accepted(client, 10, 1, string(transactional_id) + b"\1", "ih")
        accepted(client, 22, 0, string(transactional_id) + struct.pack(">i", 10_000), "ih")
    client.batch = record_batch(producer=accepted(client, 22, 0, NULL + bytes(4), "ih").take("q")[0])
    partitions = {("lasting", 0), *((topic, index) for index in range(PARTITIONS))}
    machine.until("a write", lambda: client.produce(partitions) == partitions)


def run_group(client: Connection, topic: str, name: str) -> None:
    def rows(layout: str, *values: int) -> bytes:
        return array([string(topic) + array(struct.pack(layout, index, *values) for index in range(PARTITIONS))])

    group = string(name)
    accepted(client, 10, 0, group)
    subscription = bytes(2) + array([string(topic)]) + bytes(4)
    protocols = array([string("range") + struct.pack(">i", len(subscription)) + subscription])
    joined = accepted(client, 11, 0, group + struct.pack(">i", 30_000) + string("") + string("consumer") + protocols)
    generation, _, member = struct.pack(">i", *joined.take("i")), joined.string(), string(joined.string())
    accepted(client, 14, 0, group + generation + member + array([member + bytes(4)]))
    first_row = f"i{len(string(topic))}siih"
    accepted(client, 1, 4, struct.pack(">iiiib", -1, 0, 0, 1 << 20, 0) + rows(">iqi", 0, 1 << 20), "i" + first_row)
    accepted(client, 8, 2, group + generation + member + struct.pack(">q", -1) + rows(">iqh", 1, 0), first_row)
    accepted(client, 13, 0, group + member)


def run_round(port: int, number: int, producers: int) -> None:
    topics = [f"topic-{number}-{index}" for index in range(producers // PRODUCERS_PER_TOPIC + 1)]
    with Connection(port) as admin:
        admin.create(topics, PARTITIONS, 1)
        for first in range(0, producers, CONNECTED):
            with contextlib.ExitStack() as connected:
                for job in range(first, min(first + CONNECTED, producers)):
                    client = connected.enter_context(Connection(port))
                    topic = topics[job % len(topics)]
                    name = f"job-{number}-{job}"
                    run_producer(client, topic, "" if job % 10 else name)
                    if job < producers // PRODUCERS_PER_GROUP:
                        run_group(client, topic, name)
        admin.call(20, 1, array(map(string, topics)) + struct.pack(">i", 60_000))
        machine.until("the expiry of the groups", lambda: not accepted(admin, 16, 0, b"").items())


def run(session: Session) -> None:
    given = session.given
    cluster = session.start(Purlin, Setup(settings=SETTINGS))
    cluster.create("lasting", 1)
    rested = {}
    for number in range(1, given.rounds + 1):
        run_round(cluster.ports[0], number, given.producers)
        progress(f"round {number}: {memory_mb(cluster.pids):.1f} MB")
        if number in (2, given.rounds):
            session.rest(given.rest)
            rested[f"after round {number}, MB"] = memory_mb(cluster.pids)
    session.report.figures("Anonymous memory after a rest", {"Purlin": rested})
    growth = list(rested.values())[-1] / list(rested.values())[0] - 1
    session.require(growth <= GROWTH_MAX, f"the memory grew by {growth:.1%} after the second round")


COMMAND = options.Command(
    {"churn": run},
    [options.whole("--rounds", 10, "rounds", least=2), options.whole("--producers", 1400, "the producers of each round"),
     options.seconds("--rest", 75, "the idle time after the second and the last round")],
    smoke=["--rounds 2 --producers 8"],
)
