"""Differences by design. Each is named by the first cell of its row in docs/reference/COMPATIBILITY.md."""

import re
from collections.abc import Callable

from pair import Difference, values

#: By name, and by id.
UNKNOWN_TOPIC = {3, 100}
#: For a topic, a group, the cluster, and a transactional id.
DENIED = {29, 30, 31, 53}
#: The APIs that sequences send after they have created a topic again.
RECREATING = ("Fetch", "Metadata", "DescribeTopicPartitions")
#: The number of the operation.
DESCRIBE = 8


def codes(one: Difference, api: str, kafka: set[int], purlin: set[int]) -> bool:
    return one.api == api and one.path.endswith("ErrorCode") and one.kafka in kafka and one.purlin in purlin


KNOWN: dict[str, Callable[[Difference], bool]] = {
    "Invalid input that Kafka does not expect": lambda one: (
        one.path.endswith("ErrorCode") and one.kafka == -1 and one.purlin != 0
    ),
    "Several faults in one request": lambda one: (
        codes(one, "Produce", UNKNOWN_TOPIC | DENIED, {21})
        or (codes(one, "Produce", {87}, {10}) and any(values(one.request, "BaseOffset")))
        or codes(one, "TxnOffsetCommit", UNKNOWN_TOPIC, {47, 48, 90, 120})
        or codes(one, "OffsetCommit", {12}, {22, 113})
        or codes(one, "IncrementalAlterConfigs", {40}, {42})
        or codes(one, "SyncGroup", {23}, {30})
        or (one.api in ("ShareFetch", "ShareAcknowledge") and codes(one, one.api, {122}, {42}) and not one.request["GroupId"])
        or (one.api.endswith(("AlterConfigs", "Topics", "Partitions")) and codes(one, one.api, {42}, DENIED))
        or (one.path.endswith("+]") and one.kafka is None and one.purlin.get("ErrorCode") in DENIED)
    ),
    "A caller's own rights on the cluster, without Describe": lambda one: (
        one.path == ".ClusterAuthorizedOperations" and one.kafka == 0 and not one.purlin & 1 << DESCRIBE
    ),
    "Classic members after another member leaves a KIP-848 group": lambda one: (
        one.request.get("GroupId", "").startswith("Mixed") and codes(one, "Heartbeat", {0}, {27})
    ),
    "An assignment that a KIP-848 member has not confirmed": lambda one: (
        one.api == "ConsumerGroupHeartbeat" and one.path == ".Assignment" and one.kafka is None
    ),
    "Assignments of a group that has just become classic": lambda one: (
        one.path.startswith(".Groups[Mixed")
        and one.path.endswith(".MemberAssignment")
        and "PreparingRebalance" in values(one.response, "GroupState")
    ),
    "Aborted transactions in a Fetch response": lambda one: (
        ".AbortedTransactions[" in one.path
        and one.purlin is None
        and one.kafka["FirstOffset"] > 0
        and "'PartitionMaxBytes': 1}" in str(one.request)
    ),
    "ListOffsets by time meets a record above `max.decompressed.message.bytes`": lambda one: (
        codes(one, "ListOffsets", {87}, {0}) and next(values(one.request, "Timestamp")) not in (-1, -2, -4, -5)
    ),
    "Leader epochs of a topic that was deleted and created again": lambda one: (
        one.path.endswith("LeaderEpoch") and one.kafka == 0 and one.purlin > 0 and one.api in RECREATING
    ),
    "Log start offset in the error for a transactional batch": lambda one: (
        one.api == "Produce"
        and one.path.endswith("LogStartOffset")
        and -1 in (one.kafka, one.purlin)
        and one.request.get("TransactionalId") is not None
        and any(values(one.response, "ErrorCode"))
    ),
    "Timestamp in the response to a duplicate batch": lambda one: (
        one.path.endswith("LogAppendTimeMs") and one.purlin == -1 and "ProducerId" in str(one.request)
    ),
    "Topic id when CreateTopics only validates": lambda one: (
        one.path.endswith("TopicId") and one.request.get("validateOnly", False)
    ),
    "Config synonyms": lambda one: bool(
        re.search(r"Synonyms\[log\.([\w.]+\.hours|flush\.scheduler)", one.path)
        or (re.search(r"Configs\[(share|streams|errors)\..*Synonyms", one.path) and one.purlin is None)
    ),
    "Assignment interval and offloading": lambda one: bool(
        re.search(r"Configs\[(consumer\.assignment\.interval|(consumer|share|streams)\.assignor\.offload)", one.path)
    ),
    "DescribeShareGroupOffsets of named topics, with an empty group id": lambda one: (
        codes(one, "DescribeShareGroupOffsets", {-1}, {0}) and not one.request["Groups"][0]["GroupId"]
    ),
    "Start offset after an acknowledgement": lambda one: (
        one.api == "DescribeShareGroupOffsets"
        and one.request["Groups"][0]["GroupId"].startswith("ShareDelivery")
        and one.path.endswith("StartOffset")
        and 0 <= one.kafka < one.purlin
    ),
    "A classic member replaces the last KIP-848 member, whose assignment is outdated": lambda one: (
        one.request.get("GroupId", "").startswith("Mixed")
        and one.path == ".GenerationId"
        and one.request["GroupInstanceId"] is not None
        and not one.request["MemberId"]
    ),
    "The processor graph": lambda one: (
        one.path.endswith((".TopologyDescriptionRequired", ".TopologyDescription", ".TopologyDescriptionStatus"))
        or codes(one, "StreamsGroupTopologyDescriptionUpdate", {35}, {0, 25, 69})
    ),
    "A member that waits for tasks or internal topics": lambda one: (
        one.api == "StreamsGroupHeartbeat" and one.path == ".HeartbeatIntervalMs" and one.purlin == 500
    ),
    "A member that reports other tasks than its own": lambda one: (
        one.path.endswith("Tasks") and one.kafka is None and "9" in values(one.request, "SubtopologyId")
    ),
    "The endpoint epoch": lambda one: (
        one.path == ".EndpointInformationEpoch" or (one.path == ".PartitionsByUserEndpoint" and None in (one.kafka, one.purlin))
    ),
    "Delays, back-off and key order": lambda one: "Configs[purlin.share." in one.path,
    "`write.caching`": lambda one: "[write.caching]" in one.path,
    "Default of `min.insync.replicas`": lambda one: "[min.insync.replicas]" in one.path and (
        (one.kafka, one.purlin) == (3, 5) or "Synonyms" in one.path
    ),
}


def explain(difference: Difference) -> str | None:
    return next((name for name, matches in KNOWN.items() if matches(difference)), None)
