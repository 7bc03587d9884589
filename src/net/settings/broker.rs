//! The broker configs that tools read or change.
//!
//! Not all of Kafka's: those that clients, operators' tools and dashboards ask for, and those that
//! stand behind topic configs. Some of these change nothing here, and their text says so.

use super::definition::{ConfigDef, ConfigKind, Dynamic, Valid};
use super::setting::{Listed, Owner, Safer, Setting};
use super::topic::{CLEANUP_POLICIES, COMPRESSION_TYPES, RECORD_BYTES_UNLIMITED};
use crate::limits::PAGE_CACHE_BYTES_MIN;
use crate::security::access::AUTHORIZERS;
use crate::types::direct_writes::DirectWrites;
use crate::types::version::Feature;
use ConfigKind::{Boolean, Double, Int, List, Long, Short, String as Text};
use Dynamic::{ClusterWide, PerBroker, ReadOnly};

const fn define(
    name: &'static str,
    kind: ConfigKind,
    default: Option<&'static str>,
    valid: Valid,
    dynamic: Dynamic,
    doc: &'static str,
) -> Setting {
    Setting::new(ConfigDef { name, kind, default, valid, synonyms: &[], dynamic, doc })
}

/// The assignors of consumer groups.
const ASSIGNORS: &[&str] = &["uniform", "range"];
const SECURITY_PROTOCOLS: &[&str] = &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
const NEVER: &str = "9223372036854775807";
const FROM_0: Valid = Valid::AtLeast(0);
const FROM_1: Valid = Valid::AtLeast(1);
const LARGEST: Safer = Safer::Largest { unlimited: -1 };

