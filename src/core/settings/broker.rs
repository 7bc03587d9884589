//! The broker configs that tools read or change.
//!
//! The table has those of Kafka's configs that clients, operators' tools and dashboards ask for,
//! and those that give topic configs their defaults. Some have no effect here, and their text says
//! so.
//!
//! Each entry, or row, declares a typed key. `ReadOnly` keys come only from the node's own
//! settings, while Kafka's config API sets `PerBroker` keys for one broker, and `ClusterWide` keys
//! also for all. The arguments of `define` are the name, type, default, valid values and help text.
//!
//! Methods after `define` add details. For example, `unused` marks a config without effect, `owner`
//! says who sets it, and `unset` gives the value that applies if nobody does. `instead` gives
//! advice to a user who tries to change it. `deletes` marks a config that decides which data is
//! deleted. Its argument picks the safe value if nodes disagree.

use super::ConfigKind::{Boolean, Double, Int, List, Long, Short, String as Text};
use super::ValidValues::{
    Any, AtLeast, Between, BetweenFractions, DefaultOrBetween, ListOf, OneOf,
};
use super::row::setting::{
    FROM_0, FROM_1, NEVER, Owner, SafeValueRule, UnsetValue, Visibility, define,
};
use crate::limits::{self, PAGE_CACHE_BYTES_MIN};
use purlin_base::types::direct_writes::DirectWrites;
use purlin_base::types::version::Feature;
use purlin_security::access::AUTHORIZERS;
use std::path::PathBuf;

/// The assignors of consumer groups.
const ASSIGNORS: &[&str] = &["uniform", "range"];
/// Kafka's class names for the assignors, each with the name that it stands for.
const ASSIGNOR_CLASSES: &[(&str, &str)] = &[
    ("org.apache.kafka.coordinator.group.assignor.UniformAssignor", "uniform"),
    ("org.apache.kafka.coordinator.group.assignor.RangeAssignor", "range"),
];
const CLEANUP_POLICIES: &[&str] = &["compact", "delete"];
const COMPRESSION_TYPES: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const SECURITY_PROTOCOLS: &[&str] = &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
const VOTER_COUNTS: &[&str] = &["1", "3", "5"];
/// The advice to a user who tries to change the path of a TLS file on a running node.
const REPLACE_FILE_ADVICE: &str =
    "replace the file, which the node then loads by itself; another path needs a restart";
/// The rule for retention settings on which nodes disagree: the largest value is the safe one, and
/// -1 means unlimited.
const LARGEST_IS_SAFE: SafeValueRule = SafeValueRule::Largest { unlimited: -1 };

/// The size of the smallest record batch: a batch header and one empty record.
const BATCH_BYTES_MIN: i64 = 68;

/// The default and maximum of `max.decompressed.message.bytes`: the largest Java array.
pub const RECORD_BYTES_UNLIMITED: i64 = 2_147_483_639;

