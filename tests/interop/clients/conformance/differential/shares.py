"""Share groups (KIP-932): their offsets, their members, and the delivery of records.

Kafka initialises a group's partitions in the background after a heartbeat. Setting the offsets
first does that at once, so the outcome does not depend on timing."""

import dataclasses
import itertools
from collections.abc import Callable
from typing import Any

from pair import Clients, succeeded, until, values
from sequences import GROUP, Sequence
from wire import Message

JOIN, LEAVE = 0, -1
OPEN, CLOSE = 0, -1
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)


def offsets(one: Message) -> range:
    return range(one["FirstOffset"], one["LastOffset"] + 1)


class Shares(Sequence):
    def seek(self, group: str, place: tuple[str, bytes, int], offset: int) -> Message:
        # In Kafka, a reset of only unknown partitions still creates the group.
        rows = [{"PartitionIndex": index, "StartOffset": offset} for index in sorted({0, place[2]})]
        topics = [{"TopicName": place[0], "Partitions": rows}]
        return self.call("AlterShareGroupOffsets", {"GroupId": group, "Topics": topics})

    def start(self) -> None:
        """Creates a topic with one partition, and the group at offset 0."""
        self.create(self.name, 1, {})
        self.available: set[int] = set()
        self.topic = self.topic_ids[self.name]
        rows = [{"PartitionIndex": 0, "StartOffset": 0}]
        request = {"GroupId": self.name, "Topics": [{"TopicName": self.name, "Partitions": rows}]}
        for client in self.pair.clients:
            until("the group's first offsets", lambda: succeeded(client.call("AlterShareGroupOffsets", 0, request)))

    def produce(self) -> None:
        rows = [(self.now, b"key", b"value")] * self.pick(1, 2, 3, 5)
        [first] = values(self.send({"Rows": rows}, (self.name, self.topic, 0)), "BaseOffset")
        self.available.update(range(first, first + len(rows)))

    def describe_offsets(self) -> None:
        # Kafka can take 30 s to describe a partition that does not exist.
        topic = self.place()[0]
        topics = self.pick(None, [{"TopicName": topic, "Partitions": [0]}])
        group = self.mostly(self.name, self.name + "-missing", "")
        # With topics, an empty group id is an internal error in Kafka.
        self.call("DescribeShareGroupOffsets", {"Groups": [{"GroupId": group, "Topics": topics if group else None}]})

    def describe(self) -> None:
        request = {"GroupIds": [self.mostly(self.name, self.name + "-missing", "")]}
        self.call("ShareGroupDescribe", request | {"IncludeAuthorizedOperations": self.pick(False, True)})


class ShareOffsets(Shares):
    """Administration of a group without members."""

    def steps(self) -> list[Callable[[], Any]]:
        self.start()
        self.produce()
        return [self.alter, self.alter, self.describe_offsets, self.describe_offsets, self.produce, self.delete]

    def alter(self) -> None:
        self.seek(self.mostly(self.name, self.name, ""), self.place(), self.pick(0, 1))

    def delete(self) -> None:
        group = self.mostly(self.name, self.name + "-missing", "")
        if self.pick(False, False, True):
            self.call("DeleteGroups", {"GroupsNames": [group]})
        else:
            topics = self.mostly([{"TopicName": self.place()[0]}], [])
            self.call("DeleteShareGroupOffsets", {"GroupId": group, "Topics": topics})


