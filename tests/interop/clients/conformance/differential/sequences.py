"""Random request sequences, mostly valid and partly not. Each uses names that start with its own."""

import struct
import time
from collections.abc import Callable
from typing import Any

from pair import Pair, succeeded, values
from wire import CONTROL, GZIP, TRANSACTIONAL, Message

TOPIC, BROKER, LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
UNKNOWN_ID = bytes(range(1, 17))

TOPIC_CONFIGS = {
    "cleanup.policy": ["compact", "delete", "compact, delete", "shred", ""],
    "compression.type": ["zstd", "producer", "brotli"],
    "compression.zstd.level": ["1", "23"],
    "errors.deadletterqueue.group.enable": ["TRUE", "maybe"],
    "max.decompressed.message.bytes": ["1000", "0"],
    "max.message.bytes": ["0", " 5000 ", "-1", "2147483648"],
    "message.timestamp.type": ["LogAppendTime", "Never"],
    "min.cleanable.dirty.ratio": ["0.25", "1", "1.5"],
    "min.compaction.lag.ms": ["10", "5000"],
    "max.compaction.lag.ms": ["100", "0"],
    "min.insync.replicas": ["1", "2", "0"],
    "remote.copy.lag.bytes": ["0", "-2"],
    "remote.copy.lag.ms": ["-1", "1000"],
    "retention.ms": ["-1", "86400000", "-2", "a week", None],
    "segment.bytes": ["2097152", "13"],
    "unknown.config": ["1"],
}
CONFIGS = {
    TOPIC: TOPIC_CONFIGS,
    GROUP: {
        "consumer.heartbeat.interval.ms": ["6000", "10", "20000"],
        "consumer.session.timeout.ms": ["50000", "1000", "70000", "long", None],
        "errors.deadletterqueue.topic.name": ["dlq.jobs", "jobs", "__jobs"],
        "share.auto.offset.reset": ["earliest", "by_duration:PT1H", "by_duration:1h", "by_duration:-PT1H", "none"],
        "share.delivery.count.limit": ["10", "11", "1"],
        "share.heartbeat.interval.ms": ["6000", "4999", "15001"],
        "share.record.lock.duration.ms": ["15000", "14999", "60001"],
        "share.isolation.level": ["read_committed", "none"],
        "streams.assignor.name": ["sticky", "other"],
        "streams.num.standby.replicas": ["1", "-1", "3"],
        "streams.session.timeout.ms": ["50000", "44999", "60001"],
        "unknown.config": ["1"],
    },
    CLIENT_METRICS: {
        "interval.ms": ["1000", "99", "3600001", "often"],
        "match": ["client_id=a.*", "client_id=a,client_software_name=b", "colour=red", "client_id"],
        "metrics": ["*", "org.apache.kafka.producer.,org.apache.kafka.consumer."],
        "unknown.config": ["1"],
    },
}


