"""Share groups: rate, delivery time, memory, a million waiting jobs, and failover; about twenty minutes.

  comparison   franz-go members accept 100-byte records from six partitions of one node, beside Apache Kafka. The rate
               and the CPU come from draining a backlog. Delivery runs from the send to the poll, at a steady rate.
  memory       The node's peak of anonymous memory, with a backlog and with ten times that.
  waiting      One partition with key order, in which every second job is delayed and has its own key.
  failover     The slowest fresh job when the leader of such a partition is killed, with the outage.
"""

import contextlib
import functools
import signal
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager

from .. import clients, machine, options
from ..brokers.base import Cluster, Setup
from ..brokers.kafka import Kafka
from ..brokers.purlin import Purlin
from ..meter import Meter, Peak, memory_mb
from ..report import Outcome
from ..session import Session

PARTITIONS = 6
#: This is longer than a node keeps freed pages.
TRIM_S = 33
#: A job whose response a kill took comes again when its lock ends, after 30 s. Its member then waits for this long.
LOCK_WAIT_S = 40
#: With these, a trial need not wait 5 s for its assignment.
QUICK = {"group.share.min.heartbeat.interval.ms": 200}
GROUP = ("share.auto.offset.reset=earliest", "share.heartbeat.interval.ms=400", "share.assignment.interval.ms=0")


def write(cluster: Cluster, topic: str, records: int, *flags: str) -> None:
    machine.output([machine.go_tool("queues"), f"-bootstrap={cluster.address}", f"-topic={topic}", f"-records={records}", *flags])


def consume(session: Session, cluster: Cluster, topic: str, flags: str, *meters: AbstractContextManager[object], group: str = "") -> dict[str, float]:
    """Runs the members of a group, by default a new one."""
    group = group or session.name("group")
    cluster.run("group", "alter", group, *(f"--config={config}" for config in GROUP))
    done = clients.go(session, "queues").run([f"-bootstrap={cluster.address}", f"-topic={topic}", f"-group={group}", *flags.split()], *meters)
    # A job that never arrives has no delivery time.
    if not done["accepted"] or ("delivery_max_ms" in done and done["accepted"] + done["redelivered"] < done["wanted"]):
        raise RuntimeError(f"{cluster.title} did not deliver every job: {done}")
    return done


def fresh_jobs(session: Session, seconds: float) -> str:
    return f"-rate={session.given.rate} -time={seconds}s"


def drain(session: Session, cluster: Cluster, members: int, records: int, seconds: float) -> Outcome:
    meter = Meter(cluster.pids)
    peak = Peak(cluster.pids[0])
    # On a busy machine, a smoke run's time could end before the first job.
    limit = "" if session.given.smoke else f"-time={seconds}s"
    done = consume(session, cluster, "backlog", f"-members={members} -records={records} {limit}", peak, meter)
    session.require(not done["failed_acks"], f"{cluster.title} did not confirm every accept")
    usage = meter.read()
    return {"accepted records/s": done["accepted"] / done["seconds"], "CPU per record, µs": usage.cpu_s * 1e6 / done["accepted"],
            "peak memory, MB": peak.mb, **usage.conditions}


def deliver(session: Session, cluster: Cluster, members: int) -> Outcome:
    cluster.create(topic := session.name("fresh"), PARTITIONS)
    meter = Meter(cluster.pids)
    done = consume(session, cluster, topic, f"-members={members} {fresh_jobs(session, session.given.time)}", meter)
    return {"delivery p99, ms": done["delivery_p99_ms"], **meter.read().conditions}


def comparison(session: Session) -> None:
    given = session.given
    session.need_disk(given.records * 300 + 1e9)
    # A topic's flush.messages would leave out the share state.
    syncing = {} if given.kafka_defaults else {"log.flush.interval.messages": 1}
    peer = functools.partial(Kafka, title="Kafka with fsync" if syncing else "Kafka", settings={"share.coordinator.state.topic.min.isr": 1, **syncing})
    clusters = session.start_rivals(Setup(settings=QUICK), peer)
    for cluster in clusters:
        cluster.create("backlog", PARTITIONS)
        write(cluster, "backlog", given.records)
    for members in sorted({1, given.members}):
        trials = {cluster.title: functools.partial(drain, session, cluster, members, given.records, given.time) for cluster in clusters}
        session.compare(f"A backlog, {members} member(s)", trials)
        trials = {cluster.title: functools.partial(deliver, session, cluster, members) for cluster in clusters}
        session.compare(f"{given.rate:,} records/s, {members} member(s)", trials)


def memory(session: Session) -> None:
    tenth = session.given.records // 10
    outcomes = {}
    for records in (tenth, session.given.records):
        with session.cluster(Purlin, Setup(settings=QUICK)) as cluster:
            cluster.create("backlog", PARTITIONS)
            write(cluster, "backlog", records)
            # After a restart, the memory of the writes does not count.
            cluster.kill(1, signal.SIGTERM)
            cluster.launch(1)
            cluster.wait(1)
            for taken in sorted({tenth, records}):
                outcomes[f"{taken:,} of {records:,}"] = drain(session, cluster, session.given.members, taken, 30)
    session.report.figures(f"{session.given.members} members drain a backlog", outcomes)