class ShareMembers(Shares):
    """One partition, which every assignor gives to every subscriber."""

    def steps(self) -> list[Callable[[], Any]]:
        self.start()
        self.epochs: dict[str, int] = {}
        self.connections = {member: self.pair.connect(member) for member in ("first", "second", "third")}
        self.heartbeat("first", JOIN, [self.name])
        return [self.join, self.stay, self.stay, self.stay, self.leave, self.describe, self.manage, self.intrude]

    def close(self) -> None:
        for clients in getattr(self, "connections", {}).values():
            for client in clients:
                client.close()

    def member(self) -> str:
        return self.mostly(self.pick(*self.connections), "", "x" * 37)

    def subscription(self) -> list[str]:
        return self.mostly(self.pick([self.name], [self.name, self.name + "-missing"]), [self.name + "-missing"], [])

    def heartbeat(self, member: str, epoch: int, topics: list[str] | None) -> None:
        request = {"GroupId": self.name, "MemberId": member, "MemberEpoch": epoch, "SubscribedTopicNames": topics}
        request["RackId"] = self.pick(None, "rack")
        response = self.call("ShareGroupHeartbeat", request, on=self.connections.get(member))
        if succeeded(response):
            self.epochs[member] = response["MemberEpoch"]

    def join(self) -> None:
        self.heartbeat(self.member(), JOIN, self.mostly(self.subscription(), None))

    def stay(self) -> None:
        member = self.member()
        epoch = self.mostly(max(self.epochs.get(member, 0), 1), 1000, -2)
        self.heartbeat(member, epoch, self.pick(None, None, self.subscription()))

    def leave(self) -> None:
        self.heartbeat(self.member(), LEAVE, None)

    def manage(self) -> None:
        """Changes that a group with members refuses."""
        self.call("ListGroups", {"TypesFilter": ["share"], "StatesFilter": self.pick([], ["Stable"])}, 5)
        if max(self.epochs.values()) > 0:
            self.seek(self.name, (self.name, self.topic, 0), 0)
            self.call("DeleteShareGroupOffsets", {"GroupId": self.name, "Topics": [{"TopicName": self.name}]})
            self.call("DeleteGroups", {"GroupsNames": [self.name]})

    def intrude(self) -> None:
        """The APIs of other kinds of groups."""
        group, member = {"GroupId": self.name}, {"GroupId": self.name, "MemberId": "first"}
        join = {"SessionTimeoutMs": 30_000, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]}
        modern = {"RebalanceTimeoutMs": 1000, "SubscribedTopicNames": [self.name], "TopicPartitions": []}
        commits = [{"Name": self.name, "TopicId": self.topic, "Partitions": [{"PartitionIndex": 0}]}]
        api, request, *versions = self.pick(
            ("JoinGroup", group | join, 2),
            ("SyncGroup", member, 0, 4),
            ("Heartbeat", member),
            ("LeaveGroup", member | {"Members": [{"MemberId": member["MemberId"]}]}),
            ("ConsumerGroupHeartbeat", member | modern),
            ("ConsumerGroupDescribe", {"GroupIds": [self.name]}),
            ("DescribeGroups", {"Groups": [self.name]}),
            ("OffsetCommit", group | {"Topics": commits}),
            ("OffsetFetch", {"Groups": [group | {"Topics": None}]}, 8),
            ("OffsetDelete", group | {"Topics": [{"Name": self.name, "Partitions": [{"PartitionIndex": 0}]}]}),
        )
        self.call(api, request, *versions)


@dataclasses.dataclass
class Worker:
    id: str
    clients: Clients
    epoch: int = OPEN
    #: The offsets that it has acquired and not acknowledged.
    held: set[int] = dataclasses.field(default_factory=set)