class Sequence:
    """`steps` are methods; each sends one request, or a few that belong together."""

    def __init__(self, pair: Pair, name: str) -> None:
        self.pair, self.name, self.random, self.call = pair, name, pair.random, pair.call
        self.topic_ids: dict[str, bytes] = {}
        self.now = time.time_ns() // 1_000_000

    def steps(self) -> list[Callable[[], Any]]:
        raise NotImplementedError

    def close(self) -> None:
        """Releases what would outlive the sequence."""

    def pick(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def mostly(self, usual: Any, *odd: Any) -> Any:
        return self.pick(*odd) if self.random.random() < 0.12 else usual

    def create(self, name: str, partitions: int, configs: dict[str, str]) -> None:
        entries = [{"Name": key, "Value": value} for key, value in configs.items()]
        topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": entries}
        response = self.call("CreateTopics", {"Topics": [topic], "timeoutMs": 60_000}, 7)
        assert succeeded(response), response
        self.topic_ids[name] = response["Topics"][0]["TopicId"]
        self.pair.settle_metadata()

    def place(self) -> tuple[str, bytes, int]:
        """A topic's name and id, and a partition."""
        topic = self.mostly(self.name, self.name + "-missing")
        return topic, self.topic_ids.get(topic, UNKNOWN_ID), self.mostly(0, 1, 7)

    def send(self, batch: Message, place: tuple[str, bytes, int], *versions: int, **fields: Any) -> Message:
        data = {"Name": place[0], "TopicId": place[1], "PartitionData": [{"Index": place[2], "Records": [batch]}]}
        request = {"TransactionalId": None, "Acks": -1, "TimeoutMs": 60_000, "TopicData": [data], **fields}
        return self.call("Produce", request, *(versions or (3,)))

    def fetch(self, offset: int, epoch: int = -1) -> None:
        topic, topic_id, partition = self.place()
        wanted = {"Partition": partition, "FetchOffset": offset, "CurrentLeaderEpoch": epoch}
        wanted["PartitionMaxBytes"] = self.mostly(1 << 20, 1)
        topics = [{"Topic": topic, "TopicId": topic_id, "Partitions": [wanted]}]
        self.call("Fetch", {"IsolationLevel": self.pick(0, 1), "Topics": topics}, 10)

    def list_offsets(self, timestamp: int, oldest: int) -> None:
        topic, _, partition = self.place()
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]
        request = {"ReplicaId": self.mostly(-1, -2), "IsolationLevel": self.pick(0, 1), "Topics": topics}
        self.call("ListOffsets", request, oldest)

    def has_group(self) -> bool:
        return self.name in values(self.pair.clients[1].call("ListGroups", 4, {}), "GroupId")

    def offsets(self) -> list[Message]:
        topic, topic_id, partition = self.place()
        # Only Kafka lets a late commit move an offset back, so offsets grow.
        offset = {"PartitionIndex": partition, "CommittedOffset": self.pair.requests}
        offset["CommittedMetadata"] = self.mostly("note", None, "x" * 4097)
        # In Kafka, a first commit that fails for its size still creates the group.
        if offset["CommittedMetadata"] not in ("note", None) and not self.has_group():
            offset["CommittedMetadata"] = "x" * 4096
        return [{"Name": topic, "TopicId": topic_id, "Partitions": [offset]}]

    def fetch_offsets(self) -> None:
        topic, topic_id, partition = self.place()
        named = {"Name": topic, "PartitionIndexes": [partition]}
        everything = self.pick(False, True)
        group = {"GroupId": self.name, "Topics": None if everything else [named | {"TopicId": topic_id}]}
        request = {"GroupId": self.name, "Topics": None if everything else [named], "Groups": [group]}
        self.call("OffsetFetch", request | {"RequireStable": self.pick(False, True)}, 2)


class Topics(Sequence):
    def steps(self) -> list[Callable[[], Any]]:
        return [self.create_topic, self.create_topic, self.delete, self.grow, self.describe, self.metadata, self.move]

    def topic(self) -> str:
        return self.mostly(self.name + self.pick("-a", "-b.c"), self.name + "-b_c", "", "..", "a/b", "x" * 250)

    def change(self, api: str, request: Message) -> None:
        if succeeded(self.call(api, request)):
            self.pair.settle_metadata()

    def create_topic(self) -> None:
        keys = self.random.sample(sorted(TOPIC_CONFIGS), self.pick(0, 0, 1))
        topic = {
            "Name": self.topic(),
            "NumPartitions": self.mostly(2, -1, 0, -2),
            "ReplicationFactor": self.mostly(1, -1, 0, 2),
            "Configs": [{"Name": key, "Value": self.pick(*TOPIC_CONFIGS[key])} for key in keys],
        }
        if self.mostly(False, True):
            brokers = self.pick([1], [1, 1], [9], [])
            topic |= {"Assignments": [{"PartitionIndex": self.pick(0, 0, 1), "BrokerIds": brokers}]}
            topic |= {"NumPartitions": self.mostly(-1, 1), "ReplicationFactor": -1}
        request = {"Topics": [topic] * self.mostly(1, 2), "timeoutMs": 60_000, "validateOnly": self.mostly(False, True)}
        self.change("CreateTopics", request)

    def delete(self) -> None:
        name = self.topic()
        topic = self.mostly({"Name": name}, {"TopicId": UNKNOWN_ID}, {"Name": name, "TopicId": UNKNOWN_ID}, {})
        self.change("DeleteTopics", {"Topics": [topic], "TopicNames": [name], "TimeoutMs": 60_000})

    def grow(self) -> None:
        assignments = self.mostly(None, [{"BrokerIds": [1]}], [{"BrokerIds": [9]}])
        topic = {"Name": self.topic(), "Count": self.pick(0, 2, 3, 4), "Assignments": assignments}
        request = {"Topics": [topic] * self.mostly(1, 2), "TimeoutMs": 60_000, "ValidateOnly": self.mostly(False, True)}
        self.change("CreatePartitions", request)

    def describe(self) -> None:
        request = {"Topics": [{"Name": self.topic()}], "ResponsePartitionLimit": self.pick(1, 100)}
        self.call("DescribeTopicPartitions", request)

    def metadata(self) -> None:
        self.call("Metadata", {"Topics": [{"Name": self.topic()}], "AllowAutoTopicCreation": False}, 4)

    def move(self) -> None:
        topic, index = self.topic(), self.mostly(0, 9)
        partitions = [{"Topic": topic, "Partitions": [index]}]
        self.call("ElectLeaders", {"ElectionType": self.pick(0, 1), "TopicPartitions": partitions})
        target = {"PartitionIndex": index, "Replicas": self.pick(None, [1], [9], [1, 1], [])}
        self.call("AlterPartitionReassignments", {"Topics": [{"Name": topic, "Partitions": [target]}]})