def delay_jobs(session: Session, cluster: Cluster, name: str, records: int, rest_s: float = 0) -> Outcome:
    """Creates a topic and a group of this name, where half of `records` wait. Returns the memory that they add."""
    cluster.create(name, 1)
    cluster.run("group", "alter", name, "-c", "purlin.share.delay.enable=true", "-c", "purlin.share.ordering=key")
    if not records:
        return {}
    write(cluster, name, records, "-every=2", "-delay=1h", "-spread=24h")
    # A plain group reads first, so that the buffers of any reading do not count.
    consume(session, cluster, name, f"-records={records}")
    session.rest(rest_s)
    before_mb = memory_mb(cluster.pids)
    consume(session, cluster, name, f"-records={records // 2}", group=name)
    added_mb = {"bytes per job at first": memory_mb(cluster.pids) - before_mb}
    session.rest(rest_s)
    added_mb["bytes per job later"] = memory_mb(cluster.pids) - before_mb
    return {title: mb * 1e6 / (records // 2) for title, mb in added_mb.items()}


def killed(session: Session, records: int, flags: str, with_state: bool = False) -> dict[str, float]:
    """Runs a member on three new nodes, and kills its leader. With `with_state`, that node also leads the group's state."""

    @contextlib.contextmanager
    def fault() -> Iterator[None]:
        time.sleep(session.given.time * 5 / 3)
        cluster.kill(3)
        yield

    # With one partition of state, a trial can choose the node that has it.
    with session.cluster(Purlin, Setup(3, {**QUICK, "share.coordinator.state.topic.num.partitions": 1})) as cluster:
        delay_jobs(session, cluster, "jobs", records)
        # This creates the stored state, also where no job waits.
        consume(session, cluster, "jobs", "-rate=50 -time=0.2s", group="jobs")
        for topic, nodes in (("jobs", "3,1,2"), ("__share_group_state", "3,2,1" if with_state else "2,1,3")):
            cluster.insist("partition", "reassign", topic, "--to", nodes)
            cluster.insist("partition", "elect", topic)
        # This waits for the new leaders, so that the time in which they load their state does not count.
        consume(session, cluster, "jobs", "-rate=50 -time=0.2s", group="jobs")
        return consume(session, cluster, "jobs", flags, fault(), group="jobs")


def waiting(session: Session) -> None:
    given = session.given
    span_s = given.time * 20 / 3
    due = f"-records={max(int(span_s * given.rate), 4)} -delay={span_s / 10:.3f}s -spread={span_s:.3f}s -time={span_s + LOCK_WAIT_S:.3f}s"
    topics = {"none": 0, "many": given.records}
    titles = {name: f"{records // 2:,} jobs wait" for name, records in topics.items()}

    def fresh(name: str) -> Outcome:
        return {"delivery p99, ms": consume(session, cluster, name, f"-members=2 {fresh_jobs(session, given.time)}", group=name)["delivery_p99_ms"]}

    def lateness(done: Outcome) -> Outcome:
        return {"least late, ms": done["delivery_min_ms"], "most late, ms": done["delivery_max_ms"],
                "most late in the last quarter, ms": done["last_quarter_max_ms"], "redelivered": done["redelivered"],
                "most late of those, ms": done["redelivery_max_ms"]}

    with session.cluster(Purlin, Setup(settings=QUICK)) as cluster:
        delay_jobs(session, cluster, "none", 0)
        session.report.figures("The memory of waiting jobs", {titles["many"]: delay_jobs(session, cluster, "many", given.records, TRIM_S)})
        session.compare("Fresh jobs", {titles[name]: functools.partial(fresh, name) for name in reversed(topics)}, warm=False)
        session.report.figures("Due jobs", {titles[name]: lateness(consume(session, cluster, name, due, group=name)) for name in topics})
    session.report.figures("Due jobs when their leader is killed", {titles[name]: lateness(killed(session, records, due)) for name, records in topics.items()})


def failover(session: Session) -> None:
    def trial(records: int, with_state: bool) -> Outcome:
        return {"slowest job, ms": killed(session, records, fresh_jobs(session, round(session.given.time * 8 / 3, 3)), with_state)["delivery_max_ms"]}

    records = session.given.records
    trials = {f"{count // 2:,} jobs wait, and the node led {'them and their state' if with_state else 'them'}": functools.partial(trial, count, with_state)
              for count, with_state in ((0, True), (records, False), (records, True))}
    session.compare("Fresh jobs when their leader is killed", trials, [], warm=False)


COMMAND = options.Command(
    {"comparison": comparison, "memory": memory, "waiting": waiting, "failover": failover},
    [
        options.BASELINE, *options.PEERS, options.repeat(3), options.time(3),
        options.switch("--kafka-defaults", "let Kafka acknowledge records and accepts without a sync"),
        options.whole("--records", 2_000_000, "the backlog", least=20),
        options.whole("--members", 32, "the members of the larger group"),
        options.whole("--rate", 1000, "records a second while deliveries are timed"),
    ],
    smoke=["--only comparison,memory --no-peer --repeat 1 --time 0.1 --records 20 --members 1 --rate 100"],
    not_smoked="waiting and failover start five clusters, and may wait 30 s for a lock after each kill",
)