/// Sorted by name.
#[rustfmt::skip]
pub(super) const ROWS: &[Setting] = &[
    define("advertised.listeners", Text, None, Valid::Any, PerBroker,
        "Where clients are told to connect, as NAME://HOST:PORT for each listener. A change to a running node lasts until its restart.")
        .since(Feature::DynamicListeners),
    define("allow.everyone.if.no.acl.found", Boolean, Some("false"), Valid::Any, ReadOnly,
        "Whether everyone may use a resource that has no ACLs."),
    define("authorizer.class.name", Text, Some(""), Valid::OneOf(AUTHORIZERS), ReadOnly,
        "Set it to standard to enforce ACLs. Kafka's class names mean the same."),
    define("auto.create.topics.enable", Boolean, Some("true"), Valid::Any, ReadOnly,
        "Create a topic when a client first requests it.")
        .reloadable(),
    define("auto.leader.rebalance.enable", Boolean, Some("true"), Valid::Any, ReadOnly,
        "Whether leadership goes back to preferred replicas by itself."),
    define("broker.heartbeat.interval.ms", Int, Some("100"), FROM_1, ReadOnly,
        "Milliseconds between two heartbeats to the controller."),
    define("broker.id", Int, Some("-1"), Valid::Any, ReadOnly,
        "This node's id, under its old name.")
        .owner(Owner::Derived),
    define("broker.rack", Text, None, Valid::Any, ReadOnly,
        "This node's rack."),
    define("broker.session.timeout.ms", Int, Some("1000"), FROM_1, ReadOnly,
        "Milliseconds of silence after which the controller fences a broker."),
    define("cluster.id", Text, None, Valid::Any, ReadOnly,
        "The cluster's id.")
        .owner(Owner::Derived),
    define("compression.gzip.level", Int, Some("-1"), Valid::DefaultOrBetween(-1, 1, 9), ClusterWide,
        "Default of the topic config of this name."),
    define("compression.lz4.level", Int, Some("9"), Valid::Between(1, 17), ClusterWide,
        "Default of the topic config of this name.")
        .unused(),
    define("compression.type", Text, Some("producer"), Valid::OneOf(COMPRESSION_TYPES), ClusterWide,
        "Default of the topic config of this name."),
    define("compression.zstd.level", Int, Some("3"), Valid::Between(-131_072, 22), ClusterWide,
        "Default of the topic config of this name."),
    define("connection.failed.authentication.delay.ms", Int, Some("100"), Valid::Between(0, 5000), ReadOnly,
        "Milliseconds by which the response to a failed login is delayed."),
    define("connections.max.idle.ms", Long, Some("600000"), Valid::Any, ReadOnly,
        "Milliseconds after which a silent connection is closed."),
    define("connections.max.reauth.ms", Long, Some("0"), FROM_0, ReadOnly,
        "Milliseconds after which a SASL client must authenticate again; 0 for never."),
    define("controlled.shutdown.enable", Boolean, Some("true"), Valid::Any, ReadOnly,
        "Whether a stopping node hands its partitions over first. Accepted, but has no effect.")
        .unused(),
    define("default.replication.factor", Int, Some("1"), FROM_1, ReadOnly,
        "Default replication factor of new topics. If unset, one replica per broker, up to 3.")
        .reloadable(),
    define("delete.topic.enable", Boolean, Some("true"), Valid::Any, ReadOnly,
        "Whether topics can be deleted.")
        .reloadable(),
    define("errors.deadletterqueue.auto.create.topics.enable", Boolean, Some("false"), Valid::Any, ClusterWide,
        "Create a share group's dead-letter topic when it is first needed.")
        .since(Feature::ShareGroups),
    define("errors.deadletterqueue.topic.name.prefix", Text, Some("dlq."), Valid::Any, ClusterWide,
        "The prefix that the names of dead-letter topics must have.")
        .since(Feature::ShareGroups),
    define("fetch.max.bytes", Int, Some("57671680"), Valid::AtLeast(1024), ReadOnly,
        "Bytes of the largest fetch response."),
    define("follower.replication.throttled.rate", Long, Some("134217728"), FROM_1, ClusterWide,
        "Bytes a second that replicas which are far behind may fetch.")
        .reloadable(),
    define("group.consumer.assignors", List, Some("uniform,range"), Valid::ListOf(ASSIGNORS), ReadOnly,
        "How partitions can be spread over the members of consumer groups; the first is the default."),
    define("group.consumer.heartbeat.interval.ms", Int, Some("5000"), FROM_1, ReadOnly,
        "Milliseconds between two heartbeats of a member of a consumer group."),
    define("group.consumer.max.heartbeat.interval.ms", Int, Some("15000"), FROM_1, ReadOnly,
        "Upper bound of the group config consumer.heartbeat.interval.ms."),
    define("group.consumer.max.session.timeout.ms", Int, Some("60000"), FROM_1, ReadOnly,
        "Upper bound of the group config consumer.session.timeout.ms."),
    define("group.consumer.max.size", Int, Some("2147483647"), FROM_1, ReadOnly,
        "Members that one consumer group may have."),
    define("group.consumer.migration.policy", Text, Some("bidirectional"),
        Valid::OneOf(&["bidirectional", "upgrade", "downgrade", "disabled"]), ReadOnly,
        "Whether groups may change between the classic and the consumer protocol while they run."),
    define("group.consumer.min.heartbeat.interval.ms", Int, Some("5000"), FROM_1, ReadOnly,
        "Lower bound of the group config consumer.heartbeat.interval.ms."),
    define("group.consumer.min.session.timeout.ms", Int, Some("45000"), FROM_1, ReadOnly,
        "Lower bound of the group config consumer.session.timeout.ms."),
    define("group.consumer.session.timeout.ms", Int, Some("45000"), FROM_1, ReadOnly,
        "Milliseconds of silence after which a member is put out of a consumer group."),
    define("group.coordinator.rebalance.protocols", List, Some("classic,consumer,streams"),
        Valid::ListOf(&["classic", "consumer", "share", "streams"]), ReadOnly,
        "The protocols by which members may join a group. It must have classic. Share groups are always served."),
    define("group.initial.rebalance.delay.ms", Int, Some("3000"), Valid::Any, ReadOnly,
        "Milliseconds that a new group waits for more members; if unset, a single node waits only when a subscribed topic does not exist yet."),
    define("group.max.session.timeout.ms", Int, Some("1800000"), Valid::Any, ReadOnly,
        "Longest session timeout that a group member may ask for, in milliseconds."),
    define("group.max.size", Int, Some("2147483647"), FROM_1, ReadOnly,
        "Members that one group may have."),
    define("group.min.session.timeout.ms", Int, Some("6000"), Valid::Any, ReadOnly,
        "Shortest session timeout that a group member may ask for, in milliseconds."),
    define("group.share.assignment.interval.ms", Int, Some("1000"), FROM_0, ReadOnly,
        "Default of the group config share.assignment.interval.ms."),
    define("group.share.assignors", List, Some("simple"), Valid::Any, ReadOnly,
        "Accepted, but has no effect: share groups always use the simple assignor.")
        .unused(),
    define("group.share.delivery.count.limit", Int, Some("5"), Valid::Between(2, 10), ReadOnly,
        "Default of the group config share.delivery.count.limit."),
    define("group.share.heartbeat.interval.ms", Int, Some("5000"), FROM_1, ReadOnly,
        "Default of the group config share.heartbeat.interval.ms."),
    define("group.share.max.assignment.interval.ms", Int, Some("15000"), FROM_0, ReadOnly,
        "Upper bound of the group config share.assignment.interval.ms."),
    define("group.share.max.delivery.count.limit", Int, Some("10"), Valid::Between(5, 25), ReadOnly,
        "Upper bound of the group config share.delivery.count.limit."),
    define("group.share.max.heartbeat.interval.ms", Int, Some("15000"), FROM_1, ReadOnly,
        "Upper bound of the group config share.heartbeat.interval.ms."),
    define("group.share.max.partition.max.record.locks", Int, Some("4000"), Valid::Between(2_000, 10_000), ReadOnly,
        "Upper bound of the group config share.partition.max.record.locks."),
    define("group.share.max.record.lock.duration.ms", Int, Some("60000"), Valid::Between(30_000, 3_600_000), ReadOnly,
        "Upper bound of the group config share.record.lock.duration.ms."),
    define("group.share.max.session.timeout.ms", Int, Some("60000"), FROM_1, ReadOnly,
        "Upper bound of the group config share.session.timeout.ms."),
    define("group.share.max.share.sessions", Int, Some("2000"), FROM_1, ReadOnly,
        "Share sessions that this node keeps: one for each member that fetches from it."),
    define("group.share.max.size", Int, Some("200"), Valid::Between(1, 1_000), ReadOnly,
        "Members that one share group may have."),
    define("group.share.min.assignment.interval.ms", Int, Some("0"), FROM_0, ReadOnly,
        "Lower bound of the group config share.assignment.interval.ms."),
    define("group.share.min.delivery.count.limit", Int, Some("2"), Valid::Between(2, 5), ReadOnly,
        "Lower bound of the group config share.delivery.count.limit."),
    define("group.share.min.heartbeat.interval.ms", Int, Some("5000"), FROM_1, ReadOnly,
        "Lower bound of the group config share.heartbeat.interval.ms."),
    define("group.share.min.partition.max.record.locks", Int, Some("100"), Valid::Between(100, 2_000), ReadOnly,
        "Lower bound of the group config share.partition.max.record.locks."),
    define("group.share.min.record.lock.duration.ms", Int, Some("15000"), Valid::Between(1_000, 30_000), ReadOnly,
        "Lower bound of the group config share.record.lock.duration.ms."),
    define("group.share.min.session.timeout.ms", Int, Some("45000"), FROM_1, ReadOnly,
        "Lower bound of the group config share.session.timeout.ms."),
    define("group.share.partition.max.record.locks", Int, Some("2000"), Valid::Between(100, 10_000), ReadOnly,
        "Default of the group config share.partition.max.record.locks."),
    define("group.share.record.lock.duration.ms", Int, Some("30000"), Valid::Between(1_000, 3_600_000), ReadOnly,
        "Default of the group config share.record.lock.duration.ms."),
    define("group.share.session.timeout.ms", Int, Some("45000"), FROM_1, ReadOnly,
        "Default of the group config share.session.timeout.ms."),
    define("group.streams.assignment.interval.ms", Int, Some("1000"), FROM_0, ReadOnly,
        "Default of the group config streams.assignment.interval.ms."),
    define("group.streams.heartbeat.interval.ms", Int, Some("5000"), FROM_1, ReadOnly,
        "Default of the group config streams.heartbeat.interval.ms."),
    define("group.streams.initial.rebalance.delay.ms", Int, Some("3000"), FROM_0, ReadOnly,
        "Default of the group config streams.initial.rebalance.delay.ms."),
    define("group.streams.max.assignment.interval.ms", Int, Some("15000"), FROM_0, ReadOnly,
        "Upper bound of the group config streams.assignment.interval.ms."),
    define("group.streams.max.heartbeat.interval.ms", Int, Some("15000"), FROM_1, ReadOnly,
        "Upper bound of the group config streams.heartbeat.interval.ms."),
    define("group.streams.max.session.timeout.ms", Int, Some("60000"), FROM_1, ReadOnly,
        "Upper bound of the group config streams.session.timeout.ms."),
    define("group.streams.max.size", Int, Some("1000"), FROM_1, ReadOnly,
        "Members that one streams group may have, up to 1,000."),
    define("group.streams.max.standby.replicas", Int, Some("2"), FROM_0, ReadOnly,
        "Upper bound of the group config streams.num.standby.replicas."),
    define("group.streams.min.assignment.interval.ms", Int, Some("0"), FROM_0, ReadOnly,
        "Lower bound of the group config streams.assignment.interval.ms."),
    define("group.streams.min.heartbeat.interval.ms", Int, Some("5000"), FROM_1, ReadOnly,
        "Lower bound of the group config streams.heartbeat.interval.ms."),
    define("group.streams.min.session.timeout.ms", Int, Some("45000"), FROM_1, ReadOnly,
        "Lower bound of the group config streams.session.timeout.ms."),
    define("group.streams.num.standby.replicas", Int, Some("0"), FROM_0, ReadOnly,
        "Default of the group config streams.num.standby.replicas."),
    define("group.streams.rack.aware.assignment.tags", List, Some(""), Valid::Any, ReadOnly,
        "Default of the group config streams.rack.aware.assignment.tags."),
    define("group.streams.session.timeout.ms", Int, Some("45000"), FROM_1, ReadOnly,
        "Default of the group config streams.session.timeout.ms."),
    define("leader.imbalance.check.interval.seconds", Long, Some("300"), FROM_1, ReadOnly,
        "Seconds between two looks at the balance of leaders."),
    define("leader.imbalance.per.broker.percentage", Int, Some("10"), Valid::Any, ReadOnly,
        "Share of partitions led by others than the preferred replica that sets off a rebalance. Accepted, but has no effect.")
        .unused(),
    define("leader.replication.throttled.rate", Long, Some(NEVER), FROM_0, ClusterWide,
        "Accepted, but has no effect: followers throttle themselves.")
        .unused(),
    define("listener.security.protocol.map", Text, None, Valid::Any, ReadOnly,
        "NAME:PROTOCOL for each listener that is not named after its security protocol."),
    define("listeners", Text, None, Valid::Any, ReadOnly,
        "The client listeners, as NAME://HOST:PORT; if unset, one at --kafka."),
    define("log.cleaner.backoff.ms", Long, Some("15000"), FROM_0, ClusterWide,
        "Milliseconds that compaction rests when there is nothing to do.")
        .reloadable(),
    define("log.cleaner.dedupe.buffer.size", Long, Some("134217728"), FROM_1, ClusterWide,
        "Bytes of memory that compaction may take for the keys of a log; taken as needed.")
        .reloadable(),
    define("log.cleaner.delete.retention.ms", Long, Some("86400000"), FROM_0, ClusterWide,
        "Default of the topic config delete.retention.ms.")
        .deletes(LARGEST),
    define("log.cleaner.enable", Boolean, Some("true"), Valid::Any, ReadOnly,
        "Whether compacted topics are compacted."),
    define("log.cleaner.io.max.bytes.per.second", Double, Some("1.7976931348623157E308"),
        Valid::BetweenFractions(1.0, f64::MAX), ClusterWide,
        "Bytes a second that compaction reads and writes at most, both together.")
        .reloadable(),
    define("log.cleaner.max.compaction.lag.ms", Long, Some(NEVER), FROM_1, ClusterWide,
        "Default of the topic config max.compaction.lag.ms.")
        .deletes(LARGEST),
    define("log.cleaner.min.cleanable.ratio", Double, Some("0.5"),
        Valid::BetweenFractions(0.0, 1.0), ClusterWide,
        "Default of the topic config min.cleanable.dirty.ratio."),
    define("log.cleaner.min.compaction.lag.ms", Long, Some("0"), FROM_0, ClusterWide,
        "Default of the topic config min.compaction.lag.ms.")
        .deletes(LARGEST),
    define("log.cleaner.threads", Int, Some("1"), FROM_0, ClusterWide,
        "Kafka's threads that compact. Not a setting here: one log is compacted at a time.")
        .unused(),
    define("log.cleanup.policy", List, Some("delete"), Valid::ListOf(CLEANUP_POLICIES), ClusterWide,
        "Default of the topic config cleanup.policy.")
        .deletes(Safer::Shared),
    define("log.dir", Text, None, Valid::Any, ReadOnly,
        "The data directory.")
        .owner(Owner::Derived),
    define("log.dirs", Text, None, Valid::Any, ReadOnly,
        "The data directories.")
        .owner(Owner::Derived),
    define("log.flush.interval.messages", Long, Some(NEVER), FROM_1, ClusterWide,
        "Default of the topic config flush.messages.")
        .unused(),
    define("log.flush.interval.ms", Long, None, Valid::Any, ClusterWide,
        "Default of the topic config flush.ms.")
        .unused(),
    define("log.flush.offset.checkpoint.interval.ms", Int, Some("60000"), FROM_0, ReadOnly,
        "Milliseconds between two checkpoints of flushed offsets."),
    define("log.flush.scheduler.interval.ms", Long, Some(NEVER), Valid::Any, ReadOnly,
        "Milliseconds between two looks for logs that are due for a sync. Accepted, but has no effect.")
        .unused(),
    define("log.index.interval.bytes", Int, Some("4096"), FROM_0, ClusterWide,
        "Default of the topic config index.interval.bytes."),
    define("log.index.size.max.bytes", Int, Some("10485760"), Valid::AtLeast(4), ClusterWide,
        "Default of the topic config segment.index.bytes."),
    define("log.local.retention.bytes", Long, Some("-2"), Valid::AtLeast(-2), ClusterWide,
        "Default of the topic config local.retention.bytes.")
        .deletes(Safer::Largest { unlimited: -2 }),
    define("log.local.retention.ms", Long, Some("-2"), Valid::AtLeast(-2), ClusterWide,
        "Default of the topic config local.retention.ms.")
        .deletes(Safer::Largest { unlimited: -2 }),
    define("log.message.timestamp.after.max.ms", Long, Some("3600000"), FROM_0, ClusterWide,
        "Default of the topic config message.timestamp.after.max.ms."),
    define("log.message.timestamp.before.max.ms", Long, Some(NEVER), FROM_0, ClusterWide,
        "Default of the topic config message.timestamp.before.max.ms."),
    define("log.message.timestamp.type", Text, Some("CreateTime"),
        Valid::OneOf(&["CreateTime", "LogAppendTime"]), ClusterWide,
        "Default of the topic config message.timestamp.type.")
        .deletes(Safer::Majority { tie: "LogAppendTime" }),
    define("log.preallocate", Boolean, Some("false"), Valid::Any, ClusterWide,
        "Default of the topic config preallocate.")
        .unused(),
    define("log.remote.copy.lag.bytes", Long, Some("-1"), Valid::AtLeast(-1), ClusterWide,
        "Default of the topic config remote.copy.lag.bytes.")
        .since(Feature::KafkaConfigs),
    define("log.remote.copy.lag.ms", Long, Some("0"), Valid::AtLeast(-1), ClusterWide,
        "Default of the topic config remote.copy.lag.ms.")
        .since(Feature::KafkaConfigs),
    define("log.retention.bytes", Long, Some("-1"), Valid::Any, ClusterWide,
        "Default of the topic config retention.bytes.")
        .deletes(LARGEST),
    define("log.retention.check.interval.ms", Long, Some("300000"), FROM_1, ReadOnly,
        "Milliseconds between two looks for segments past their retention."),
    define("log.retention.hours", Int, Some("168"), Valid::Any, ReadOnly,
        "Default of the topic config retention.ms, in hours."),
    define("log.retention.minutes", Int, None, Valid::Any, ReadOnly,
        "Default of the topic config retention.ms, in minutes."),
    define("log.retention.ms", Long, None, Valid::AtLeast(-1), ClusterWide,
        "Default of the topic config retention.ms.")
        .deletes(LARGEST),
    define("log.roll.hours", Int, Some("168"), FROM_1, ReadOnly,
        "Default of the topic config segment.ms, in hours."),
    define("log.roll.jitter.hours", Int, Some("0"), FROM_0, ReadOnly,
        "Default of the topic config segment.jitter.ms, in hours.")
        .unused(),
    define("log.roll.jitter.ms", Long, None, FROM_0, ClusterWide,
        "Default of the topic config segment.jitter.ms.")
        .unused(),
    define("log.roll.ms", Long, None, FROM_1, ClusterWide,
        "Default of the topic config segment.ms."),
    define("log.segment.bytes", Int, Some("1073741824"), Valid::AtLeast(14), ClusterWide,
        "Default of the topic config segment.bytes."),
    define("log.segment.delete.delay.ms", Long, Some("60000"), FROM_0, ClusterWide,
        "Default of the topic config file.delete.delay.ms.")
        .unused(),
    define("max.connections", Int, Some("2147483647"), FROM_0, ClusterWide,
        "Client connections that this node accepts; the open file limit may lower it.")
        .reloadable(),
    define("max.connections.per.ip", Int, Some("2147483647"), FROM_0, ClusterWide,
        "Client connections that this node takes from one address.")
        .reloadable(),
    define("max.decompressed.message.bytes", Int, Some("2147483639"),
        Valid::Between(1, RECORD_BYTES_UNLIMITED), ClusterWide,
        "Default of the topic config of this name.")
        .since(Feature::KafkaConfigs),
    define("max.incremental.fetch.session.cache.slots", Int, Some("1000"), FROM_0, ReadOnly,
        "Fetch sessions that this node keeps. Accepted, but has no effect.")
        .unused(),
    define("message.max.bytes", Int, Some("1048588"), FROM_0, ClusterWide,
        "Default of the topic config max.message.bytes."),
    define("min.insync.replicas", Int, Some("1"), FROM_1, ClusterWide,
        "Default of the topic config of this name; the same for all brokers.")
        .owner(Owner::TopicOrCluster),
    define("node.id", Int, None, Valid::Any, ReadOnly,
        "This node's id.")
        .owner(Owner::Derived),
    define("num.io.threads", Int, Some("8"), FROM_1, ReadOnly,
        "Kafka's threads for requests. Not a setting here: requests are tasks.")
        .unused(),
    define("num.network.threads", Int, Some("3"), FROM_1, ReadOnly,
        "Kafka's threads for connections. Not a setting here: connections are tasks.")
        .unused(),
    define("num.partitions", Int, Some("1"), FROM_1, ReadOnly,
        "Default number of partitions of new topics.")
        .reloadable(),
    define("num.recovery.threads.per.data.dir", Int, Some("2"), FROM_1, ClusterWide,
        "Threads that recover logs at the start. Accepted, but has no effect.")
        .unused(),
    define("num.replica.fetchers", Int, Some("1"), Valid::Any, ClusterWide,
        "Fetchers per leader node. Accepted, but has no effect.")
        .unused(),
    define("offset.metadata.max.bytes", Int, Some("4096"), Valid::Any, ReadOnly,
        "Bytes of the note that a consumer may leave with an offset."),
    define("offsets.retention.check.interval.ms", Long, Some("600000"), FROM_1, ReadOnly,
        "Milliseconds between two looks for offsets past their retention."),
    define("offsets.retention.minutes", Int, Some("10080"), FROM_1, ReadOnly,
        "Minutes that the offsets of an empty group are kept.")
        .deletes(LARGEST),
    define("offsets.topic.num.partitions", Int, Some("50"), FROM_1, ReadOnly,
        "Partitions of the topic that holds groups and offsets, if it has to be made; where it is not set, 10 in a cluster of one node."),
    define("offsets.topic.replication.factor", Short, Some("3"), FROM_1, ReadOnly,
        "Replicas of the topic that holds groups and offsets; where it is not set, one per node, up to 3, also of nodes that come later."),
    define("offsets.topic.segment.bytes", Int, Some("104857600"), FROM_1, ReadOnly,
        "Bytes of a segment of that topic, if it has to be made."),
    define("process.roles", List, Some("broker,controller"), Valid::Any, ReadOnly,
        "Every node is both.")
        .owner(Owner::Derived),
    define("producer.id.expiration.ms", Int, Some("86400000"), FROM_1, ClusterWide,
        "Milliseconds after which a silent producer's state is forgotten.")
        .reloadable().deletes(LARGEST),
    define("purlin.advertised.proxy.enable", Boolean, Some("false"), Valid::Any, ClusterWide,
        "Whether the advertised addresses belong to a proxy that routes each request to the right node, so that nodes may share one.")
        .reloadable().since(Feature::SelfHealing),
    define("purlin.audit.bytes.per.second", Long, Some("4194304"), FROM_0, ClusterWide,
        "Read rate of each node for the background audit, which compares replicas; 0 turns it off.")
        .reloadable().since(Feature::ReplicaAudit),
    define("purlin.audit.interval.ms", Long, Some("300000"), FROM_0, ClusterWide,
        "Milliseconds between the end of one pass of the background audit and the next.")
        .reloadable().since(Feature::ReplicaAudit),
    define("purlin.console.actions.enable", Boolean, None, Valid::Any, ReadOnly,
        "Whether the console may change the cluster. If not set, it may for users who log in, and in `purlin dev`."),
    define("purlin.console.remote.records.enable", Boolean, Some("false"), Valid::Any, ReadOnly,
        "Whether the console of a node without security serves record contents to other machines, and not only on loopback."),
    define(DirectWrites::CONFIG, Text, Some("followers"), Valid::OneOf(DirectWrites::NAMES), ReadOnly,
        "The replicas whose large writes bypass the page cache while no reader of their partition is behind."),
    define("purlin.disk.timeout.ms", Long, Some("3000"), Valid::AtLeast(500), ClusterWide,
        "Milliseconds that a disk operation may take before the node gives up leadership and leaves its ISRs.")
        .reloadable().since(Feature::DiskDemotion),
    define("purlin.drain", Boolean, Some("false"), Valid::Any, PerBroker,
        "Whether this broker is being drained: it leads nothing that another in-sync replica can lead.")
        .owner(Owner::Command("purlin node drain")),
    define("purlin.election.wait.ms", Long, Some("300000"), Valid::AtLeast(-1), ClusterWide,
        "Milliseconds that a partition waits after an outage for a second replica that was in sync; -1 waits for ever.")
        .owner(Owner::Cluster).since(Feature::Witnesses),
    define("purlin.maintenance", Boolean, Some("false"), Valid::Any, PerBroker,
        "Whether this broker is in maintenance: it is drained, and is not replaced while it is down.")
        .owner(Owner::Command("purlin node maintenance")).since(Feature::SelfHealing),
    define(crate::types::memory::CONFIG, Long, None, Valid::AtLeast(crate::types::memory::BYTES_MIN.cast_signed()), ReadOnly,
        "Memory that the node's caches, buffers and pools are sized for. If not set: three quarters of the container's limit, or of the machine."),
    define("purlin.metadata.cold.start.quorum", Text, Some("known"), Valid::OneOf(&["known", "all", "majority"]), ReadOnly,
        "Whom a voter hears before it stands for election after an outage. known: a silent voter or the learners, for up to 5 minutes; all: every voter, however long; majority: nobody else."),
    define("purlin.metadata.election.timeout.ms", Int, Some("400"), Valid::AtLeast(100), ReadOnly,
        "Milliseconds without contact before voters may replace the controller. The other quorum timeouts are multiples of it."),
    define("purlin.metadata.heartbeat.interval.ms", Int, Some("60"), Valid::AtLeast(10), ReadOnly,
        "Milliseconds between the controller's Raft heartbeats; at most a quarter of the election timeout is used."),
    define("purlin.metadata.voters", Int, Some("3"), Valid::OneOf(&["1", "3", "5"]), ReadOnly,
        "Number of voters in the metadata quorum, once the cluster has that many nodes."),
    define("purlin.metrics.detail.enable", Boolean, Some("true"), Valid::Any, ReadOnly,
        "Whether metrics include request and fsync durations, errors by API and traffic by topic."),
    define("purlin.page.cache.bytes", Long, None, Valid::AtLeast(PAGE_CACHE_BYTES_MIN.cast_signed()), ReadOnly,
        "Recently written and read bytes of log files that stay in the page cache; older ones are released. If not set, the kernel decides."),
    define("purlin.published.condition", Text, None, Valid::Any, PerBroker,
        "The faults that this broker reports about itself.")
        .listed(Listed::Never).since(Feature::Isolation),
    define("purlin.published.defaults", Text, None, Valid::Any, PerBroker,
        "The settings for retention, cleanup and expiry that this broker runs with.")
        .listed(Listed::Never).since(Feature::ReplicaAudit),
    define("purlin.published.remote.url", Text, None, Valid::Any, PerBroker,
        "The object store that this broker is set to.")
        .listed(Listed::Never).since(Feature::Tiering),
    define("purlin.published.remote.url.inherited", Text, None, Valid::Any, PerBroker,
        "The object store that this broker has taken from the others.")
        .listed(Listed::Never).since(Feature::Tiering),
    define("purlin.reads.without.quorum.enable", Boolean, Some("true"), Valid::Any, ReadOnly,
        "Whether a node that reaches no controller serves the records that it knows to be committed."),
    define("purlin.rebalance.auto.enable", Boolean, None, Valid::Any, ClusterWide,
        "Whether a join starts a rebalance. If not set: true in new clusters, false in those upgraded from before metadata version 4.")
        .since(Feature::Rebalance),
    define("purlin.rebalance.disk.capacity.bytes", Long, None, FROM_1, ClusterWide,
        "Bytes of logs that placement and rebalancing allow a node, for a shared disk or a quota. If not set, the file system decides.")
        .reloadable().since(Feature::SelfHealing),
    define("purlin.rebalance.disk.threshold.percent", Int, None, Valid::DefaultOrBetween(-1, 10, 99), ClusterWide,
        "Disk usage at which a node sheds replicas; -1 turns that off. If not set: 85 in new clusters, -1 in those upgraded from before metadata version 8.")
        .reloadable().since(Feature::SelfHealing),
    define("purlin.rebalance.node.timeout.ms", Long, None, Valid::AtLeast(-1), ClusterWide,
        "Milliseconds that a node is down before its replicas and its vote go to other nodes; -1 turns that off. If not set: 900000 in new clusters, -1 in those upgraded from before metadata version 8.")
        .reloadable().since(Feature::SelfHealing),
    define("purlin.remote.cache.bytes", Long, Some("268435456"), Valid::AtLeast(1_048_576), ReadOnly,
        "Bytes of memory for records that were downloaded from the object store. If not set, a small purlin.memory.bytes lowers it."),
    define("purlin.remote.delete.grace.ms", Long, None, Valid::AtLeast(0), ClusterWide,
        "Milliseconds that deleted records stay in the object store. The default is a day, or 0 in a cluster that was created before metadata version 9.")
        .reloadable().since(Feature::BucketClaims),
    define("purlin.remote.instance.credentials", Boolean, Some("false"), Valid::Any, ReadOnly,
        "Whether a node without keys for the object store asks the metadata service of its machine or container."),
    define("purlin.remote.sweep.interval.ms", Long, Some("21600000"), Valid::AtLeast(100), ClusterWide,
        "Milliseconds between two searches for orphaned objects in the object store.")
        .reloadable().since(Feature::Tiering),
    define("purlin.remote.upload.interval.ms", Long, Some("300000"), Valid::AtLeast(100), ClusterWide,
        "Milliseconds after which a tiered partition uploads its new records, however few they are.")
        .reloadable().since(Feature::Tiering),
    define("purlin.remote.url", Text, None, Valid::Any, ReadOnly,
        "The object store of tiered topics: an s3://, gs://, az:// or file:/// URL. The one that most nodes have applies to all."),
    define("purlin.retained.defaults", Text, None, Valid::Any, ClusterWide,
        "Defaults of removed nodes that keep more, as KEY=VALUE;… They apply until this is unset, or their key is set for the cluster.")
        .owner(Owner::Cluster).since(Feature::RetainedDefaults),
    define("purlin.sasl.plain.without.tls.enable", Boolean, Some("false"), Valid::Any, ReadOnly,
        "Whether SASL_PLAINTEXT listeners may offer PLAIN, which sends passwords unencrypted."),
    define("purlin.schema.registry.advertised.url", Text, None, Valid::Any, ReadOnly,
        "URL of this node's schema registry that tools show. By default it follows from the listener."),
    define("purlin.schema.registry.listener", Text, None, Valid::Any, ReadOnly,
        "HOST:PORT of the schema registry's REST API, as set by --schema-registry. Without it the port is closed."),
    define("purlin.scrub.bytes.per.second", Long, Some("16777216"), Valid::AtLeast(0), ReadOnly,
        "Read rate of the background scrub, which verifies stored records; 0 turns it off."),
    define("purlin.security.protocol", Text, Some("PLAINTEXT"), Valid::OneOf(SECURITY_PROTOCOLS), ReadOnly,
        "Security protocol and name of the --kafka listener, if `listeners` is not set."),
    define("purlin.version", Text, None, Valid::Any, ReadOnly,
        "The release that this broker runs. Set by the broker.")
        .owner(Owner::Derived),
    define("queued.max.requests", Int, Some("500"), FROM_1, ReadOnly,
        "Requests that may wait. Accepted, but has no effect.")
        .unused(),
    define("remote.log.manager.copy.max.bytes.per.second", Long, Some(NEVER), FROM_1, ClusterWide,
        "Bytes a second that each node may upload to the object store.")
        .reloadable().since(Feature::Tiering),
    define("remote.log.manager.fetch.max.bytes.per.second", Long, Some(NEVER), FROM_1, ClusterWide,
        "Bytes a second that each node may download from the object store.")
        .reloadable().since(Feature::Tiering),
    define("remote.log.storage.system.enable", Boolean, None, Valid::Any, ReadOnly,
        "Not needed: purlin.remote.url turns tiered storage on. A node that has the URL refuses false."),
    define("replica.fetch.max.bytes", Int, Some("1048576"), FROM_0, ReadOnly,
        "Bytes per partition that a follower asks for. Accepted, but has no effect.")
        .unused(),
    define("replica.lag.time.max.ms", Long, Some("30000"), Valid::Any, ReadOnly,
        "Milliseconds without having caught up after which a follower leaves the ISR."),
    define("sasl.enabled.mechanisms", List, None, Valid::Any, ReadOnly,
        "SASL mechanisms; if unset, both SCRAMs, PLAIN over TLS, and OAUTHBEARER with a JWKS URL."),
    define("sasl.oauthbearer.clock.skew.seconds", Int, Some("30"), FROM_0, ReadOnly,
        "Tolerance for a token's start and expiry."),
    define("sasl.oauthbearer.expected.audience", List, None, Valid::Any, ReadOnly,
        "Audiences of which a token must name one; if unset, it must name none."),
    define("sasl.oauthbearer.expected.issuer", Text, None, Valid::Any, ReadOnly,
        "The issuer that a token must name."),
    define("sasl.oauthbearer.jwks.ca.location", Text, None, Valid::Any, ReadOnly,
        "PEM file with the CAs of the JWKS server; if unset, the system's."),
    define("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Some("3600000"), FROM_1, ReadOnly,
        "Milliseconds between two fetches of the identity provider's keys."),
    define("sasl.oauthbearer.jwks.endpoint.url", Text, None, Valid::Any, ReadOnly,
        "The https: or file: URL of the identity provider's keys."),
    define("sasl.oauthbearer.sub.claim.name", Text, Some("sub"), Valid::Any, ReadOnly,
        "The claim of a token that holds the user name."),
    define("sasl.server.max.receive.size", Int, Some("32768"), Valid::Between(1024, 524_288), ReadOnly,
        "Bytes of the largest request before authentication."),
    define("share.coordinator.state.topic.min.isr", Short, Some("2"), FROM_1, ReadOnly,
        "min.insync.replicas of __share_group_state when it is created; if unset, it follows the replica count."),
    define("share.coordinator.state.topic.num.partitions", Int, Some("50"), FROM_1, ReadOnly,
        "Partitions of __share_group_state when it is created; if unset, 10 on a single node."),
    define("share.coordinator.state.topic.replication.factor", Short, Some("3"), FROM_1, ReadOnly,
        "Replicas of __share_group_state: one per node, up to this number."),
    define("share.coordinator.state.topic.segment.bytes", Int, Some("16777216"), FROM_1, ReadOnly,
        "Segment size of __share_group_state when it is created."),
    define("socket.receive.buffer.bytes", Int, Some("102400"), Valid::Any, ReadOnly,
        "Bytes of the receive buffer of a client connection. Accepted, but has no effect.")
        .unused(),
    define("socket.request.max.bytes", Int, Some("104857600"), FROM_1, ReadOnly,
        "Bytes of the largest request."),
    define("socket.send.buffer.bytes", Int, Some("102400"), Valid::Any, ReadOnly,
        "Bytes of the send buffer of a client connection. Accepted, but has no effect.")
        .unused(),
    define("ssl.client.auth", Text, Some("none"), Valid::OneOf(&["none", "requested", "required"]), ReadOnly,
        "Whether SSL listeners ask for a client certificate."),
    define("ssl.key.location", Text, None, Valid::Any, ReadOnly,
        "PEM file with the private key, if ssl.keystore.location does not hold it."),
    define("ssl.keystore.location", Text, None, Valid::Any, ReadOnly,
        "PEM file with the certificate chain of TLS listeners; if unset, the built-in certificate."),
    define("ssl.principal.mapping.rules", Text, Some("DEFAULT"), Valid::Any, ReadOnly,
        "Rules that turn a client certificate's subject into a user name."),
    define("ssl.truststore.location", Text, None, Valid::Any, ReadOnly,
        "PEM file with the CAs of client certificates."),
    define("super.users", Text, None, Valid::Any, ReadOnly,
        "Principals that ACLs do not apply to, separated by semicolons."),
    define("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Some("10000"), FROM_1, ReadOnly,
        "Longest delay, in milliseconds, between a transaction's timeout and its abort.")
        .unused(),
    define("transaction.max.timeout.ms", Int, Some("900000"), FROM_1, ReadOnly,
        "Longest transaction timeout that a producer may ask for, in milliseconds."),
    define("transaction.partition.verification.enable", Boolean, Some("true"), Valid::OneOf(&["true"]), ReadOnly,
        "Leaders always verify that a partition was added to the transaction that writes to it."),
    define("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Some("3600000"), FROM_1, ReadOnly,
        "Longest delay, in milliseconds, between a transactional id's expiry and its removal.")
        .unused(),
    define("transaction.state.log.min.isr", Int, Some("2"), FROM_1, ReadOnly,
        "min.insync.replicas of __transaction_state when it is created; if unset, it follows the replica count."),
    define("transaction.state.log.num.partitions", Int, Some("50"), FROM_1, ReadOnly,
        "Partitions of __transaction_state when it is created; if unset, 10 on a single node."),
    define("transaction.state.log.replication.factor", Short, Some("3"), FROM_1, ReadOnly,
        "Replicas of __transaction_state: one per node, up to this number."),
    define("transaction.state.log.segment.bytes", Int, Some("104857600"), FROM_1, ReadOnly,
        "Segment size of __transaction_state when it is created."),
    define("transaction.two.phase.commit.enable", Boolean, Some("false"), Valid::OneOf(&["false"]), ReadOnly,
        "Two-phase commit (KIP-939) is not supported.")
        .unused(),
    define("transactional.id.expiration.ms", Int, Some("604800000"), FROM_1, ReadOnly,
        "Milliseconds after which an unused transactional id is removed.")
        .deletes(LARGEST),
    define("unclean.leader.election.enable", Boolean, Some("false"), Valid::Any, ClusterWide,
        "Default of the topic config of this name.")
        .owner(Owner::TopicOrCluster),
    define("write.caching", Boolean, Some("false"), Valid::Any, ClusterWide,
        "Default of the topic config of this name.")
        .owner(Owner::TopicOrCluster),
];