class ShareDelivery(Shares):
    """Two members work off one partition. Leaders do not check membership, so neither joins."""

    def steps(self) -> list[Callable[[], Any]]:
        self.start()
        # Kafka shrinks the deliveries of a record from half of its limit on.
        self.limit = self.pick(2, 10)
        self.deliveries: dict[int, int] = {}
        configs = [{"Name": "share.delivery.count.limit", "Value": str(self.limit)}]
        resource = {"ResourceType": GROUP, "ResourceName": self.name, "Configs": configs}
        self.call("IncrementalAlterConfigs", {"Resources": [resource]})
        self.pair.settle_metadata()
        self.workers = [Worker(name, self.pair.connect(name)) for name in ("first", "second")]
        # Once a record has arrived, the leader has loaded the partition's state.
        self.produce()
        self.take()
        work = [self.produce, self.produce, self.take, self.take, self.take, self.acknowledge, self.acknowledge]
        return [*work, self.describe_offsets, self.err]

    def close(self) -> None:
        for worker in getattr(self, "workers", []):
            for client in worker.clients:
                client.close()

    def exchange(self, worker: Worker, api: str, epoch: int, batches: list[Message], fields: Message) -> None:
        partitions = [{"PartitionIndex": 0, "AcknowledgementBatches": batches}]
        request = {"GroupId": self.name, "MemberId": worker.id, "ShareSessionEpoch": epoch}
        request |= {"Topics": [{"TopicId": self.topic, "Partitions": partitions}]} | fields
        is_new = fields.get("ShareAcquireMode") or fields.get("IsRenewAck")
        response = self.call(api, request, 2 if is_new else 1, on=worker.clients)
        if response["ErrorCode"] == 0:
            worker.epoch = epoch + 1
        for one in batches if succeeded(response) else []:
            for offset, kind in zip(offsets(one), itertools.cycle(one["AcknowledgeTypes"])):
                if kind != RENEW:
                    worker.held.discard(offset)
                if kind == RELEASE and self.deliveries[offset] < self.limit:
                    self.available.add(offset)
        for one in itertools.chain(*values(response, "AcquiredRecords")):
            worker.held.update(offsets(one))
            self.available.difference_update(offsets(one))
            self.deliveries |= dict.fromkeys(offsets(one), one["DeliveryCount"])

    def batches(self, worker: Worker, *types: int) -> list[Message]:
        """Acknowledges the worker's first few records, with one type for all or one for each."""
        first = last = min(worker.held, default=-1)
        while last + 1 in worker.held and self.pick(True, True, False):
            last += 1
        if first < 0:
            return []
        chosen = [self.pick(*types) for _ in range(self.pick(1, last - first + 1))]
        return [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": chosen}]

    def take(self) -> None:
        worker = self.pick(*self.workers)
        # In Kafka, a release races with the fetch that carries it.
        batches = self.batches(worker, ACCEPT, REJECT) if worker.epoch != OPEN and self.pick(False, True) else []
        limit = {"MaxRecords": self.pick(1, 3, 500), "BatchSize": 500, "ShareAcquireMode": self.pick(0, 1)}
        wait = {"MaxWaitMs": 30_000 if self.available else 20, "MinBytes": 1}
        self.exchange(worker, "ShareFetch", worker.epoch, batches, limit | wait)

    def acknowledge(self) -> None:
        worker = self.pick(*self.workers)
        renews = self.mostly(False, True)
        if batches := self.batches(worker, ACCEPT, ACCEPT, RELEASE, REJECT, GAP, *[RENEW] * 3 * renews):
            # A closing session's records are released after the response, so it must hold no others.
            is_last = not renews and worker.held == set(offsets(batches[0]))
            epoch = self.pick(worker.epoch, CLOSE) if is_last else worker.epoch
            self.exchange(worker, "ShareAcknowledge", epoch, batches, {"IsRenewAck": renews})

    def err(self) -> None:
        worker, other = self.random.sample(self.workers, 2)

        def batch(first: int, last: int, *types: int) -> list[Message]:
            return [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": list(types)}]

        theirs = min(other.held, default=1000)
        api, epoch, batches, fields = self.pick(
            ("ShareFetch", worker.epoch + 5, [], {}),
            ("ShareFetch", OPEN, batch(0, 0, ACCEPT), {}),
            ("ShareFetch", worker.epoch, [], {"MemberId": ""}),
            ("ShareFetch", worker.epoch, [], {"GroupId": None}),
            ("ShareFetch", worker.epoch, [], {"IsRenewAck": True, "MaxRecords": 1}),
            ("ShareAcknowledge", OPEN, [], {}),
            ("ShareAcknowledge", worker.epoch + 5, [], {}),
            ("ShareAcknowledge", worker.epoch, batch(theirs, theirs, ACCEPT), {}),
            ("ShareAcknowledge", worker.epoch, batch(1, 0, ACCEPT), {}),
            ("ShareAcknowledge", worker.epoch, batch(0, 2, ACCEPT, ACCEPT), {}),
            ("ShareAcknowledge", worker.epoch, batch(0, 0, self.pick(RENEW, 5, -1)), {}),
        )
        self.exchange(worker, api, epoch, batches, fields)
