"""The commands of Kafka's tools that are compared. Each function is one session, with topics of its own."""

import contextlib
import signal

from benchmarks import machine
from benchmarks.brokers import kafka
from benchmarks.brokers.base import addresses
from pair import Diverged
from toolpair import SETTLE_S, ToolPair
from wire import Client, load_schemas

OK = "^exit 0"
BROKER = 4
#: Kafka changes these too, but describes them only while they are set.
RATES = ["leader.replication.throttled.rate", "follower.replication.throttled.rate", "replica.alter.log.dirs.io.max.bytes.per.second"]


def create(tools: ToolPair, topic: str, assignment: str, records: int = 0) -> None:
    """Creates a topic, and writes to its partition 0."""
    tools.once(f"topics --create --topic {topic} --replica-assignment {assignment}", "Created")
    tools.settle(f"get-offsets --topic {topic}", f"{topic}:0:0")
    if records:
        lines = "".join(f"record {number}\n" for number in range(records))
        tools.on_both(lambda cluster: cluster.run("produce", topic, "--partition", 0, "-q", input=lines))


def plan(topic: str, *replicas: int) -> object:
    return {"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]}


def topics(tools: ToolPair) -> None:
    create(tools, "orders", "1:2:3,2:3:1")
    tools.settle("topics --describe --topic orders", "Replicas: 2,3,1")
    tools.once("topics --alter --topic orders --partitions 3 --replica-assignment 1:2:3,2:3:1,3:1:2", OK)
    tools.settle("topics --describe --topic orders", "PartitionCount: 3")
    tools.settle("topics --list --topic 'ord.*'", "orders")
    for flag in ("under-replicated", "under-min-isr", "unavailable"):
        tools.settle(f"topics --describe --topic orders --{flag}-partitions", OK)
    tools.once("topics --create --topic orders", "TopicExists")
    tools.once("topics --create --topic orders --if-not-exists", OK)
    tools.once("topics --alter --topic orders --partitions 2", "InvalidPartitions")
    tools.once("topics --create --topic wide --replication-factor 4", "InvalidReplicationFactor")
    tools.once("topics --create --topic lost --replica-assignment 9", "InvalidReplicaAssignment")
    tools.once("topics --create --topic odd --config retention.ms=-2", "exit 1")
    tools.once("topics --delete --topic orders", OK)
    tools.settle("topics --describe --topic orders", "does not exist")


def configs(tools: ToolPair) -> None:
    create(tools, "tuned", "1:2:3")
    for entity, pairs, key in [
        ("topics --entity-name tuned", "retention.ms=3600000,cleanup.policy=[compact,delete]", "retention.ms"),
        ("brokers --entity-name 2", "num.io.threads=12", "num.io.threads"),
        ("brokers --entity-default", "background.threads=12", "background.threads"),
        ("users --entity-name alice", "producer_byte_rate=1024", "producer_byte_rate"),
        ("users --entity-name bob", "SCRAM-SHA-256=[iterations=4096,password=secret]", "SCRAM-SHA-256"),
        ("clients --entity-default", "consumer_byte_rate=100000000", "consumer_byte_rate"),
        ("ips --entity-name 192.0.2.1", "connection_creation_rate=5", "connection_creation_rate"),
        ("groups --entity-name tuned", "consumer.session.timeout.ms=50000", "consumer.session.timeout.ms"),
    ]:
        command = f"configs --entity-type {entity}"
        tools.once(f"{command} --alter --add-config {pairs}", "Completed")
        tools.settle(f"{command} --describe", key)
        tools.once(f"{command} --alter --delete-config {key}", "Completed")
    tools.once("configs --entity-type topics --entity-name tuned --alter --add-config no.such.key=1", "InvalidConfiguration")
    tools.once("configs --entity-type brokers --entity-name 1 --alter --add-config log.dirs=/data", "InvalidRequest")
    tools.once("configs --entity-type brokers --entity-name 1 --alter --add-config num.io.threads=0", "exit 1")
    tools.once("client-metrics --alter --name all --metrics org.apache --interval 60000", "Altered")
    tools.settle("client-metrics --list", "all")
    tools.once("client-metrics --delete --name all", "Deleted")


def verdicts(tools: ToolPair) -> None:
    """Purlin accepts each broker setting that Kafka can change, or says what to do instead."""
    schemas = load_schemas(kafka.clients_jar())
    theirs, ours = (Client(addresses(cluster.ports[:1]), schemas) for cluster in tools.clusters)
    broker = {"ResourceType": BROKER, "ResourceName": "1"}
    described = theirs.call("DescribeConfigs", 4, {"Resources": [broker | {"ConfigurationKeys": None}]})["Results"][0]["Configs"]
    values = {row["Name"]: row["Value"] for row in described if not row["ReadOnly"]} | dict.fromkeys(RATES)
    assert len(values) > 100, values
    missing = []
    for name, value in values.items():
        change = {"Name": name, "ConfigOperation": 0, "Value": "1000" if value is None else value}
        # Some can only be set for one broker, and others only for all.
        requests = [{"Resources": [broker | {"ResourceName": scope, "Configs": [change]}], "ValidateOnly": True} for scope in ("1", "")]
        results = [ours.call("IncrementalAlterConfigs", 1, request)["Responses"][0] for request in requests]
        if all(result["ErrorCode"] and "while the node runs: " not in result["ErrorMessage"] for result in results):
            missing.append(f"{name}: {results[0]['ErrorMessage']}")
    theirs.close()
    ours.close()
    if missing:
        raise Diverged("\n".join(["settings without a verdict in src/core/settings:", *missing]))


def await_cordon(tools: ToolPair, is_set: bool) -> None:
    """Kafka's controller learns of a cordon with the broker's next heartbeat."""
    request = {"Topics": [{"Name": "probe", "NumPartitions": 1, "ReplicationFactor": 3}], "timeoutMs": 10_000, "validateOnly": True}
    with contextlib.closing(Client(addresses(tools.clusters[0].ports[:1]), load_schemas(kafka.clients_jar()))) as client:
        machine.until("the cordon", lambda: bool(client.call("CreateTopics", 7, request)["Topics"][0]["ErrorCode"]) == is_set, 0.1, SETTLE_S)


def cordons(tools: ToolPair) -> None:
    create(tools, "before", "1:2")
    broker = "configs --entity-type brokers --entity-name 3"
    tools.once(f"{broker} --alter --add-config cordoned.log.dirs=*", "Completed")
    try:
        await_cordon(tools, True)
        tools.once("topics --create --topic everywhere --replication-factor 3", "InvalidReplicationFactor")
        tools.once("topics --create --topic there --replica-assignment 1:3", "InvalidReplicaAssignment")
        tools.once("topics --create --topic beside --partitions 6 --replication-factor 2", "Created")
        tools.settle("topics --describe --topic beside", "Partition: 5", only=r"Replicas: [12],[12]()\s")
        tools.once("reassign-partitions --execute --reassignment-json-file FILE", "exit 1", file=plan("before", 1, 3))
    finally:
        tools.once(f"{broker} --alter --delete-config cordoned.log.dirs", "Completed")
    await_cordon(tools, False)


def records(tools: ToolPair) -> None:
    create(tools, "visits", "1:2:3,2:3:1", records=20)
    for time, offset in [("latest", 20), ("earliest", 0), ("earliest-local", 0), ("0", 0)]:
        tools.settle(f"get-offsets --topic visits --time {time}", f"visits:0:{offset}")
    for offset, expect in [(5, "low_watermark: 5"), (99, "OffsetOutOfRange")]:
        file = {"version": 1, "partitions": [{"topic": "visits", "partition": 0, "offset": offset}]}
        tools.once("delete-records --offset-json-file FILE", expect, file=file)
    tools.settle("get-offsets --topic-partitions visits:0 --time earliest", "visits:0:5")
    tools.settle("console-consumer --topic visits --partition 0 --offset earliest --max-messages 15 --timeout-ms 20000", "record 19")
    tools.settle("log-dirs --describe --topic-list visits", "visits-1", only=r'"broker":\d|"partition":"[^"]+"|"isFuture":\w+|"error":\w+')


def groups(tools: ToolPair) -> None:
    create(tools, "read", "1:2:3", records=20)
    group = "consumer-groups --group readers"
    tools.settle(f"{group} --reset-offsets --topic read --to-offset 5 --execute", r"read +0 +5")
    tools.settle(f"{group} --describe", r"5 +20 +15")
    tools.settle(f"{group} --describe --state", "Empty", only=r"Empty +\d+")
    tools.settle(f"{group} --reset-offsets --all-topics --shift-by 3 --dry-run --export", "read,0,8")
    tools.settle("consumer-groups --list --state --type", "readers", only=r"^readers +(\w+) +(\w+)")
    tools.settle("groups --list", "readers", only=r"^readers +(\w+)")
    tools.once(f"{group} --delete-offsets --topic read", "Successful")
    tools.once(f"{group} --delete", OK)
    tools.settle("consumer-groups --describe --group nobody", "GroupIdNotFound")
    tools.settle("share-groups --list", OK)
    tools.settle("streams-groups --list", OK)


def reassignments(tools: ToolPair) -> None:
    create(tools, "moved", "1:2", records=20)
    command = "reassign-partitions --reassignment-json-file FILE"
    throttles = "--throttle 50000000 --replica-alter-log-dirs-throttle 40000000"
    file = plan("moved", 2, 3, 1)
    tools.once(f"{command} --execute --disallow-replication-factor-change", "exit 1", file=file)
    tools.once(f"{command} --execute --throttle 50000000", "Successfully started", file=file, only="^The .*|^Success.*")
    tools.settle("configs --entity-type topics --entity-name moved --describe", "follower.replication.throttled.replicas=0:3")
    tools.settle("configs --entity-type brokers --entity-name 3 --describe", "throttled.rate=50000000", only=r"^ +(\S+\.rate=\d+)")
    tools.settle(f"{command} --verify --preserve-throttles", "is completed", file=file)
    tools.once(f"{command} --verify", "Clearing topic-level", file=file)
    tools.settle("reassign-partitions --list", "No partition reassignments")
    tools.once(f"{command} --cancel", "None of the specified", file=file)
    tools.once(f"{command} --execute", "exit 1", file=plan("moved", 9))
    # Only a plan that names a directory makes the tool set the rate between directories.
    file = {"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [2, 3, 1], "log_dirs": ["any", "any", "LOG_DIR"]}]}
    tools.once(f"{command} --execute {throttles}", "replica-alter-dir throttle", file=file, only="^The .*|^Successfully started")
    tools.settle("configs --entity-type brokers --entity-name 1 --describe", "per.second=40000000", only=r"^ +(\S+\.per\.second=\d+)")
    tools.settle(f"{command} --verify", "Clearing broker-level", file=file)
    election = "leader-election --election-type preferred --topic moved --partition"
    tools.once(f"{election} 0", OK, only=OK)
    tools.settle(f"{election} 0", "already elected")
    tools.settle("topics --describe --topic moved", "Leader: 2", only=r"Leader: \d\s+Replicas: \S+")
    tools.once(f"{election} 7", "UnknownTopicOrPartition")


def transactions(tools: ToolPair) -> None:
    create(tools, "ledger", "2:1:3")
    load = "--topic ledger --num-records 5 --record-size 10 --throughput -1 --transactional-id clerk --transaction-duration-ms 600000"
    tools.once(f"producer-perf-test {load}", "5 records sent", only=r"^5 records sent")
    tools.settle("transactions list", "CompleteCommit", only=r"^clerk\s.*\s(\w+)\s*$")
    tools.settle("transactions describe --transactional-id clerk", "CompleteCommit", only=r"clerk|Complete\w+")
    for broker in ("", "--broker-id 1", "--broker-id 2"):
        # The columns after the producer's id, without the coordinator's epoch and the time.
        row = r"^\d+\s+(\d+)\s+\d+\s+(-?\d+)\s+\d+\s+(\w+)"
        tools.settle(f"transactions describe-producers --topic ledger --partition 0 {broker}", "None", only=row)
    for scope in ("--broker-id 1", "--broker-id 3", "--topic ledger"):
        tools.settle(f"transactions find-hanging {scope}", OK)
    tools.once("transactions abort --topic ledger --partition 0 --start-offset 0", "exit 1")
    tools.once("transactions forceTerminateTransaction --transactionalId clerk", OK)


def access(tools: ToolPair) -> None:
    rights = "--allow-principal User:alice --consumer --topic pay --group payers --resource-pattern-type prefixed"
    tools.once(f"acls --add {rights}", "Adding ACLs", only="^Adding.*")
    tools.settle("acls --list", "payers")
    tools.settle("acls --list --topic payments --resource-pattern-type match", "DESCRIBE")
    tools.once(f"acls --remove --force {rights}", OK)
    tools.settle("acls --list", r"\Aexit 0\s*\Z")
    for action in ("--describe", "--create --max-life-time-period -1", "--renew --renew-time-period 1 --hmac AAAA", "--expire --expiry-time-period 1 --hmac AAAA"):
        tools.once(f"delegation-tokens --command-config FILE {action}", "UnsupportedByAuthentication")


def cluster(tools: ToolPair) -> None:
    tools.settle("cluster cluster-id SERVER", "Cluster ID")
    tools.settle("cluster list-endpoints SERVER", "unfenced")
    tools.settle("metadata-quorum describe --status", "LeaderId", only=r'^\w+:|"id": \d')
    tools.settle("metadata-quorum describe --replication", "Follower", only=r"\b(Leader|Follower|Observer)\s*$")
    tools.settle("features describe", "group.version", only=r"Feature: ((?:group|transaction|streams)\.version).*FinalizedVersionLevel: (\d)")
    tools.settle("broker-api-versions", "DelegationToken", only=r"\w+DelegationToken\(\d+\): \d to \d")


def outage(tools: ToolPair) -> None:
    """Stops a node, and starts it again."""
    create(tools, "led", "3:1:2", records=20)
    election = "leader-election --topic led --partition 0 --election-type"
    tools.on_both(lambda one: one.kill(3, signal.SIGTERM))
    tools.settle("topics --describe --topic led --under-replicated-partitions", "Partition: 0", only=r"Replicas: \S+|Isr: [12],[12]()\s")
    tools.settle("cluster list-endpoints SERVER --include-fenced-brokers", r"\bfenced")
    tools.once(f"{election} preferred", "PreferredLeaderNotAvailable")
    tools.once(f"{election} unclean", "already elected")
    # A process ends with the thread that started it, so this cannot use `on_both`.
    for one in tools.clusters:
        one.launch(3)
        one.wait(3)
    tools.settle("topics --describe --topic led --under-replicated-partitions", r"\Aexit 0\n(?!\s*Topic)")
    tools.once(f"{election} preferred", OK, only=OK)
    tools.settle("topics --describe --topic led", "Leader: 3", only=r"Leader: \d")


QUICK = [topics, configs, verdicts, records, groups, reassignments, transactions, access, cluster, cordons]
#: These run on demand.
SLOW = [outage]