super::table::table! {
    ADVERTISED_LISTENERS: PerBroker<Option<String>> = define("advertised.listeners", Text, None, Any,
        "Where clients are told to connect, as NAME://HOST:PORT for each listener. A change to a running node lasts until its restart.");
    ALLOW_EVERYONE_IF_NO_ACL_FOUND: ReadOnly<bool> = define("allow.everyone.if.no.acl.found", Boolean, Some("false"), Any,
        "Whether everyone may use a resource that has no ACLs.");
    AUTHORIZER_CLASS_NAME: ReadOnly<String> = define("authorizer.class.name", Text, Some(""), OneOf(AUTHORIZERS),
        "Set it to standard to enforce ACLs. Kafka's class names mean the same.");
    AUTO_CREATE_TOPICS_ENABLE: ReadOnly<bool> = define("auto.create.topics.enable", Boolean, Some("true"), Any,
        "Create a topic when a client first requests it.")
        .reloadable();
    AUTO_LEADER_REBALANCE_ENABLE: ReadOnly<bool> = define("auto.leader.rebalance.enable", Boolean, Some("true"), Any,
        "Whether leadership goes back to preferred replicas by itself.");
    BACKGROUND_THREADS: ClusterWide<i32> = define("background.threads", Int, Some("10"), FROM_1,
        "Kafka's threads for background work. Not a setting here: that work is tasks.")
        .unused();
    BROKER_HEARTBEAT_INTERVAL_MS: ReadOnly<u64> = define("broker.heartbeat.interval.ms", Int, Some("100"), FROM_1,
        "Milliseconds between two heartbeats to the controller.")
        .warn_above(&[BROKER_SESSION_TIMEOUT_MS.row], "the node is fenced between heartbeats");
    BROKER_ID: ReadOnly<i32> = define("broker.id", Int, Some("-1"), Any,
        "This node's id, under its old name.")
        .owner(Owner::Derived);
    BROKER_RACK: ReadOnly<Option<String>> = define("broker.rack", Text, None, Any,
        "This node's rack.");
    BROKER_SESSION_TIMEOUT_MS: ReadOnly<u64> = define("broker.session.timeout.ms", Int, Some("1000"), FROM_1,
        "Milliseconds of silence after which the controller fences a broker.");
    CLUSTER_ID: ReadOnly<Option<String>> = define("cluster.id", Text, None, Any,
        "The cluster's id.")
        .owner(Owner::Derived);
    COMPRESSION_GZIP_LEVEL: ClusterWide<i32> = define("compression.gzip.level", Int, Some("-1"), DefaultOrBetween(-1, 1, 9),
        "Default of the topic config of this name.");
    COMPRESSION_LZ4_LEVEL: ClusterWide<i32> = define("compression.lz4.level", Int, Some("9"), Between(1, 17),
        "Default of the topic config of this name.")
        .unused();
    COMPRESSION_TYPE: ClusterWide<String> = define("compression.type", Text, Some("producer"), OneOf(COMPRESSION_TYPES),
        "Default of the topic config of this name.");
    COMPRESSION_ZSTD_LEVEL: ClusterWide<i32> = define("compression.zstd.level", Int, Some("3"), Between(-131_072, 22),
        "Default of the topic config of this name.");
    CONNECTION_FAILED_AUTHENTICATION_DELAY_MS: ReadOnly<u64> = define("connection.failed.authentication.delay.ms", Int, Some("100"), Between(0, 5000),
        "Milliseconds by which the response to a failed login is delayed.")
        .per_listener();
    CONNECTIONS_MAX_IDLE_MS: ReadOnly<u64> = define("connections.max.idle.ms", Long, Some("600000"), Any,
        "Milliseconds after which a silent connection is closed.")
        .warn_below(1, "connections are closed at once");
    CONNECTIONS_MAX_REAUTH_MS: ReadOnly<u64> = define("connections.max.reauth.ms", Long, Some("0"), FROM_0,
        "Milliseconds after which a SASL client must authenticate again; 0 for never.")
        .per_listener();
    CONTROLLED_SHUTDOWN_ENABLE: ReadOnly<bool> = define("controlled.shutdown.enable", Boolean, Some("true"), Any,
        "Whether a stopping node hands its partitions over first. Accepted, but has no effect.")
        .unused();
    CORDONED_LOG_DIRS: PerBroker<Vec<String>> = define("cordoned.log.dirs", List, Some(""), ListOf(&["*"]),
        "With *, this broker gets no new replicas, and keeps those that it has.");
    DEFAULT_REPLICATION_FACTOR: ReadOnly<i16> = define("default.replication.factor", Int, Some("1"), FROM_1,
        "Default replication factor of new topics. If unset, one replica per broker, up to 3, also for brokers that join later.")
        .reloadable().unset(UnsetValue::Replicas);
    DELETE_TOPIC_ENABLE: ReadOnly<bool> = define("delete.topic.enable", Boolean, Some("true"), Any,
        "Whether topics can be deleted.")
        .reloadable();
    DEAD_LETTER_CREATE: ClusterWide<bool> = define("errors.deadletterqueue.auto.create.topics.enable", Boolean, Some("false"), Any,
        "Create a share group's dead-letter topic when it is first needed.");
    DEAD_LETTER_PREFIX: ClusterWide<String> = define("errors.deadletterqueue.topic.name.prefix", Text, Some("dlq."), Any,
        "The prefix that the names of dead-letter topics must have.");
    FETCH_MAX_BYTES: ReadOnly<usize> = define("fetch.max.bytes", Int, Some("57671680"), AtLeast(1024),
        "Bytes of the largest fetch response.");
    FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE: ClusterWide<bool> = define("follower.fetch.last.tiered.offset.enable", Boolean, Some("false"), Any,
        "Where an empty follower of a tiered partition starts. Accepted, but has no effect.")
        .unused();
    FOLLOWER_REPLICATION_THROTTLED_RATE: ClusterWide<u64> = define("follower.replication.throttled.rate", Long, Some("134217728"), FROM_1,
        "Bytes a second that replicas which are far behind may fetch. While any topic lists throttled replicas, it slows only those.")
        .reloadable();
    GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS: ClusterWide<i32> = define("group.consumer.assignment.interval.ms", Int, Some("1000"), FROM_0,
        "Accepted, but has no effect: consumer groups are assigned at once.")
        .unused();
    GROUP_CONSUMER_ASSIGNOR_OFFLOAD_ENABLE: ClusterWide<bool> = define("group.consumer.assignor.offload.enable", Boolean, Some("true"), Any,
        "Accepted, but has no effect: the coordinator computes assignments itself.")
        .unused();
    GROUP_CONSUMER_ASSIGNORS: ReadOnly<Vec<String>> = define("group.consumer.assignors", List, Some("uniform,range"), ListOf(ASSIGNORS),
        "How partitions can be spread over the members of consumer groups; the first is the default. Kafka's class names mean the same.")
        .aliases(ASSIGNOR_CLASSES);
    GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.consumer.heartbeat.interval.ms", Int, Some("5000"), FROM_1,
        "Milliseconds between two heartbeats of a member of a consumer group.")
        .warn_above(&[GROUP_CONSUMER_SESSION_TIMEOUT_MS.row], "members expire between heartbeats");
    GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.consumer.max.heartbeat.interval.ms", Int, Some("15000"), FROM_1,
        "Upper bound of the group config consumer.heartbeat.interval.ms.");
    GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.consumer.max.session.timeout.ms", Int, Some("60000"), FROM_1,
        "Upper bound of the group config consumer.session.timeout.ms.");
    GROUP_CONSUMER_MAX_SIZE: ReadOnly<usize> = define("group.consumer.max.size", Int, Some("2147483647"), FROM_1,
        "Members that one consumer group may have.");
    GROUP_CONSUMER_MIGRATION_POLICY: ReadOnly<String> = define("group.consumer.migration.policy", Text, Some("bidirectional"),
        OneOf(&["bidirectional", "upgrade", "downgrade", "disabled"]),
        "Whether groups may change between the classic and the consumer protocol while they run.")
        .any_case();
    GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.consumer.min.heartbeat.interval.ms", Int, Some("5000"), FROM_1,
        "Lower bound of the group config consumer.heartbeat.interval.ms.")
        .warn_above(&[GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS.row], "no group can set its own interval");
    GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.consumer.min.session.timeout.ms", Int, Some("45000"), FROM_1,
        "Lower bound of the group config consumer.session.timeout.ms.")
        .warn_above(&[GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS.row], "no group can set its own timeout");
    GROUP_CONSUMER_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.consumer.session.timeout.ms", Int, Some("45000"), FROM_1,
        "Milliseconds of silence after which a member is put out of a consumer group.");
    GROUP_COORDINATOR_CACHED_BUFFER_MAX_BYTES: ClusterWide<i32> = define("group.coordinator.cached.buffer.max.bytes", Int, Some("1048588"), AtLeast(524_288),
        "Bytes of Kafka's buffer for the coordinator's writes. Accepted, but has no effect.")
        .unused();
    GROUP_COORDINATOR_REBALANCE_PROTOCOLS: ReadOnly<Vec<String>> = define("group.coordinator.rebalance.protocols", List, Some("classic,consumer,streams"),
        ListOf(&["classic", "consumer", "share", "streams"]),
        "The protocols by which members may join a group. It must have classic. Share groups are always served.");
    GROUP_INITIAL_REBALANCE_DELAY_MS: ReadOnly<i32> = define("group.initial.rebalance.delay.ms", Int, Some("3000"), Any,
        "Milliseconds that a new group waits for more members; if unset, a single node waits only when a subscribed topic does not exist yet.")
        .unset(UnsetValue::ZeroOnSingleNode);
    GROUP_MAX_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.max.session.timeout.ms", Int, Some("1800000"), Any,
        "Longest session timeout that a group member may ask for, in milliseconds.");
    GROUP_MAX_SIZE: ReadOnly<usize> = define("group.max.size", Int, Some("2147483647"), FROM_1,
        "Members that one group may have.");
    GROUP_MIN_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.min.session.timeout.ms", Int, Some("6000"), Any,
        "Shortest session timeout that a group member may ask for, in milliseconds.")
        .warn_above(&[GROUP_MAX_SESSION_TIMEOUT_MS.row], "no classic member can join");
    GROUP_SHARE_ASSIGNMENT_INTERVAL_MS: ClusterWide<i32> = define("group.share.assignment.interval.ms", Int, Some("1000"), FROM_0,
        "Default of the group config share.assignment.interval.ms.");
    GROUP_SHARE_ASSIGNOR_OFFLOAD_ENABLE: ClusterWide<bool> = define("group.share.assignor.offload.enable", Boolean, Some("true"), Any,
        "Accepted, but has no effect: the coordinator computes assignments itself.")
        .unused();
    GROUP_SHARE_ASSIGNORS: ReadOnly<Vec<String>> = define("group.share.assignors", List, Some("simple"), Any,
        "Accepted, but has no effect: share groups always use the simple assignor.")
        .unused();
    GROUP_SHARE_DELIVERY_COUNT_LIMIT: ReadOnly<i32> = define("group.share.delivery.count.limit", Int, Some("5"), Between(2, 10),
        "Default of the group config share.delivery.count.limit.");
    GROUP_SHARE_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.share.heartbeat.interval.ms", Int, Some("5000"), FROM_1,
        "Default of the group config share.heartbeat.interval.ms.")
        .warn_above(&[GROUP_SHARE_SESSION_TIMEOUT_MS.row], "members expire between heartbeats");
    GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS: ReadOnly<i32> = define("group.share.max.assignment.interval.ms", Int, Some("15000"), FROM_0,
        "Upper bound of the group config share.assignment.interval.ms.");
    GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT: ReadOnly<i32> = define("group.share.max.delivery.count.limit", Int, Some("10"), Between(5, 25),
        "Upper bound of the group config share.delivery.count.limit.");
    GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.share.max.heartbeat.interval.ms", Int, Some("15000"), FROM_1,
        "Upper bound of the group config share.heartbeat.interval.ms.");
    GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS: ReadOnly<i32> = define("group.share.max.partition.max.record.locks", Int, Some("4000"), Between(2_000, 10_000),
        "Upper bound of the group config share.partition.max.record.locks.");
    GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS: ReadOnly<i32> = define("group.share.max.record.lock.duration.ms", Int, Some("60000"), Between(30_000, 3_600_000),
        "Upper bound of the group config share.record.lock.duration.ms.");
    GROUP_SHARE_MAX_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.share.max.session.timeout.ms", Int, Some("60000"), FROM_1,
        "Upper bound of the group config share.session.timeout.ms.");
    GROUP_SHARE_MAX_SHARE_SESSIONS: ReadOnly<usize> = define("group.share.max.share.sessions", Int, Some("2000"), FROM_1,
        "Share sessions that this node keeps: one for each member that fetches from it.");
    GROUP_SHARE_MAX_SIZE: ReadOnly<usize> = define("group.share.max.size", Int, Some("200"), Between(1, 1_000),
        "Members that one share group may have.");
    GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS: ReadOnly<i32> = define("group.share.min.assignment.interval.ms", Int, Some("0"), FROM_0,
        "Lower bound of the group config share.assignment.interval.ms.");
    GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT: ReadOnly<i32> = define("group.share.min.delivery.count.limit", Int, Some("2"), Between(2, 5),
        "Lower bound of the group config share.delivery.count.limit.");
    GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.share.min.heartbeat.interval.ms", Int, Some("5000"), FROM_1,
        "Lower bound of the group config share.heartbeat.interval.ms.")
        .warn_above(&[GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS.row], "no group can set its own interval");
    GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS: ReadOnly<i32> = define("group.share.min.partition.max.record.locks", Int, Some("100"), Between(100, 2_000),
        "Lower bound of the group config share.partition.max.record.locks.");
    GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS: ReadOnly<i32> = define("group.share.min.record.lock.duration.ms", Int, Some("15000"), Between(1_000, 30_000),
        "Lower bound of the group config share.record.lock.duration.ms.");
    GROUP_SHARE_MIN_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.share.min.session.timeout.ms", Int, Some("45000"), FROM_1,
        "Lower bound of the group config share.session.timeout.ms.")
        .warn_above(&[GROUP_SHARE_MAX_SESSION_TIMEOUT_MS.row], "no group can set its own timeout");
    GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS: ReadOnly<i32> = define("group.share.partition.max.record.locks", Int, Some("2000"), Between(100, 10_000),
        "Default of the group config share.partition.max.record.locks.");
    GROUP_SHARE_RECORD_LOCK_DURATION_MS: ReadOnly<i32> = define("group.share.record.lock.duration.ms", Int, Some("30000"), Between(1_000, 3_600_000),
        "Default of the group config share.record.lock.duration.ms.");
    GROUP_SHARE_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.share.session.timeout.ms", Int, Some("45000"), FROM_1,
        "Default of the group config share.session.timeout.ms.");
    GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS: ClusterWide<i32> = define("group.streams.assignment.interval.ms", Int, Some("1000"), FROM_0,
        "Default of the group config streams.assignment.interval.ms.");
    GROUP_STREAMS_ASSIGNOR_OFFLOAD_ENABLE: ClusterWide<bool> = define("group.streams.assignor.offload.enable", Boolean, Some("true"), Any,
        "Accepted, but has no effect: the coordinator computes assignments itself.")
        .unused();
    GROUP_STREAMS_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.streams.heartbeat.interval.ms", Int, Some("5000"), FROM_1,
        "Default of the group config streams.heartbeat.interval.ms.");
    GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS: ReadOnly<i32> = define("group.streams.initial.rebalance.delay.ms", Int, Some("3000"), FROM_0,
        "Default of the group config streams.initial.rebalance.delay.ms.");
    GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS: ReadOnly<i32> = define("group.streams.max.assignment.interval.ms", Int, Some("15000"), FROM_0,
        "Upper bound of the group config streams.assignment.interval.ms.");
    GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.streams.max.heartbeat.interval.ms", Int, Some("15000"), FROM_1,
        "Upper bound of the group config streams.heartbeat.interval.ms.");
    GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.streams.max.session.timeout.ms", Int, Some("60000"), FROM_1,
        "Upper bound of the group config streams.session.timeout.ms.");
    GROUP_STREAMS_MAX_SIZE: ReadOnly<usize> = define("group.streams.max.size", Int, Some("1000"), FROM_1,
        "Members that one streams group may have, up to 1,000.");
    GROUP_STREAMS_MAX_STANDBY_REPLICAS: ReadOnly<usize> = define("group.streams.max.standby.replicas", Int, Some("2"), FROM_0,
        "Upper bound of the group config streams.num.standby.replicas.");
    GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS: ReadOnly<i32> = define("group.streams.min.assignment.interval.ms", Int, Some("0"), FROM_0,
        "Lower bound of the group config streams.assignment.interval.ms.");
    GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS: ReadOnly<i32> = define("group.streams.min.heartbeat.interval.ms", Int, Some("5000"), FROM_1,
        "Lower bound of the group config streams.heartbeat.interval.ms.");
    GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.streams.min.session.timeout.ms", Int, Some("45000"), FROM_1,
        "Lower bound of the group config streams.session.timeout.ms.");
    GROUP_STREAMS_NUM_STANDBY_REPLICAS: ReadOnly<i32> = define("group.streams.num.standby.replicas", Int, Some("0"), FROM_0,
        "Default of the group config streams.num.standby.replicas.");
    GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: ReadOnly<Vec<String>> = define("group.streams.rack.aware.assignment.tags", List, Some(""), Any,
        "Default of the group config streams.rack.aware.assignment.tags.");
    GROUP_STREAMS_SESSION_TIMEOUT_MS: ReadOnly<i32> = define("group.streams.session.timeout.ms", Int, Some("45000"), FROM_1,
        "Default of the group config streams.session.timeout.ms.");
    INTER_BROKER_PROTOCOL_VERSION: ReadOnly<String> = define("inter.broker.protocol.version", Text, Some("3.9-IV0"), Any,
        "The last value that Kafka had for this setting. Tools such as Kafbat UI choose their features by it.")
        .owner(Owner::Derived).instead("`purlin cluster upgrade finalize` raises the cluster's version");
    LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: ReadOnly<u64> = define("leader.imbalance.check.interval.seconds", Long, Some("300"), FROM_1,
        "Seconds between two looks at the balance of leaders.");
    LEADER_IMBALANCE_PER_BROKER_PERCENTAGE: ReadOnly<i32> = define("leader.imbalance.per.broker.percentage", Int, Some("10"), Any,
        "Share of partitions led by others than the preferred replica that sets off a rebalance. Accepted, but has no effect.")
        .unused();
    LEADER_REPLICATION_THROTTLED_RATE: ClusterWide<i64> = define("leader.replication.throttled.rate", Long, Some(NEVER), FROM_0,
        "Accepted, but has no effect: followers throttle themselves.")
        .unused();
    LISTENER_SECURITY_PROTOCOL_MAP: ReadOnly<Option<String>> = define("listener.security.protocol.map", Text, None, Any,
        "NAME:PROTOCOL for each listener that is not named after its security protocol.");
    LISTENERS: ReadOnly<Option<String>> = define("listeners", Text, None, Any,
        "The client listeners, as NAME://HOST:PORT; if unset, one at --kafka.");
    LOG_CLEANER_BACKOFF_MS: ClusterWide<u64> = define("log.cleaner.backoff.ms", Long, Some("15000"), FROM_0,
        "Milliseconds that compaction rests when there is nothing to do.")
        .reloadable();
    LOG_CLEANER_DEDUPE_BUFFER_SIZE: ClusterWide<usize> = define("log.cleaner.dedupe.buffer.size", Long, Some("134217728"), FROM_1,
        "Bytes of memory that compaction may take for the keys of a log; taken as needed.")
        .reloadable();
    LOG_CLEANER_DELETE_RETENTION_MS: ClusterWide<i64> = define("log.cleaner.delete.retention.ms", Long, Some("86400000"), FROM_0,
        "Default of the topic config delete.retention.ms.")
        .deletes(LARGEST_IS_SAFE);
    LOG_CLEANER_ENABLE: ReadOnly<bool> = define("log.cleaner.enable", Boolean, Some("true"), Any,
        "Whether compacted topics are compacted.");
    LOG_CLEANER_IO_BUFFER_LOAD_FACTOR: ClusterWide<f64> = define("log.cleaner.io.buffer.load.factor", Double, Some("0.9"), Any,
        "How full compaction's table of keys may get. Accepted, but has no effect.")
        .unused();
    LOG_CLEANER_IO_BUFFER_SIZE: ClusterWide<i32> = define("log.cleaner.io.buffer.size", Int, Some("524288"), FROM_0,
        "Bytes of compaction's buffers for reading and writing. Accepted, but has no effect.")
        .unused();
    LOG_CLEANER_IO_MAX_BYTES_PER_SECOND: ClusterWide<f64> = define("log.cleaner.io.max.bytes.per.second", Double, Some("1.7976931348623157E308"), BetweenFractions(1.0, f64::MAX),
        "Bytes a second that compaction reads and writes at most, both together.")
        .reloadable();
    LOG_CLEANER_MAX_COMPACTION_LAG_MS: ClusterWide<i64> = define("log.cleaner.max.compaction.lag.ms", Long, Some(NEVER), FROM_1,
        "Default of the topic config max.compaction.lag.ms.")
        .deletes(LARGEST_IS_SAFE);
    LOG_CLEANER_MIN_CLEANABLE_RATIO: ClusterWide<f64> = define("log.cleaner.min.cleanable.ratio", Double, Some("0.5"), BetweenFractions(0.0, 1.0),
        "Default of the topic config min.cleanable.dirty.ratio.");
    LOG_CLEANER_MIN_COMPACTION_LAG_MS: ClusterWide<i64> = define("log.cleaner.min.compaction.lag.ms", Long, Some("0"), FROM_0,
        "Default of the topic config min.compaction.lag.ms.")
        .deletes(LARGEST_IS_SAFE).warn_above(&[LOG_CLEANER_MAX_COMPACTION_LAG_MS.row], "compaction cannot keep the maximum");
    LOG_CLEANER_THREADS: ClusterWide<i32> = define("log.cleaner.threads", Int, Some("1"), FROM_0,
        "Kafka's threads that compact. Not a setting here: one log is compacted at a time.")
        .unused();
    LOG_CLEANUP_POLICY: ClusterWide<Vec<String>> = define("log.cleanup.policy", List, Some("delete"), ListOf(CLEANUP_POLICIES),
        "Default of the topic config cleanup.policy.")
        .deletes(SafeValueRule::Shared);
    LOG_DIR: ReadOnly<Option<String>> = define("log.dir", Text, None, Any,
        "The data directory.")
        .owner(Owner::Derived);
    LOG_DIRS: ReadOnly<Option<String>> = define("log.dirs", Text, None, Any,
        "The data directories.")
        .owner(Owner::Derived);
    LOG_FLUSH_INTERVAL_MESSAGES: ClusterWide<i64> = define("log.flush.interval.messages", Long, Some(NEVER), FROM_1,
        "Default of the topic config flush.messages.")
        .unused();
    LOG_FLUSH_INTERVAL_MS: ClusterWide<Option<i64>> = define("log.flush.interval.ms", Long, None, Any,
        "Default of the topic config flush.ms.")
        .unused().derived("follows log.flush.scheduler.interval.ms");
    LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS: ReadOnly<u64> = define("log.flush.offset.checkpoint.interval.ms", Int, Some("60000"), FROM_0,
        "Milliseconds between two checkpoints of flushed offsets.");
    LOG_FLUSH_SCHEDULER_INTERVAL_MS: ReadOnly<i64> = define("log.flush.scheduler.interval.ms", Long, Some(NEVER), Any,
        "Milliseconds between two looks for logs that are due for a sync. Accepted, but has no effect.")
        .unused();
    LOG_INDEX_INTERVAL_BYTES: ClusterWide<i32> = define("log.index.interval.bytes", Int, Some("4096"), FROM_0,
        "Default of the topic config index.interval.bytes.");
    LOG_INDEX_SIZE_MAX_BYTES: ClusterWide<i32> = define("log.index.size.max.bytes", Int, Some("10485760"), AtLeast(4),
        "Default of the topic config segment.index.bytes.");
    LOG_LOCAL_RETENTION_BYTES: ClusterWide<i64> = define("log.local.retention.bytes", Long, Some("-2"), AtLeast(-2),
        "Default of the topic config local.retention.bytes.")
        .deletes(SafeValueRule::Largest { unlimited: -2 }).special(-2, "follows retention.bytes");
    LOG_LOCAL_RETENTION_MS: ClusterWide<i64> = define("log.local.retention.ms", Long, Some("-2"), AtLeast(-2),
        "Default of the topic config local.retention.ms.")
        .deletes(SafeValueRule::Largest { unlimited: -2 }).special(-2, "follows retention.ms");
    LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS: ClusterWide<i64> = define("log.message.timestamp.after.max.ms", Long, Some("3600000"), FROM_0,
        "Default of the topic config message.timestamp.after.max.ms.");
    LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS: ClusterWide<i64> = define("log.message.timestamp.before.max.ms", Long, Some(NEVER), FROM_0,
        "Default of the topic config message.timestamp.before.max.ms.");
    LOG_MESSAGE_TIMESTAMP_TYPE: ClusterWide<String> = define("log.message.timestamp.type", Text, Some("CreateTime"),
        OneOf(&["CreateTime", "LogAppendTime"]),
        "Default of the topic config message.timestamp.type.")
        .deletes(SafeValueRule::Majority { tie: "LogAppendTime" });
    LOG_PREALLOCATE: ClusterWide<bool> = define("log.preallocate", Boolean, Some("false"), Any,
        "Default of the topic config preallocate.")
        .unused();
    LOG_REMOTE_COPY_LAG_BYTES: ClusterWide<i64> = define("log.remote.copy.lag.bytes", Long, Some("-1"), AtLeast(-1),
        "Default of the topic config remote.copy.lag.bytes.")
        .special(-1, "follows local.retention.bytes");
    LOG_REMOTE_COPY_LAG_MS: ClusterWide<i64> = define("log.remote.copy.lag.ms", Long, Some("0"), AtLeast(-1),
        "Default of the topic config remote.copy.lag.ms.")
        .special(-1, "follows local.retention.ms");
    LOG_RETENTION_BYTES: ClusterWide<i64> = define("log.retention.bytes", Long, Some("-1"), Any,
        "Default of the topic config retention.bytes.")
        .deletes(LARGEST_IS_SAFE).special(-1, "unlimited");
    LOG_RETENTION_CHECK_INTERVAL_MS: ReadOnly<u64> = define("log.retention.check.interval.ms", Long, Some("300000"), FROM_1,
        "Milliseconds between two looks for segments past their retention.");
    LOG_RETENTION_HOURS: ReadOnly<i32> = define("log.retention.hours", Int, Some("168"), Any,
        "Default of the topic config retention.ms, in hours.")
        .special(-1, "unlimited");
    LOG_RETENTION_MINUTES: ReadOnly<Option<i32>> = define("log.retention.minutes", Int, None, Any,
        "Default of the topic config retention.ms, in minutes.")
        .special(-1, "unlimited").derived("follows log.retention.hours");
    LOG_RETENTION_MS: ClusterWide<Option<i64>> = define("log.retention.ms", Long, None, AtLeast(-1),
        "Default of the topic config retention.ms.")
        .deletes(LARGEST_IS_SAFE).special(-1, "unlimited").derived("follows log.retention.minutes or hours");
    LOG_ROLL_HOURS: ReadOnly<i32> = define("log.roll.hours", Int, Some("168"), FROM_1,
        "Default of the topic config segment.ms, in hours.");
    LOG_ROLL_JITTER_HOURS: ReadOnly<i32> = define("log.roll.jitter.hours", Int, Some("0"), FROM_0,
        "Default of the topic config segment.jitter.ms, in hours.")
        .unused();
    LOG_ROLL_JITTER_MS: ClusterWide<Option<i64>> = define("log.roll.jitter.ms", Long, None, FROM_0,
        "Default of the topic config segment.jitter.ms.")
        .unused().derived("follows log.roll.jitter.hours");
    LOG_ROLL_MS: ClusterWide<Option<i64>> = define("log.roll.ms", Long, None, FROM_1,
        "Default of the topic config segment.ms.")
        .derived("follows log.roll.hours");
    LOG_SEGMENT_BYTES: ClusterWide<i32> = define("log.segment.bytes", Int, Some("1073741824"), AtLeast(14),
        "Default of the topic config segment.bytes.")
        .warn_below(BATCH_BYTES_MIN, "every batch is refused");
    LOG_SEGMENT_DELETE_DELAY_MS: ClusterWide<i64> = define("log.segment.delete.delay.ms", Long, Some("60000"), FROM_0,
        "Default of the topic config file.delete.delay.ms.")
        .unused();
    MAX_CONNECTION_CREATION_RATE: ClusterWide<u64> = define("max.connection.creation.rate", Int, Some("2147483647"), FROM_0,
        "New connections a second that this node's Kafka listeners accept together; further ones wait.")
        .reloadable().warn_below(1, "1 is used");
    MAX_CONNECTIONS: ClusterWide<usize> = define("max.connections", Int, Some("2147483647"), FROM_0,
        "Client connections that this node accepts; the open file limit may lower it.")
        .reloadable().unset(UnsetValue::Lower(purlin_base::limits::CLIENT_CONNECTIONS_MAX_DEFAULT))
        .warn_below(1, "1 is used");
    MAX_CONNECTIONS_PER_IP: ClusterWide<usize> = define("max.connections.per.ip", Int, Some("2147483647"), FROM_0,
        "Client connections that this node takes from one address.")
        .reloadable().unset(UnsetValue::Lower(limits::CLIENT_CONNECTIONS_PER_ADDRESS_MAX_DEFAULT))
        .warn_above(&[MAX_CONNECTIONS.row], "no address can reach it")
        .warn_below(1, "1 is used");
    MAX_CONNECTIONS_PER_IP_OVERRIDES: ClusterWide<String> = define("max.connections.per.ip.overrides", Text, Some(""), Any,
        "Addresses with a limit of their own in place of max.connections.per.ip, such as 10.0.0.7:200,[::1]:50.")
        .reloadable();
    MAX_DECOMPRESSED_MESSAGE_BYTES: ClusterWide<i32> = define("max.decompressed.message.bytes", Int, Some("2147483639"), Between(1, RECORD_BYTES_UNLIMITED),
        "Default of the topic config of this name.");
    MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS: ReadOnly<i32> = define("max.incremental.fetch.session.cache.slots", Int, Some("1000"), FROM_0,
        "Fetch sessions that this node keeps. Accepted, but has no effect.")
        .unused();
    MESSAGE_MAX_BYTES: ClusterWide<i32> = define("message.max.bytes", Int, Some("1048588"), FROM_0,
        "Default of the topic config max.message.bytes.")
        .warn_above(&[LOG_SEGMENT_BYTES.row, SOCKET_REQUEST_MAX_BYTES.row], "a batch of that size is refused")
        .warn_below(BATCH_BYTES_MIN, "every batch is refused");
    MIN_INSYNC_REPLICAS: ClusterWide<i32> = define("min.insync.replicas", Int, Some("1"), FROM_1,
        "Default of the topic config of this name; the same for all brokers.")
        .owner(Owner::TopicOrCluster).unset(UnsetValue::InsyncMin);
    NODE_ID: ReadOnly<Option<i32>> = define("node.id", Int, None, Any,
        "This node's id.")
        .owner(Owner::Derived);
    NUM_IO_THREADS: ClusterWide<i32> = define("num.io.threads", Int, Some("8"), FROM_1,
        "Kafka's threads for requests. Not a setting here: requests are tasks.")
        .unused();
    NUM_NETWORK_THREADS: ClusterWide<i32> = define("num.network.threads", Int, Some("3"), FROM_1,
        "Kafka's threads for connections. Not a setting here: connections are tasks.")
        .unused();
    NUM_PARTITIONS: ReadOnly<i32> = define("num.partitions", Int, Some("1"), FROM_1,
        "Default number of partitions of new topics.")
        .reloadable();
    NUM_RECOVERY_THREADS_PER_DATA_DIR: ClusterWide<i32> = define("num.recovery.threads.per.data.dir", Int, Some("2"), FROM_1,
        "Threads that recover logs at the start. Accepted, but has no effect.")
        .unused();
    NUM_REPLICA_FETCHERS: ClusterWide<i32> = define("num.replica.fetchers", Int, Some("1"), Any,
        "Fetchers per leader node. Accepted, but has no effect.")
        .unused();
    OFFSET_METADATA_MAX_BYTES: ReadOnly<i32> = define("offset.metadata.max.bytes", Int, Some("4096"), Any,
        "Bytes of the note that a consumer may leave with an offset.");
    OFFSETS_RETENTION_CHECK_INTERVAL_MS: ReadOnly<i64> = define("offsets.retention.check.interval.ms", Long, Some("600000"), FROM_1,
        "Milliseconds between two looks for offsets past their retention.");
    OFFSETS_RETENTION_MINUTES: ReadOnly<i64> = define("offsets.retention.minutes", Int, Some("10080"), FROM_1,
        "Minutes that the offsets of an empty group are kept.")
        .deletes(LARGEST_IS_SAFE);
    OFFSETS_TOPIC_NUM_PARTITIONS: ReadOnly<i32> = define("offsets.topic.num.partitions", Int, Some("50"), FROM_1,
        "Partitions of the topic that holds groups and offsets, if it has to be made; where it is not set, 10 in a cluster of one node.")
        .unset(UnsetValue::InternalTopicPartitions);
    OFFSETS_TOPIC_REPLICATION_FACTOR: ReadOnly<i16> = define("offsets.topic.replication.factor", Short, Some("3"), FROM_1,
        "Replicas of the topic that holds groups and offsets; where it is not set, one per node, up to 3, also of nodes that come later.")
        .unset(UnsetValue::Replicas);
    OFFSETS_TOPIC_SEGMENT_BYTES: ReadOnly<i32> = define("offsets.topic.segment.bytes", Int, Some("104857600"), FROM_1,
        "Bytes of a segment of that topic, if it has to be made.")
        .warn_below(BATCH_BYTES_MIN, "groups cannot store their state");
    PROCESS_ROLES: ReadOnly<Vec<String>> = define("process.roles", List, Some("broker,controller"), Any,
        "Every node is both.")
        .owner(Owner::Derived);
    PRODUCER_ID_EXPIRATION_MS: ClusterWide<i64> = define("producer.id.expiration.ms", Int, Some("86400000"), FROM_1,
        "Milliseconds after which a silent producer's state is forgotten.")
        .reloadable().deletes(LARGEST_IS_SAFE);
    ACL_GROUPS_ENABLE: ClusterWide<bool> = define("purlin.acl.groups.enable", Boolean, Some("false"), Any,
        "Whether ACLs for a principal Group:NAME apply to the members of that group.")
        .reloadable();
    ADVERTISED_PROXY_ENABLE: ClusterWide<bool> = define("purlin.advertised.proxy.enable", Boolean, Some("false"), Any,
        "Whether the advertised addresses belong to a proxy that routes each request to the right node, so that nodes may share one.")
        .reloadable();
    AUDIT_BYTES_PER_SECOND: ClusterWide<u64> = define("purlin.audit.bytes.per.second", Long, Some("4194304"), FROM_0,
        "Read rate of each node for the background audit, which compares replicas; 0 turns it off.")
        .reloadable();
    AUDIT_INTERVAL_MS: ClusterWide<u64> = define("purlin.audit.interval.ms", Long, Some("300000"), FROM_0,
        "Milliseconds between the end of one pass of the background audit and the next.")
        .reloadable();
    CONSOLE_ACTIONS_ENABLE: ReadOnly<Option<bool>> = define("purlin.console.actions.enable", Boolean, None, Any,
        "Whether the console may change the cluster. If not set, it may for users who log in, and in `purlin dev`.")
        .derived("on for users who log in");
    CONSOLE_REMOTE_RECORDS_ENABLE: ReadOnly<bool> = define("purlin.console.remote.records.enable", Boolean, Some("false"), Any,
        "Whether the console of a node without security serves record contents to other machines, and not only on loopback.");
    DIRECT_WRITES: ReadOnly<DirectWrites> = define("purlin.direct.writes", Text, Some("followers"), OneOf(DirectWrites::NAMES),
        "The replicas whose large writes bypass the page cache while no reader of their partition is behind. With `none`, the write-ahead log uses the page cache too.");
    DISK_TIMEOUT_MS: ClusterWide<u64> = define("purlin.disk.timeout.ms", Long, Some("3000"), AtLeast(500),
        "Milliseconds that a disk operation may take before the node gives up leadership and leaves its ISRs.")
        .reloadable();
    DRAIN: PerBroker<bool> = define("purlin.drain", Boolean, Some("false"), Any,
        "Whether this broker is being drained: it leads nothing that another in-sync replica can lead.")
        .owner(Owner::Command("purlin node drain"));
    ELECTION_WAIT_MS: ClusterWide<i64> = define("purlin.election.wait.ms", Long, Some("300000"), AtLeast(-1),
        "Milliseconds that a partition waits after an outage for a second replica that was in sync; -1 waits for ever.")
        .owner(Owner::Cluster).special(-1, "unlimited");
    HTTP_ADVERTISED_URL: ClusterWide<Option<String>> = define("purlin.http.advertised.url", Text, None, Any,
        "URL at which clients reach the HTTP port, such as https://api.example/kafka, for links such as base_uri. If not set, they follow the request's Host.")
        .reloadable().derived("follows each request's Host");
    HTTP_ALLOWED_HOSTS: ClusterWide<Vec<String>> = define("purlin.http.allowed.hosts", List, Some(""), Any,
        "Host names, such as api.example or *.shop.example, by which clients may address the HTTP port, the console and the schema registry while those need no login. Addresses, local names and advertised names always work. * allows all names, and so lets web pages in.")
        .reloadable().since(Feature::AllowedHosts);
    HTTP_ALLOWED_ORIGINS: ClusterWide<Vec<String>> = define("purlin.http.allowed.origins", List, Some(""), Any,
        "Web pages that may use the HTTP port, such as https://shop.example. * allows all pages, but without the browser's stored logins.")
        .reloadable();
    HTTP_CONFLUENT_BYTES_ENABLE: ClusterWide<bool> = define("purlin.http.confluent.bytes.enable", Boolean, Some("true"), Any,
        "Whether Confluent's routes store and return the bytes and field names of Confluent's proxy. A change can move keys to other partitions.")
        .owner(Owner::Cluster);
    HTTP_IDEMPOTENCY_MS: ClusterWide<i64> = define("purlin.http.idempotency.ms", Long, Some("600000"), AtLeast(1000),
        "Milliseconds for which a repeated request with the same Idempotency-Key is stored only once.");
    HTTP_LISTENER: ReadOnly<Option<String>> = define("purlin.http.listener", Text, None, Any,
        "HOST:PORT of the HTTP port for records and queues, as set by --http. Without it the port is closed.");
    HTTP_MAX_CONNECTIONS: ClusterWide<usize> = define("purlin.http.max.connections", Int, Some("10000"), FROM_1,
        "Connections that the HTTP port accepts; the open file limit and the memory budget may lower it.")
        .reloadable();
    KAFKA_PROPERTIES_FILE: ReadOnly<Option<String>> = define("purlin.kafka.properties.file", Text, None, Any,
        "A server.properties that the node reads along with the KAFKA_* variables. The image sets it for a new node if one is mounted where Kafka's images have it.");
    KAFKA_VARIABLES_ENABLE: ReadOnly<bool> = define("purlin.kafka.variables.enable", Boolean, Some("false"), Any,
        "Whether the node reads the KAFKA_* variables of Kafka's images. The image sets it for the nodes that it creates.");
    KEPT_SETTINGS: ClusterWide<Vec<String>> = define("purlin.kept.settings", List, Some(""), Any,
        "The configs of the cluster that an upgrade has stored and no user has set since. A node's own setting overrides them.")
        .owner(Owner::Cluster).listed(Visibility::Never).since(Feature::UniformDefaults);
    MAINTENANCE: PerBroker<bool> = define("purlin.maintenance", Boolean, Some("false"), Any,
        "Whether this broker is in maintenance: it is drained, and is not replaced while it is down.")
        .owner(Owner::Command("purlin node maintenance"));
    MEMORY_BYTES: ReadOnly<Option<u64>> = define("purlin.memory.bytes", Long, None, AtLeast(purlin_base::types::memory::BYTES_MIN.cast_signed()),
        "Memory that the node's caches, buffers and pools are sized for. If not set: three quarters of the container's limit, or of the machine.")
        .derived("depends on the memory limit");
    METADATA_COLD_START_QUORUM: ReadOnly<String> = define("purlin.metadata.cold.start.quorum", Text, Some("known"),
        OneOf(&["known", "all", "majority"]),
        "Whom a voter hears before it stands for election after an outage. known: a silent voter or the learners, for up to 5 minutes; all: every voter, however long; majority: nobody else.");
    METADATA_ELECTION_TIMEOUT_MS: ReadOnly<u64> = define("purlin.metadata.election.timeout.ms", Int, Some("400"), AtLeast(100),
        "Milliseconds without contact before voters may replace the controller. The other quorum timeouts are multiples of it.");
    METADATA_HEARTBEAT_INTERVAL_MS: ReadOnly<u64> = define("purlin.metadata.heartbeat.interval.ms", Int, Some("60"), AtLeast(10),
        "Milliseconds between the controller's Raft heartbeats; at most a quarter of the election timeout is used.");
    METADATA_VOTERS: ReadOnly<usize> = define("purlin.metadata.voters", Int, Some("3"), OneOf(VOTER_COUNTS),
        "Number of voters in the metadata quorum of a cluster that this node creates, once it has that many nodes. The cluster stores the number.")
        .instead("run `purlin quorum set-voters N`");
    METADATA_VOTERS_TARGET: ClusterWide<Option<usize>> = define("purlin.metadata.voters.target", Int, None, OneOf(VOTER_COUNTS),
        "The number of voters that the cluster has stored.")
        .owner(Owner::Cluster).listed(Visibility::Never).since(Feature::StoredVoters);
    METRICS_DETAIL_ENABLE: ReadOnly<bool> = define("purlin.metrics.detail.enable", Boolean, Some("true"), Any,
        "Whether metrics include request and fsync durations, errors by API and traffic by topic.");
    OAUTHBEARER_GROUPS_CLAIM_NAME: ReadOnly<String> = define("purlin.oauthbearer.groups.claim.name", Text, Some("groups"), Any,
        "The claim of a token that lists the user's groups. Dots lead into a nested claim.")
        .per_listener();
    PAGE_CACHE_BYTES: ReadOnly<Option<u64>> = define("purlin.page.cache.bytes", Long, None, AtLeast(PAGE_CACHE_BYTES_MIN.cast_signed()),
        "Recently written and read bytes of log files that stay in the page cache; older ones are released. If not set, the kernel decides.")
        .derived("the kernel decides");
    PUBLISHED_CONDITION: PerBroker<Option<String>> = define("purlin.published.condition", Text, None, Any,
        "The faults that this broker reports about itself.")
        .listed(Visibility::Never);
    PUBLISHED_DEFAULTS: PerBroker<Option<String>> = define("purlin.published.defaults", Text, None, Any,
        "The settings for retention, cleanup and expiry that this broker runs with.")
        .listed(Visibility::Never);
    PUBLISHED_REMOTE_URL: PerBroker<Option<String>> = define("purlin.published.remote.url", Text, None, Any,
        "The object store that this broker is set to.")
        .listed(Visibility::Never);
    PUBLISHED_REMOTE_URL_INHERITED: PerBroker<Option<String>> = define("purlin.published.remote.url.inherited", Text, None, Any,
        "The object store that this broker has taken from the others.")
        .listed(Visibility::Never);
    READS_WITHOUT_QUORUM_ENABLE: ReadOnly<bool> = define("purlin.reads.without.quorum.enable", Boolean, Some("true"), Any,
        "Whether a node that reaches no controller serves the records that it knows to be committed.");
    REBALANCE_AUTO_ENABLE: ClusterWide<bool> = define("purlin.rebalance.auto.enable", Boolean, Some("true"), Any,
        "Whether a join starts a rebalance, and replicas that share a rack move apart.");
    REBALANCE_DISK_CAPACITY_BYTES: ClusterWide<Option<u64>> = define("purlin.rebalance.disk.capacity.bytes", Long, None, FROM_1,
        "Bytes of logs that placement and rebalancing allow a node, for a shared disk or a quota. If not set, the file system decides.")
        .reloadable().derived("the file system decides");
    REBALANCE_DISK_THRESHOLD_PERCENT: ClusterWide<i64> = define("purlin.rebalance.disk.threshold.percent", Int, Some("85"), DefaultOrBetween(-1, 10, 99),
        "Disk usage at which a node sheds replicas; -1 turns that off.")
        .reloadable().special(-1, "off");
    REBALANCE_NODE_TIMEOUT_MS: ClusterWide<i64> = define("purlin.rebalance.node.timeout.ms", Long, Some("900000"), AtLeast(-1),
        "Milliseconds that a node is down before its replicas go to other nodes, and after a clean stop its vote. A voter that crashes loses its vote sooner. -1 turns both off.")
        .reloadable().special(-1, "off");
    REBALANCE_SOFT_PINS_ENABLE: ClusterWide<bool> = define("purlin.rebalance.soft.pins.enable", Boolean, Some("true"), Any,
        "Whether a manual assignment stops only rebalancing, so that its replicas are still rebuilt and shed.")
        .owner(Owner::Cluster);
    REMOTE_CACHE_BYTES: ReadOnly<u64> = define("purlin.remote.cache.bytes", Long, Some("268435456"), AtLeast(1_048_576),
        "Bytes of memory for records that were downloaded from the object store. If not set, a small purlin.memory.bytes lowers it.");
    REMOTE_DELETE_GRACE_MS: ClusterWide<i64> = define("purlin.remote.delete.grace.ms", Long, Some("86400000"), FROM_0,
        "Milliseconds that deleted records stay in the object store.")
        .reloadable();
    REMOTE_INSTANCE_CREDENTIALS: ReadOnly<bool> = define("purlin.remote.instance.credentials", Boolean, Some("false"), Any,
        "Whether a node without keys for the object store asks the metadata service of its machine or container.");
    REMOTE_SWEEP_INTERVAL_MS: ClusterWide<u64> = define("purlin.remote.sweep.interval.ms", Long, Some("21600000"), AtLeast(100),
        "Milliseconds between two searches for orphaned objects in the object store.")
        .reloadable();
    REMOTE_UPLOAD_INTERVAL_MS: ClusterWide<u64> = define("purlin.remote.upload.interval.ms", Long, Some("300000"), AtLeast(100),
        "Milliseconds after which a tiered partition uploads its new records, however few they are.")
        .reloadable();
    REMOTE_URL: ReadOnly<Option<String>> = define("purlin.remote.url", Text, None, Any,
        "The object store of tiered topics: an s3://, gs://, az:// or file:/// URL. The one that most nodes have applies to all.");
    RETAINED_DEFAULTS: ClusterWide<Option<String>> = define("purlin.retained.defaults", Text, None, Any,
        "Defaults of removed nodes that keep more, as KEY=VALUE;… They apply until this is unset, or their key is set for the cluster.")
        .owner(Owner::Cluster);
    RPC_WITHOUT_LOGIN_ENABLE: ReadOnly<bool> = define("purlin.rpc.without.login.enable", Boolean, Some("false"), Any,
        "Whether a node that is not secure may open its rpc port beyond the loopback although its clients need logins or ACLs. Whoever reaches that port needs neither.");
    SASL_PLAIN_WITHOUT_TLS_ENABLE: ReadOnly<bool> = define("purlin.sasl.plain.without.tls.enable", Boolean, Some("false"), Any,
        "Whether SASL_PLAINTEXT listeners may offer PLAIN, which sends passwords unencrypted.")
        .per_listener();
    SCHEMA_REGISTRY_ADVERTISED_URL: ReadOnly<Option<String>> = define("purlin.schema.registry.advertised.url", Text, None, Any,
        "URL of this node's schema registry that tools show. By default it follows from the listener.")
        .derived("follows the listener");
    SCHEMA_REGISTRY_LISTENER: ReadOnly<Option<String>> = define("purlin.schema.registry.listener", Text, None, Any,
        "HOST:PORT of the schema registry's REST API, as set by --schema-registry. Without it the port is closed.");
    SCRUB_BYTES_PER_SECOND: ReadOnly<u64> = define("purlin.scrub.bytes.per.second", Long, Some("16777216"), FROM_0,
        "Read rate of the background scrub, which verifies stored records; 0 turns it off.");
    SECURITY_PROTOCOL: ReadOnly<String> = define("purlin.security.protocol", Text, Some("PLAINTEXT"), OneOf(SECURITY_PROTOCOLS),
        "Security protocol and name of the --kafka listener, if `listeners` is not set.");
    VERSION: ReadOnly<Option<String>> = define("purlin.version", Text, None, Any,
        "The release that this broker runs. Set by the broker.")
        .owner(Owner::Derived);
    QUEUED_MAX_REQUESTS: ReadOnly<i32> = define("queued.max.requests", Int, Some("500"), FROM_1,
        "Requests that may wait. Accepted, but has no effect.")
        .unused();
    REMOTE_FETCH_MAX_WAIT_MS: ClusterWide<i32> = define("remote.fetch.max.wait.ms", Int, Some("500"), FROM_1,
        "Milliseconds that a fetch waits for the object store. Accepted, but has no effect.")
        .unused();
    REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS: ClusterWide<i64> = define("remote.list.offsets.request.timeout.ms", Long, Some("30000"), FROM_1,
        "Milliseconds that ListOffsets waits for the object store. Accepted, but has no effect.")
        .unused();
    REMOTE_LOG_INDEX_FILE_CACHE_TOTAL_SIZE_BYTES: ClusterWide<i64> = define("remote.log.index.file.cache.total.size.bytes", Long, Some("1073741824"), FROM_1,
        "Accepted, but has no effect: purlin.remote.cache.bytes sizes the cache of the object store.")
        .unused();
    REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE: ClusterWide<i32> = define("remote.log.manager.copier.thread.pool.size", Int, Some("10"), FROM_1,
        "Kafka's threads for uploads. Not a setting here: tiering runs as tasks.")
        .unused();
    REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND: ClusterWide<u64> = define("remote.log.manager.copy.max.bytes.per.second", Long, Some(NEVER), FROM_1,
        "Bytes a second that each node may upload to the object store.")
        .reloadable();
    REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE: ClusterWide<i32> = define("remote.log.manager.expiration.thread.pool.size", Int, Some("10"), FROM_1,
        "Kafka's threads for remote retention. Not a setting here: tiering runs as tasks.")
        .unused();
    REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND: ClusterWide<u64> = define("remote.log.manager.fetch.max.bytes.per.second", Long, Some(NEVER), FROM_1,
        "Bytes a second that each node may download from the object store.")
        .reloadable();
    REMOTE_LOG_MANAGER_FOLLOWER_THREAD_POOL_SIZE: ClusterWide<i32> = define("remote.log.manager.follower.thread.pool.size", Int, Some("2"), FROM_1,
        "Kafka's threads for tiered followers. Not a setting here: tiering runs as tasks.")
        .unused();
    REMOTE_LOG_READER_THREADS: ClusterWide<i32> = define("remote.log.reader.threads", Int, Some("10"), FROM_1,
        "Kafka's threads for remote reads. Not a setting here: tiering runs as tasks.")
        .unused();
    REMOTE_LOG_STORAGE_SYSTEM_ENABLE: ReadOnly<Option<bool>> = define("remote.log.storage.system.enable", Boolean, None, Any,
        "Not needed: purlin.remote.url turns tiered storage on. A node that has the URL refuses false.");
    REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND: ClusterWide<i64> = define("replica.alter.log.dirs.io.max.bytes.per.second", Long, Some(NEVER), FROM_0,
        "Accepted, but has no effect: a node has one data directory, so no replica moves between two.")
        .unused();
    REPLICA_FETCH_MAX_BYTES: ReadOnly<i32> = define("replica.fetch.max.bytes", Int, Some("1048576"), FROM_0,
        "Bytes per partition that a follower asks for. Accepted, but has no effect.")
        .unused();
    REPLICA_FETCH_MIN_BYTES: ReadOnly<i32> = define("replica.fetch.min.bytes", Int, Some("1"), Any,
        "Bytes that a follower's fetch waits for. Accepted, but has no effect.")
        .unused();
    REPLICA_LAG_TIME_MAX_MS: ReadOnly<i64> = define("replica.lag.time.max.ms", Long, Some("30000"), Any,
        "Milliseconds without having caught up after which a follower leaves the ISR.");
    SASL_ENABLED_MECHANISMS: ReadOnly<Option<Vec<String>>> = define("sasl.enabled.mechanisms", List, None, Any,
        "SASL mechanisms; if unset, both SCRAMs, PLAIN over TLS, and OAUTHBEARER with a JWKS URL.")
        .per_listener().derived("depends on the listener");
    SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS: ReadOnly<u64> = define("sasl.oauthbearer.clock.skew.seconds", Int, Some("30"), FROM_0,
        "Tolerance for a token's start and expiry.")
        .per_listener();
    SASL_OAUTHBEARER_EXPECTED_AUDIENCE: ReadOnly<Option<Vec<String>>> = define("sasl.oauthbearer.expected.audience", List, None, Any,
        "Audiences of which a token must name one; if unset, it must name none.")
        .per_listener();
    SASL_OAUTHBEARER_EXPECTED_ISSUER: ReadOnly<Option<String>> = define("sasl.oauthbearer.expected.issuer", Text, None, Any,
        "The issuer that a token must name.")
        .per_listener();
    SASL_OAUTHBEARER_JWKS_CA_LOCATION: ReadOnly<Option<PathBuf>> = define("sasl.oauthbearer.jwks.ca.location", Text, None, Any,
        "PEM file with the CAs of the JWKS server; if unset, the system's.")
        .per_listener();
    SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS: ReadOnly<u64> = define("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Some("3600000"), FROM_1,
        "Milliseconds between two fetches of the identity provider's keys.")
        .per_listener();
    SASL_OAUTHBEARER_JWKS_ENDPOINT_URL: ReadOnly<Option<String>> = define("sasl.oauthbearer.jwks.endpoint.url", Text, None, Any,
        "The https: or file: URL of the identity provider's keys.")
        .per_listener();
    SASL_OAUTHBEARER_SUB_CLAIM_NAME: ReadOnly<String> = define("sasl.oauthbearer.sub.claim.name", Text, Some("sub"), Any,
        "The claim of a token that holds the user name.")
        .per_listener();
    SASL_SERVER_MAX_RECEIVE_SIZE: ReadOnly<usize> = define("sasl.server.max.receive.size", Int, Some("32768"), Between(1024, 524_288),
        "Bytes of the largest request before authentication.")
        .per_listener();
    SHARE_COORDINATOR_CACHED_BUFFER_MAX_BYTES: ClusterWide<i32> = define("share.coordinator.cached.buffer.max.bytes", Int, Some("1048588"), AtLeast(524_288),
        "Bytes of Kafka's buffer for the coordinator's writes. Accepted, but has no effect.")
        .unused();
    SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: ReadOnly<i32> = define("share.coordinator.state.topic.min.isr", Short, Some("2"), FROM_1,
        "min.insync.replicas of __share_group_state when it is created; if unset, it follows the replica count.")
        .unset(UnsetValue::InsyncMin);
    SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS: ReadOnly<i32> = define("share.coordinator.state.topic.num.partitions", Int, Some("50"), FROM_1,
        "Partitions of __share_group_state when it is created; if unset, 10 on a single node.")
        .unset(UnsetValue::InternalTopicPartitions);
    SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: ReadOnly<usize> = define("share.coordinator.state.topic.replication.factor", Short, Some("3"), FROM_1,
        "Replicas of __share_group_state: one per node, up to this number.")
        .unset(UnsetValue::Replicas);
    // Only closed segments are compacted, so this size bounds how much a new leader replays.
    SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES: ReadOnly<i32> = define("share.coordinator.state.topic.segment.bytes", Int, Some("16777216"), FROM_1,
        "Segment size of __share_group_state when it is created.");
    SOCKET_RECEIVE_BUFFER_BYTES: ReadOnly<i32> = define("socket.receive.buffer.bytes", Int, Some("102400"), Any,
        "Bytes of the receive buffer of a client connection. Accepted, but has no effect.")
        .unused();
    SOCKET_REQUEST_MAX_BYTES: ReadOnly<usize> = define("socket.request.max.bytes", Int, Some("104857600"), FROM_1,
        "Bytes of the largest request.")
        .warn_below(BATCH_BYTES_MIN, "every batch is refused");
    SOCKET_SEND_BUFFER_BYTES: ReadOnly<i32> = define("socket.send.buffer.bytes", Int, Some("102400"), Any,
        "Bytes of the send buffer of a client connection. Accepted, but has no effect.")
        .unused();
    SSL_CLIENT_AUTH: ReadOnly<String> = define("ssl.client.auth", Text, Some("none"), OneOf(&["none", "requested", "required"]),
        "Whether SSL listeners ask for a client certificate.")
        .per_listener().any_case();
    SSL_KEY_LOCATION: ReadOnly<Option<PathBuf>> = define("ssl.key.location", Text, None, Any,
        "PEM file with the private key, if ssl.keystore.location does not hold it.")
        .per_listener().instead(REPLACE_FILE_ADVICE);
    SSL_KEYSTORE_LOCATION: ReadOnly<Option<PathBuf>> = define("ssl.keystore.location", Text, None, Any,
        "PEM file with the certificate chain of TLS listeners; if unset, the built-in certificate.")
        .per_listener().instead(REPLACE_FILE_ADVICE);
    SSL_PRINCIPAL_MAPPING_RULES: ReadOnly<String> = define("ssl.principal.mapping.rules", Text, Some("DEFAULT"), Any,
        "Rules that turn a client certificate's subject into a user name.")
        .per_listener();
    SSL_TRUSTSTORE_LOCATION: ReadOnly<Option<PathBuf>> = define("ssl.truststore.location", Text, None, Any,
        "PEM file with the CAs of client certificates.")
        .per_listener().instead(REPLACE_FILE_ADVICE);
    SUPER_USERS: ReadOnly<Option<String>> = define("super.users", Text, None, Any,
        "Principals that ACLs do not apply to, separated by semicolons.");
    TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS: ReadOnly<i32> = define("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Some("10000"), FROM_1,
        "Longest delay, in milliseconds, between a transaction's timeout and its abort.")
        .unused();
    TRANSACTION_MAX_TIMEOUT_MS: ReadOnly<i32> = define("transaction.max.timeout.ms", Int, Some("900000"), FROM_1,
        "Longest transaction timeout that a producer may ask for, in milliseconds.");
    TRANSACTION_PARTITION_VERIFICATION_ENABLE: ReadOnly<bool> = define("transaction.partition.verification.enable", Boolean, Some("true"), Any,
        "Accepted, but has no effect: leaders always verify that a partition was added to the transaction that writes to it.")
        .unused().instead("leave it out, because leaders always verify");
    TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS: ReadOnly<i32> = define("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Some("3600000"), FROM_1,
        "Longest delay, in milliseconds, between a transactional id's expiry and its removal.")
        .unused();
    TRANSACTION_STATE_LOG_MIN_ISR: ReadOnly<i32> = define("transaction.state.log.min.isr", Int, Some("2"), FROM_1,
        "min.insync.replicas of __transaction_state when it is created; if unset, it follows the replica count.")
        .unset(UnsetValue::InsyncMin)
        .warn_above(&[TRANSACTION_STATE_LOG_REPLICATION_FACTOR.row], "that many replicas are never in sync");
    TRANSACTION_STATE_LOG_NUM_PARTITIONS: ReadOnly<i32> = define("transaction.state.log.num.partitions", Int, Some("50"), FROM_1,
        "Partitions of __transaction_state when it is created; if unset, 10 on a single node.")
        .unset(UnsetValue::InternalTopicPartitions);
    TRANSACTION_STATE_LOG_REPLICATION_FACTOR: ReadOnly<usize> = define("transaction.state.log.replication.factor", Short, Some("3"), FROM_1,
        "Replicas of __transaction_state: one per node, up to this number.")
        .unset(UnsetValue::Replicas);
    TRANSACTION_STATE_LOG_SEGMENT_BYTES: ReadOnly<i32> = define("transaction.state.log.segment.bytes", Int, Some("104857600"), FROM_1,
        "Segment size of __transaction_state when it is created.")
        .warn_below(BATCH_BYTES_MIN, "transactions cannot store their state");
    TRANSACTION_TWO_PHASE_COMMIT_ENABLE: ReadOnly<bool> = define("transaction.two.phase.commit.enable", Boolean, Some("false"), OneOf(&["false"]),
        "Two-phase commit (KIP-939) is not supported.")
        .unused().any_case();
    TRANSACTIONAL_ID_EXPIRATION_MS: ReadOnly<i64> = define("transactional.id.expiration.ms", Int, Some("604800000"), FROM_1,
        "Milliseconds after which an unused transactional id is removed.")
        .deletes(LARGEST_IS_SAFE);
    UNCLEAN_LEADER_ELECTION_ENABLE: ClusterWide<bool> = define("unclean.leader.election.enable", Boolean, Some("false"), Any,
        "Default of the topic config of this name.")
        .owner(Owner::TopicOrCluster);
    WRITE_CACHING: ClusterWide<bool> = define("write.caching", Boolean, Some("false"), Any,
        "Default of the topic config of this name.")
        .owner(Owner::TopicOrCluster);
}