class Configs(Sequence):
    def steps(self) -> list[Callable[[], Any]]:
        self.create(self.name, 1, {})
        return [self.alter, self.alter, self.replace, self.describe, self.loggers]

    def resource(self) -> Message:
        name = self.mostly(self.name, self.name + "-missing", "")
        return {"ResourceType": self.pick(*CONFIGS), "ResourceName": name}

    def change(self, api: str, operation: Message) -> None:
        resource = self.resource()
        choices = CONFIGS[resource["ResourceType"]]
        key = self.pick(*choices)
        value = self.pick(*choices[key])
        is_odd_list = resource["ResourceType"] == CLIENT_METRICS or value in ("", "compact, delete")
        if is_odd_list and operation.get("ConfigOperation", 0) > 1:
            return  # APPEND and SUBTRACT differ here, which would leave different states.
        configs = [{"Name": key, "Value": value} | operation] * self.mostly(1, 1, 2)
        # Kafka never responds to an AlterConfigs that names a resource twice.
        resources = [resource | {"Configs": configs}] * (self.mostly(1, 1, 2) if operation else 1)
        if succeeded(self.call(api, {"Resources": resources, "ValidateOnly": self.mostly(False, True)})):
            self.pair.settle_metadata()
            self.call("DescribeConfigs", {"Resources": [resource | {"ConfigurationKeys": [key]}]})

    def alter(self) -> None:
        self.change("IncrementalAlterConfigs", {"ConfigOperation": self.pick(0, 0, 0, 0, 1, 2, 3)})

    def replace(self) -> None:
        self.change("AlterConfigs", {})

    def describe(self) -> None:
        resource = self.resource() | {"ConfigurationKeys": self.mostly(None, ["unknown.config"])}
        self.call("DescribeConfigs", {"Resources": [resource], "IncludeSynonyms": self.pick(False, True)})

    def loggers(self) -> None:
        resource = {"ResourceType": LOGGER, "ResourceName": self.mostly("1", "2", "", "x")}
        config = {"Name": self.mostly("root", "unknown"), "Value": self.pick("WARN", "ERROR", "LOUD")}
        change = resource | {"Configs": [config | {"ConfigOperation": self.pick(0, 0, 1, 2)}]}
        if succeeded(self.call("IncrementalAlterConfigs", {"Resources": [change]})):
            self.call("DescribeConfigs", {"Resources": [resource | {"ConfigurationKeys": ["root"]}]})
        self.call("ListConfigResources", {"ResourceTypes": self.pick([BROKER], [LOGGER], [3])}, 1)


