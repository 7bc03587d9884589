"""Every API that ACLs guard, with odd names, sent by a user whose rights allow no change."""

from collections.abc import Callable, Iterator
from typing import Any

from access import ALLOW, GROUP, LITERAL, TOPIC, TRANSACTIONAL_ID, USER, Acls
from pair import values
from sequences import UNKNOWN_ID
from wire import Message

READ, DESCRIBE = 3, 8
#: The rights of each round, on all resources of a type.
RIGHTS = ([], [(GROUP, READ)], [(TOPIC, DESCRIBE), (GROUP, DESCRIBE), (TRANSACTIONAL_ID, DESCRIBE)])

Request = tuple[str, Message]


def topic_requests(name: str, topic_id: bytes) -> Iterator[Request]:
    batch = {"Index": 0, "Records": [{"Rows": [(0, b"key", b"value")]}]}
    yield "Produce", {"Acks": -1, "TopicData": [{"Name": name, "TopicId": topic_id, "PartitionData": [batch]}]}
    yield "Fetch", {"Topics": [{"Topic": name, "TopicId": topic_id, "Partitions": [{}]}]}
    yield "ListOffsets", {"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": [{"Timestamp": -1}]}]}
    yield "OffsetForLeaderEpoch", {"Topics": [{"Topic": name, "Partitions": [{}]}]}
    yield "Metadata", {"Topics": [{"Name": name}], "AllowAutoTopicCreation": True}
    rights = {"AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True}
    yield "Metadata", {"Topics": [{"Name": name}]} | rights
    yield "DescribeTopicPartitions", {"Topics": [{"Name": name}]}
    yield "DescribeProducers", {"Topics": [{"Name": name, "PartitionIndexes": [0]}]}
    yield "CreateTopics", {"Topics": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}]}
    yield "CreatePartitions", {"Topics": [{"Name": name, "Count": 2, "Assignments": None}], "TimeoutMs": 60_000}
    yield "DeleteRecords", {"Topics": [{"Name": name, "Partitions": [{}]}]}
    for topic in ({"Name": name}, {"TopicId": topic_id}):
        yield "DeleteTopics", {"Topics": [topic], "TopicNames": [name], "TimeoutMs": 60_000}
    yield from config_requests(2, name)
    yield "ElectLeaders", {"TopicPartitions": [{"Topic": name, "Partitions": [0]}]}
    yield "AlterPartitionReassignments", {"Topics": [{"Name": name, "Partitions": [{"Replicas": [1]}]}]}
    yield "ListPartitionReassignments", {"Topics": [{"Name": name, "PartitionIndexes": [0]}]}
    yield "AlterReplicaLogDirs", {"Dirs": [{"Path": "/", "Topics": [{"Name": name, "Partitions": [0]}]}]}
    yield "DescribeLogDirs", {"Topics": [{"Topic": name, "Partitions": [0]}]}
    yield "WriteTxnMarkers", {"Markers": [{"ProducerId": -1, "Topics": [{"Name": name, "PartitionIndexes": [0]}]}]}


def config_requests(kind: int, name: str) -> Iterator[Request]:
    resource = {"ResourceType": kind, "ResourceName": name}
    yield "DescribeConfigs", {"Resources": [resource | {"ConfigurationKeys": None}]}
    yield "AlterConfigs", {"Resources": [resource]}
    yield "IncrementalAlterConfigs", {"Resources": [resource]}


def group_requests(group: str, name: str, topic_id: bytes) -> Iterator[Request]:
    member = {"GroupId": group, "MemberId": "stranger"}
    static = member | {"GroupInstanceId": "static"}
    join = {"SessionTimeoutMs": 30_000, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]}
    yield "FindCoordinator", {"Key": group, "CoordinatorKeys": [group]}
    yield "JoinGroup", member | join
    yield "JoinGroup", static | join
    yield "SyncGroup", static
    yield "Heartbeat", static
    yield "LeaveGroup", member | {"Members": [{"MemberId": "stranger"}]}
    for api in ("ConsumerGroupHeartbeat", "ShareGroupHeartbeat"):
        yield api, member | {"MemberEpoch": 1, "SubscribedTopicNames": [name]}
    yield "StreamsGroupHeartbeat", member | {"MemberEpoch": 1}
    yield "DescribeGroups", {"Groups": [group]}
    for api in ("ConsumerGroupDescribe", "ShareGroupDescribe", "StreamsGroupDescribe"):
        yield api, {"GroupIds": [group]}
    yield "DeleteGroups", {"GroupsNames": [group]}
    yield "OffsetCommit", {"GroupId": group, "Topics": [{"Name": name, "TopicId": topic_id, "Partitions": [{}]}]}
    named = {"Name": name, "PartitionIndexes": [0]}
    groups = [{"GroupId": group, "Topics": [named | {"TopicId": topic_id}]}]
    yield "OffsetFetch", {"GroupId": group, "Topics": [named], "Groups": groups}
    yield "OffsetDelete", {"GroupId": group, "Topics": [{"Name": name, "Partitions": [{}]}]}
    for api in ("ShareFetch", "ShareAcknowledge"):
        yield api, member | {"ShareSessionEpoch": 1, "Topics": [{"TopicId": topic_id, "Partitions": [{}]}]}
    yield "DescribeShareGroupOffsets", {"Groups": [{"GroupId": group, "Topics": [{"TopicName": name, "Partitions": [0]}]}]}
    yield "DeleteShareGroupOffsets", {"GroupId": group, "Topics": [{"TopicName": name}]}
    yield from config_requests(32, group)


