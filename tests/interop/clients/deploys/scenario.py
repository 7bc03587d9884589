"""Takes all applications through the same deploys and the same rolling restart, and records what they saw."""

import signal
import subprocess
import sys
import time

from applications import GROUPS, PARTITIONS, PRODUCERS, Event, Hosts
from benchmarks import machine
from benchmarks.brokers.base import free_ports
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

NODES = 3
#: Between clients and brokers. Without it, a request would hardly ever be in flight while a group changes.
ROUND_TRIP_MS = 60
#: A join takes up to two heartbeats of 5 s, and a leave one. The load is measured in the seconds that follow.
JOIN_S, LEAVE_S, LOAD_S, RESTART_S = 11, 5, 4, 5
WAIT_S = 120
STOP_S = 45
#: Longer than a session timeout, after which a group that lost a member unnoticed goes on.
DRAIN_S = 60


def now_ms():
    return int(time.time() * 1000)


def wait_for(condition, limit_s):
    """Returns whether it became true."""
    end = time.monotonic() + limit_s
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(0.2)
    return True


class Scenario:
    def __init__(self, cluster, programs):
        self.cluster, self.programs = cluster, programs
        cluster.relay_ports = free_ports(NODES)
        self.relays = {}
        self.instances = set()
        self.steps = []

    def run(self):
        """Returns the record that verdict.py reads."""
        self.cluster.start()
        for node in range(1, NODES + 1):
            self.open_relay(node)
        self.admin = AdminClient({"bootstrap.servers": self.cluster.address, "log_level": 0})
        writers = [it for it in PRODUCERS + GROUPS if it.output]
        self.require(self.is_whole, "the nodes did not join")
        topics = [NewTopic(it.output, PARTITIONS if it in PRODUCERS else 1, NODES) for it in writers]
        for created in self.admin.create_topics(topics).values():
            created.result()
        self.hosts = Hosts(self.programs, self.cluster)

        self.step("deploy", "a and b start", JOIN_S - 5, self.begin)
        self.step("deploy", "c joins", JOIN_S, lambda: self.start("c"))
        self.step("deploy", "c leaves", LEAVE_S, lambda: self.stop(GROUPS, "c"))
        self.step("deploy", "d joins", JOIN_S, lambda: self.start("d"))
        for instance in "ab":
            self.step("deploy", f"{instance} restarts", JOIN_S, lambda: (self.stop(GROUPS, instance), self.start(instance)))
        self.step("deploy", "d leaves", LEAVE_S, lambda: self.stop(GROUPS, "d"))
        for node in range(1, NODES + 1):
            self.step("restart", f"node {node} restarts", RESTART_S, lambda: self.restart(node))
        self.step("restart", "all nodes run", RESTART_S, lambda: None)

        self.stop(PRODUCERS, "a")
        self.catch_up()
        events = list(self.hosts.events)
        return {"steps": self.steps, "events": events, "outputs": self.read(writers)}

    def step(self, phase, name, settle_s, action):
        print(f"{self.cluster.title}: {name}", file=sys.stderr)
        start_ms = now_ms()
        action()
        time.sleep(settle_s)
        if phase == "deploy":
            # A classic Streams instance leaves unnoticed, which stalls its group for a session. If the next step began
            # meanwhile, the client's random assignment would decide how many sessions a partition waits.
            self.catch_up()
            time.sleep(LOAD_S)
        self.steps.append(
            {"phase": phase, "name": name, "start_ms": start_ms, "end_ms": now_ms(), "instances": sorted(self.instances)}
        )

    def require(self, condition, failure):
        if not wait_for(condition, WAIT_S):
            raise RuntimeError(f"{self.cluster.title}: {failure} within {WAIT_S} s")

    def reporters(self, what, since=0):
        return {event.application for event in self.hosts.events[since:] if event.what == what}

    def begin(self):
        for producer in PRODUCERS:
            self.hosts.tell("start", producer, "a")
        self.start("a")
        self.start("b")
        self.require(lambda: len(self.reporters("handled")) == len(PRODUCERS + GROUPS), "some applications did not start")

    def start(self, instance):
        self.instances.add(instance)
        for application in GROUPS:
            self.hosts.tell("start", application, instance)

    def stop(self, applications, instance):
        self.instances.discard(instance)
        since = len(self.hosts.events)
        for application in applications:
            self.hosts.tell("stop", application, instance)
        names = {it.name for it in applications}
        wait_for(lambda: names <= self.reporters("stopped", since), STOP_S)
        for name in names - self.reporters("stopped", since):
            self.hosts.events.append(Event(now_ms(), name, instance, "failed", f"HUNG it did not stop within {STOP_S} s"))

    def open_relay(self, node):
        ports = f"{self.cluster.ports[node - 1]}:{self.cluster.relay_ports[node - 1]}"
        relay = subprocess.Popen([machine.go_tool("relay"), f"{ROUND_TRIP_MS}ms", ports], stdout=subprocess.PIPE)
        self.cluster.helpers.append(relay)
        self.relays[node] = relay
        with relay.stdout:
            if not relay.stdout.readline():
                raise RuntimeError("the relay does not start")

    def restart(self, node):
        self.cluster.kill(node, signal.SIGTERM)
        # The last responses are still delivered. Then connections are refused, as by a stopped node.
        time.sleep(ROUND_TRIP_MS / 1000)
        self.relays[node].kill()
        self.cluster.launch(node)
        self.cluster.wait(node)
        self.open_relay(node)
        self.require(self.is_whole, f"node {node} did not catch up")

    def is_whole(self):
        try:
            known = self.admin.list_topics(timeout=5)
        except KafkaException:
            return False
        partitions = [it for topic in known.topics.values() for it in topic.partitions.values()]
        return len(known.brokers) == NODES and all(len(it.isrs) == len(it.replicas) for it in partitions)

    def handled(self):
        values = {it.name: set() for it in PRODUCERS + GROUPS}
        for event in list(self.hosts.events):
            if event.what == "handled":
                values[event.application].add(event.detail)
        return values

    def catch_up(self):
        """Waits until the groups have handled what is acknowledged now."""
        due = self.handled()

        def has_caught_up():
            handled = self.handled()
            return all(due[it.producer.name] <= handled[it.name] for it in GROUPS)

        wait_for(has_caught_up, DRAIN_S)

    def read(self, writers):
        """What each application has written and committed. Its own reports omit retries, and doubtful commits."""
        reader = Consumer({"bootstrap.servers": self.cluster.address, "group.id": "-", "enable.partition.eof": True,
                           "enable.auto.commit": False})
        values = {it.output: [] for it in writers}
        unread = {(name, partition) for name in values for partition in reader.list_topics(name, WAIT_S).topics[name].partitions}
        reader.assign([TopicPartition(*it, 0) for it in unread])
        while unread and (record := reader.poll(WAIT_S)) is not None:
            if record.error():
                unread.discard((record.topic(), record.partition()))
            else:
                values[record.topic()].append(record.value().decode())
        reader.close()
        return values