class Records(Sequence):
    def steps(self) -> list[Callable[[], Any]]:
        self.configs = {
            "cleanup.policy": self.pick("delete", "delete", "compact"),
            "compression.type": self.pick("producer", "producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),
            "max.decompressed.message.bytes": self.pick("100", "2147483639"),
            "max.message.bytes": "1000",
            "message.timestamp.type": self.pick("CreateTime", "CreateTime", "LogAppendTime"),
        }
        self.create(self.name, 2, self.configs)
        self.producer = self.call("InitProducerId", {"TransactionalId": None})["ProducerId"]
        self.epoch, self.sequence, self.end = 0, 0, 0
        self.sent: list[Message] = []
        self.is_trimmed = False
        writes = [self.produce, self.produce, self.produce_idempotent, self.produce_idempotent]
        return [*writes, self.read, self.look_up, self.trim, self.describe]

    def batch(self) -> Message:
        rows = [
            (self.now + self.random.randrange(1000), b"key", self.mostly(b"value", None, b"v" * 200, b"v" * 1200))
            for _ in range(self.pick(1, 2, 3))
        ]
        return {"Rows": rows, "Attributes": self.pick(0, GZIP)}

    def produce(self) -> None:
        batch = self.batch()
        faults = [
            *({"CrcError": 1}, {"BaseOffset": 5}, {"LastOffsetDelta": 9}, {"Attributes": CONTROL}, {"Rows": []}),
            *({"Rows": [(self.now, None, b"no key")]}, {"Rows": [(self.now + 10**8, b"key", b"future")]}),
        ]
        batch |= self.pick({}, {}, self.pick(*faults))
        place = self.place()
        if succeeded(self.send(batch, place, Acks=self.mostly(-1, 2))) and place[2] == 0:
            self.end += len(batch["Rows"])

    def produce_idempotent(self) -> None:
        epoch = self.mostly(self.epoch, self.epoch + 1, max(self.epoch - 1, 0))
        sequence = self.mostly(self.sequence if epoch == self.epoch else 0, self.sequence + 2, 0)
        batch = self.batch() | {"ProducerId": self.producer, "ProducerEpoch": epoch, "Sequence": sequence}
        if self.sent and self.pick(False, False, True):
            batch = self.pick(*self.sent[-7:])
        response = self.send(batch, (self.name, self.topic_ids[self.name], 0))
        if succeeded(response) and next(values(response, "BaseOffset")) >= self.end:
            self.sent.append(batch)
            self.epoch, self.sequence = batch["ProducerEpoch"], batch["Sequence"] + len(batch["Rows"])
            self.end += len(batch["Rows"])

    def read(self) -> None:
        self.fetch(self.random.randrange(-1, self.end + 2), self.mostly(-1, 0, 1))

    def look_up(self) -> None:
        self.list_offsets(self.pick(-1, -2), 1)
        if self.configs["message.timestamp.type"] == "CreateTime":
            # Kafka finds the largest timestamp among deleted records too.
            largest = [] if self.is_trimmed else [-3]
            self.list_offsets(self.pick(*largest, -4, -5, self.now + self.random.randrange(1100)), 7)

    def trim(self) -> None:
        topic, _, partition = self.place()
        wanted = {"PartitionIndex": partition, "Offset": self.pick(0, self.end // 3, self.end + 100, -2)}
        request = {"Topics": [{"Name": topic, "Partitions": [wanted]}], "TimeoutMs": 60_000}
        self.is_trimmed |= succeeded(self.call("DeleteRecords", request)) and wanted["Offset"] > 0

    def describe(self) -> None:
        topic, _, partition = self.place()
        self.call("DescribeProducers", {"Topics": [{"Name": topic, "PartitionIndexes": [partition]}]})
        wanted = {"Partition": partition, "CurrentLeaderEpoch": self.mostly(-1, 0, 1), "LeaderEpoch": self.pick(-1, 0, 1)}
        self.call("OffsetForLeaderEpoch", {"Topics": [{"Topic": topic, "Partitions": [wanted]}]})


class Groups(Sequence):
    """The steps that both group protocols share."""

    member, generation = "", -1

    def steps(self) -> list[Callable[[], Any]]:
        self.create(self.name, 2, {})
        return [self.commit, self.commit, self.fetch_offsets, self.describe, self.delete]

    def identity(self, generation_field: str) -> Message:
        generation = self.mostly(self.generation, self.generation + 3, -1, max(self.generation - 1, 2))
        return {"GroupId": self.name, "MemberId": self.mostly(self.member, "", "stranger"), generation_field: generation}

    def commit(self) -> None:
        self.call("OffsetCommit", self.identity("GenerationIdOrMemberEpoch") | {"Topics": self.offsets()})

    def describe(self) -> None:
        self.call("DescribeGroups", {"Groups": [self.mostly(self.name, "missing")]})
        self.call("ConsumerGroupDescribe", {"GroupIds": [self.mostly(self.name, "missing", "")]})

    def delete(self) -> None:
        topic, _, partition = self.place()
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition}]}]
        self.call("OffsetDelete", {"GroupId": self.mostly(self.name, "missing", ""), "Topics": topics})
        if self.pick(False, False, True):
            self.call("DeleteGroups", {"GroupsNames": [self.mostly(self.name, "missing", "")]})


