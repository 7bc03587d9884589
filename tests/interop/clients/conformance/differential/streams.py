"""Streams groups (KIP-1071). A group has one member at a time, so that assignors cannot differ."""

from collections.abc import Callable
from typing import Any

from pair import succeeded, until
from sequences import Sequence
from wire import Message

JOIN, LEAVE, AWAY = 0, -1, -2
MISSING_INTERNAL = 3
NO_TASKS: Message = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}


class StreamsMembers(Sequence):
    def steps(self) -> list[Callable[[], Any]]:
        self.create(self.name, 2, {})
        self.other, self.shuffle, self.log = (f"{self.name}-{it}" for it in ("other", "shuffle", "log"))
        if partitions := self.pick(2, 2, 2, 0, 3):
            self.create(self.other, partitions, {})
        # Kafka has an internal error for an endpoint while the sources do not fit.
        self.endpoint = {"Host": "here", "Port": 1} if partitions == 2 else None
        self.instance, self.shuffled = self.pick(None, "static"), self.pick(0, 3)
        self.member, self.epoch, self.tasks = "m", LEAVE, NO_TASKS
        self.join({})
        return [self.rejoin, self.stay, self.stay, self.stay, self.leave, self.describe, self.commit, self.intrude]

    def topology(self, epoch: int = 1, **changes: Any) -> Message:
        first = {"SubtopologyId": "0", "SourceTopics": [self.name, self.other], "RepartitionSinkTopics": [self.shuffle]}
        first["CopartitionGroups"] = [{"SourceTopics": [0, 1]}]
        log = {"Name": self.log, "TopicConfigs": [{"Key": "cleanup.policy", "Value": "compact"}]}
        second = {"SubtopologyId": "1", "StateChangelogTopics": [log]}
        second["RepartitionSourceTopics"] = [{"Name": self.shuffle, "Partitions": self.shuffled, "ReplicationFactor": -1}]
        return {"Topology": {"Epoch": epoch, "Subtopologies": [first, second | changes]}}

    def heartbeat(self, fields: Message) -> None:
        request = {"GroupId": self.name, "MemberId": self.member, "InstanceId": self.instance} | fields
        response = self.call("StreamsGroupHeartbeat", request)
        if not succeeded(response):
            return
        self.member, self.epoch = request["MemberId"], response["MemberEpoch"]
        if response["ActiveTasks"] is not None:
            self.tasks = {role: response[role] for role in NO_TASKS}
        if any(it["StatusCode"] == MISSING_INTERNAL for it in response["Status"] or []):
            ask = {"Topics": [{"Name": self.shuffle}, {"Name": self.log}], "AllowAutoTopicCreation": False}
            for client in self.pair.clients:
                until("the internal topics", lambda client=client: succeeded(client.call("Metadata", 9, ask)))
            self.pair.settle_metadata()
            self.call("Metadata", ask, 9, 9)
            self.heartbeat({"MemberEpoch": self.epoch})

    def join(self, changes: Message) -> None:
        fields = {"MemberEpoch": JOIN, "RebalanceTimeoutMs": 60_000, "ProcessId": "process", "ClientTags": []}
        self.heartbeat(fields | {"UserEndpoint": self.endpoint} | NO_TASKS | self.topology() | changes)

    def rejoin(self) -> None:
        odd = self.pick(
            *({"Topology": None}, {"ActiveTasks": None}, {"RebalanceTimeoutMs": -1}, {"MemberId": ""}, {"RackId": ""}),
            *(self.topology(0), self.topology(SourceTopicRegex=["a"])),
            # Only Purlin lets an empty group change its topology.
            *((self.topology(2), self.topology(SubtopologyId="2")) if self.epoch != LEAVE else ()),
            *(self.topology(StateChangelogTopics=[{"Name": name}]) for name in ("__consumer_offsets", "a b")),
            self.topology(StateChangelogTopics=[{"Name": self.log, "Partitions": 1}]),
        )
        member = self.member + "+" if self.epoch < 0 or self.instance else self.member
        self.join({"MemberId": member} | self.pick({}, odd))

    def stay(self) -> None:
        if self.epoch < 0 and self.mostly(True, False):
            self.rejoin()
            return
        foreign = NO_TASKS | {"ActiveTasks": [{"SubtopologyId": "9", "Partitions": [0]}]}
        odd = self.pick({"MemberEpoch": 1000}, {"MemberEpoch": -3}, {"MemberId": "stranger"}, {"ActiveTasks": []}, foreign)
        odd = self.mostly(odd, {"GroupId": self.name + "-missing"}, {"ShutdownApplication": not self.instance})
        self.heartbeat({"MemberEpoch": max(self.epoch, 1)} | self.pick({}, self.tasks, odd))

    def leave(self) -> None:
        # After a repeated AWAY, Kafka withholds the tasks from the successor.
        self.heartbeat({"MemberEpoch": LEAVE if self.epoch == AWAY else self.pick(LEAVE, AWAY)})

    def describe(self) -> None:
        groups = [self.mostly(self.name, self.name + "-missing", "")]
        self.call("StreamsGroupDescribe", {"GroupIds": groups, "IncludeAuthorizedOperations": self.pick(False, True)})
        upload = {"GroupId": self.name, "MemberId": self.member, "TopologyEpoch": 1, "TopologyDescription": {}}
        self.call("StreamsGroupTopologyDescriptionUpdate", upload)

    def commit(self) -> None:
        who = {"GroupId": self.name, "MemberId": self.mostly(self.member, "")}
        epoch = self.pick(self.epoch, self.epoch, self.epoch - 1, 1000, -1)
        topics = [{"Name": self.name, "TopicId": self.topic_ids[self.name], "Partitions": [{"PartitionIndex": 0}]}]
        self.call("OffsetCommit", who | {"GenerationIdOrMemberEpoch": epoch, "Topics": topics}, 8)
        self.call("OffsetFetch", {"Groups": [who | {"MemberEpoch": epoch, "Topics": None}]}, 8)

    def intrude(self) -> None:
        """The APIs of other kinds of groups."""
        group, member = {"GroupId": self.name}, {"GroupId": self.name, "MemberId": self.member}
        join = {"SessionTimeoutMs": 30_000, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]}
        modern = {"RebalanceTimeoutMs": 1000, "SubscribedTopicNames": [self.name], "TopicPartitions": []}
        refused = [("JoinGroup", group | join, 2), ("DeleteGroups", {"GroupsNames": [self.name]})]
        api, request, *versions = self.pick(
            *(refused if self.epoch != LEAVE else []),
            ("SyncGroup", member, 0, 4),
            ("Heartbeat", member),
            ("LeaveGroup", member | {"Members": [{"MemberId": member["MemberId"]}]}),
            ("ConsumerGroupHeartbeat", member | modern),
            ("ConsumerGroupDescribe", {"GroupIds": [self.name]}),
            ("DescribeGroups", {"Groups": [self.name]}),
            ("OffsetDelete", group | {"Topics": [{"Name": self.name, "Partitions": [{"PartitionIndex": 0}]}]}),
        )
        self.call(api, request, *versions)