def transaction_requests(transactional_id: str, name: str, topic_id: bytes) -> Iterator[Request]:
    producer = {"TransactionalId": transactional_id, "ProducerId": -1}
    yield "FindCoordinator", {"KeyType": 1, "Key": transactional_id, "CoordinatorKeys": [transactional_id]}
    yield "InitProducerId", producer | {"TransactionTimeoutMs": 60_000}
    added = producer | {"Topics": [{"Name": name, "Partitions": [0]}]}
    yield "AddPartitionsToTxn", {"V3AndBelow" + key: value for key, value in added.items()}
    yield "AddOffsetsToTxn", producer | {"GroupId": name}
    topics = [{"Name": name, "TopicId": topic_id, "Partitions": [{}]}]
    yield "TxnOffsetCommit", producer | {"GroupId": name, "Topics": topics}
    yield "EndTxn", producer
    yield "DescribeTransactions", {"TransactionalIds": [transactional_id]}


def cluster_requests(name: str) -> Iterator[Request]:
    yield "InitProducerId", {"TransactionalId": None}
    yield "DescribeQuorum", {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]}
    yield "UnregisterBroker", {"BrokerId": 9}
    yield "UpdateFeatures", {"FeatureUpdates": [{"Feature": name}]}
    yield "ListConfigResources", {}
    for action in ("Create", "Renew", "Expire", "Describe"):
        yield f"{action}DelegationToken", {}
    yield "DescribeClientQuotas", {}
    yield "AlterClientQuotas", {"Entries": [{"Entity": [{"EntityType": "user", "EntityName": name}]}]}
    yield "DescribeUserScramCredentials", {"Users": [{"Name": name}]}
    yield "AlterUserScramCredentials", {"Deletions": [{"Name": name, "Mechanism": 1}]}
    acl = {"ResourceType": TOPIC, "ResourceName": name, "ResourcePatternType": LITERAL, "Principal": "User:x"}
    yield "CreateAcls", {"Creations": [acl | {"Host": "*", "Operation": READ, "PermissionType": ALLOW}]}
    for kind in (4, 8, 16):
        yield from config_requests(kind, name)


class Refusals(Acls):
    """Sends every request in each round, so it has no random steps."""

    def steps(self) -> list[Callable[[], Any]]:
        self.create(self.name, 1, {})
        for rights in RIGHTS:
            self.change("DeleteAcls", {"Filters": [self.filter(everything=True)]})
            acl = {"ResourceName": "*", "ResourcePatternType": LITERAL, "Principal": f"User:{USER}", "Host": "*"}
            acls = [acl | {"ResourceType": kind, "Operation": it, "PermissionType": ALLOW} for kind, it in rights]
            self.change("CreateAcls", {"Creations": acls})
            # Whoever may describe an internal topic would see that its offsets differ.
            for name in (self.name, self.name + "-missing", "", "a/b", *([] if rights else ["__consumer_offsets"])):
                self.ask(name)
        return [lambda: None]

    def ask(self, name: str) -> None:
        topic_id = self.topic_ids.get(name, UNKNOWN_ID)
        requests = [*topic_requests(name, topic_id), *transaction_requests(name, name, topic_id)]
        requests += [*group_requests(self.name, name, topic_id), *cluster_requests(name)]
        if not name:
            requests += group_requests(name, self.name, self.topic_ids[self.name])
        for api, request in requests:
            # Before version 5, a member cannot be static.
            oldest = 5 if api == "JoinGroup" and any(values(request, "InstanceId")) else 0
            self.call(api, request, oldest, on=self.pair.user)