class ClassicGroups(Groups):
    """One member at a time: a second one's join would block."""

    def steps(self) -> list[Callable[[], Any]]:
        return [*super().steps(), self.join, self.join, self.sync, self.sync, self.heartbeat, self.leave]

    def join(self) -> None:
        subscription = struct.pack(">hih", 0, 1, len(self.name)) + self.name.encode() + b"\xff" * 4
        request = {
            "GroupId": self.mostly(self.name, self.name, ""),
            "SessionTimeoutMs": self.mostly(600_000, 1, 10**8),
            "RebalanceTimeoutMs": 600_000,
            "MemberId": self.mostly(self.member, "stranger"),
            "ProtocolType": "consumer",
            "Protocols": [{"Name": "range", "Metadata": subscription}],
        }
        # In Kafka, a first join that fails for these reasons still creates the group.
        if self.member:
            request |= self.mostly({}, {"ProtocolType": ""}, {"Protocols": []})
        response = self.call("JoinGroup", request, 1, 3)
        if succeeded(response):
            self.member, self.generation = response["MemberId"], response["GenerationId"]

    def sync(self) -> None:
        request = self.identity("GenerationId") | {"ProtocolType": "consumer", "ProtocolName": self.mostly("range", "x")}
        assignment = struct.pack(">hii", 0, 0, -1)
        self.call("SyncGroup", request | {"Assignments": [{"MemberId": self.member, "Assignment": assignment}]})

    def heartbeat(self) -> None:
        self.call("Heartbeat", self.identity("GenerationId"))

    def leave(self) -> None:
        member = {"MemberId": self.mostly(self.member, "stranger")}
        if succeeded(self.call("LeaveGroup", {"GroupId": self.name, "Members": [member]} | member)):
            self.member, self.generation = "", -1


class ConsumerGroups(Groups):
    """One member at a time: which of several gets a partition is the assignor's choice."""

    def steps(self) -> list[Callable[[], Any]]:
        self.pair.epoch_lead = 1
        return [*super().steps(), self.heartbeat, self.heartbeat, self.heartbeat, self.heartbeat]

    def heartbeat(self) -> None:
        joins = self.generation < 0
        epoch = 0 if joins else self.pick(*[self.generation] * 5, self.generation + 1, 0, -1, -2, -3)
        request: Message = {"GroupId": self.mostly(self.name, self.name, ""), "MemberId": "member", "MemberEpoch": epoch}
        if epoch == 0 or self.pick(False, True):
            owned = [] if epoch == 0 else self.pick([], [{"TopicId": self.topic_ids[self.name], "Partitions": [0, 1]}])
            request |= {
                "RebalanceTimeoutMs": self.mostly(600_000, -1),
                "SubscribedTopicNames": self.mostly([self.name], None, None if joins else []),
                "ServerAssignor": self.mostly(None, "range", "unknown"),
                "TopicPartitions": self.mostly(owned, None),
            }
        response = self.call("ConsumerGroupHeartbeat", request)
        if succeeded(response):
            self.generation = response["MemberEpoch"]
            self.member = "member" if self.generation > 0 else ""


class Transactions(Sequence):
    """The protocol in which the client adds partitions."""

    produce_versions, end_versions, commit_versions = (3, 11), (0, 4), (0, 4)
    ends_epoch = False

    def steps(self) -> list[Callable[[], Any]]:
        self.create(self.name, 2, {})
        self.producer, self.epoch = -1, -1
        self.sequences: dict[tuple[int, int], int] = {}
        while self.producer < 0:
            self.init()
        writes = [self.produce, self.produce, self.produce, self.commit, self.end, self.end]
        return [*writes, self.init, self.read, self.read, self.fetch_offsets, self.describe]

    def identity(self) -> Message:
        epoch = self.mostly(self.epoch, max(self.epoch - 1, 0), self.epoch + 1)
        return {"TransactionalId": self.name, "ProducerId": self.producer, "ProducerEpoch": epoch}

    def adopt(self, response: Message) -> None:
        self.pair.settle_transaction(self.name)
        if succeeded(response) and "ProducerId" in response:
            self.producer, self.epoch = response["ProducerId"], response["ProducerEpoch"]

    def init(self) -> None:
        request = {"TransactionalId": self.name, "TransactionTimeoutMs": self.mostly(600_000, 0, 10**8)}
        if self.producer >= 0 and self.pick(False, True):
            request |= self.identity()
            described = self.call("DescribeTransactions", {"TransactionalIds": [self.name]}, on=self.pair.clients)
            [state] = values(described, "TransactionState")
            # Only Kafka takes the previous epoch for a retry after a transaction in the current one.
            is_late = request["ProducerEpoch"] < self.epoch and state != "Empty" and not self.ends_epoch
            # With a wrong epoch, only Kafka aborts the open transaction.
            if is_late or state == "Ongoing":
                request["ProducerEpoch"] = self.epoch
        for _ in range(2):
            response = self.call("InitProducerId", request, 3 if "ProducerId" in request else 0)
            self.adopt(response)
            # CONCURRENT_TRANSACTIONS: the open transaction is aborted first.
            if response["ErrorCode"] != 51:
                break

    def add_partition(self, place: tuple[str, bytes, int]) -> None:
        internal = self.mostly([], [{"Name": "__consumer_offsets", "Partitions": [0]}])
        request = self.identity() | {"Topics": [{"Name": place[0], "Partitions": [place[2]]}, *internal]}
        self.call("AddPartitionsToTxn", {"V3AndBelow" + key: value for key, value in request.items()}, 0, 3)

    def add_offsets(self) -> None:
        self.call("AddOffsetsToTxn", self.identity() | {"GroupId": self.name})

    def produce(self) -> None:
        place, identity = self.place(), self.identity()
        if self.mostly(True, False):
            self.add_partition(place)
        key = place[2], identity["ProducerEpoch"]
        batch = {"Rows": [(self.now, b"key", b"value")], "Attributes": TRANSACTIONAL}
        # Kafka remembers the sequence of a batch with a wrong epoch, and then refuses higher ones.
        sequence = self.sequences.get(key, 0) if key[1] == self.epoch else 1000
        batch |= {"ProducerId": self.producer, "ProducerEpoch": key[1], "Sequence": sequence}
        if succeeded(self.send(batch, place, *self.produce_versions, TransactionalId=self.name)):
            self.sequences[key] = batch["Sequence"] + 1

    def commit(self) -> None:
        if self.mostly(True, False):
            self.add_offsets()
        request = self.identity() | {"GroupId": self.name, "Topics": self.offsets()}
        self.call("TxnOffsetCommit", request, *self.commit_versions)

    def end(self) -> None:
        self.adopt(self.call("EndTxn", self.identity() | {"Committed": self.pick(True, True, False)}, *self.end_versions))

    def read(self) -> None:
        self.fetch(0)
        self.list_offsets(self.pick(-1, -2), 2)

    def describe(self) -> None:
        self.call("DescribeTransactions", {"TransactionalIds": [self.mostly(self.name, "missing", "")]})
        states = self.mostly([], ["Ongoing"], ["Unknown"])
        pattern = self.mostly(self.name, "(")
        self.call("ListTransactions", {"StateFilters": states, "TransactionalIdPattern": pattern}, 2)
        self.call("DescribeProducers", {"Topics": [{"Name": self.name, "PartitionIndexes": [0]}]})


class TransactionsV2(Transactions):
    """KIP-890: the broker adds partitions, and every end raises the epoch."""

    produce_versions, end_versions, commit_versions = (12, 99), (5, 99), (5, 99)
    ends_epoch = True

    def add_partition(self, place: tuple[str, bytes, int]) -> None:
        pass

    def add_offsets(self) -> None:
        pass

    def offsets(self) -> list[Message]:
        """Only Purlin would begin a transaction for offsets of an unknown partition."""
        while True:
            offsets = super().offsets()
            if offsets[0]["Name"] == self.name and offsets[0]["Partitions"][0]["PartitionIndex"] < 2:
                return offsets
