//! The group and client metrics configs of Kafka 4.4.
//!
//! In the table, `define` takes a config's name, type, default, valid values and help text.
//! `inherit` takes the default from a broker setting, and `bounded` names the broker settings that
//! hold the minimum and maximum.

use super::ConfigKind::{self, Boolean, Int, List, Long, String as Text};
use super::ValidValues::{self, Any, AtLeast, Between, OneOf};
use super::broker::{self}; // The module alone, without the function of that name.
use super::row::setting::{FROM_0, FROM_1, Setting, Str, Visibility, define, inherit};

/// A config of a feature that Purlin lacks. It is stored, so that tools which manage it work.
const fn without_effect(
    name: Str,
    kind: ConfigKind,
    default: Option<Str>,
    valid: ValidValues,
) -> Setting {
    define(name, kind, default, valid, "Accepted, without effect.")
}

/// A config without effect that Kafka treats as internal, so DescribeConfigs does not always list
/// it.
const fn internal(
    name: Str,
    kind: ConfigKind,
    default: Option<Str>,
    valid: ValidValues,
) -> Setting {
    without_effect(name, kind, default, valid).listed(Visibility::Internal)
}

super::table::table! {
    CONSUMER_ASSIGNMENT_INTERVAL_MS: Group<i32> = without_effect("consumer.assignment.interval.ms", Int, Some("0"), Between(0, 15_000));
    CONSUMER_ASSIGNOR_OFFLOAD_ENABLE: Group<Option<bool>> = internal("consumer.assignor.offload.enable", Boolean, None, Any);
    CONSUMER_HEARTBEAT_INTERVAL_MS: Group<i32> = inherit("consumer.heartbeat.interval.ms", broker::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS.row,
        "Milliseconds between the heartbeats of a member of this consumer group.")
        .bounded(broker::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS, broker::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS);
    CONSUMER_SESSION_TIMEOUT_MS: Group<i32> = inherit("consumer.session.timeout.ms", broker::GROUP_CONSUMER_SESSION_TIMEOUT_MS.row,
        "Milliseconds without a heartbeat before a member is removed from this consumer group.")
        .bounded(broker::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS, broker::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS);
    DEAD_LETTER_COPY: Group<bool> = define("errors.deadletterqueue.copy.record.enable", Boolean, Some("false"), Any,
        "Whether a dead letter carries the record's key, value and headers.");
    DEAD_LETTER_TOPIC: Group<String> = define("errors.deadletterqueue.topic.name", Text, Some(""), Any,
        "The topic for records that this share group rejects, or fails to process within the delivery limit.");
    SHARE_DELAY_ENABLE: Group<bool> = define("purlin.share.delay.enable", Boolean, Some("true"), Any,
        "Whether a record with the header purlin-deliver-at waits until that time. If unset, a leader reads ahead for such records only once it has met one.");
    SHARE_ORDERING: Group<String> = define("purlin.share.ordering", Text, Some("none"), OneOf(&["none", "key"]),
        "With key, at most one record per key and partition is in flight, in log order.");
    SHARE_RETRY_BACKOFF_MAX_MS: Group<i64> = define("purlin.share.retry.backoff.max.ms", Int, Some("300000"), FROM_0,
        "The longest delay before a redelivery, in milliseconds.");
    SHARE_RETRY_BACKOFF_MS: Group<i64> = define("purlin.share.retry.backoff.ms", Int, Some("0"), FROM_0,
        "Milliseconds before the first redelivery of a record. The delay doubles with each further one.");
    SHARE_ASSIGNMENT_INTERVAL_MS: Group<i32> = inherit("share.assignment.interval.ms", broker::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS.row,
        "The shortest time between two assignments of this share group, in milliseconds.")
        .bounded(broker::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS, broker::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS);
    SHARE_ASSIGNOR_OFFLOAD_ENABLE: Group<Option<bool>> = internal("share.assignor.offload.enable", Boolean, None, Any);
    SHARE_AUTO_OFFSET_RESET: Group<String> = define("share.auto.offset.reset", Text, Some("latest"), Any,
        "Where this share group starts: earliest, latest, or by_duration: with an ISO 8601 duration.");
    SHARE_DELIVERY_COUNT_LIMIT: Group<u16> = inherit("share.delivery.count.limit", broker::GROUP_SHARE_DELIVERY_COUNT_LIMIT.row,
        "Deliveries after which a record is archived or dead-lettered.")
        .valid(AtLeast(2)).bounded(broker::GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT, broker::GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT);
    SHARE_HEARTBEAT_INTERVAL_MS: Group<i32> = inherit("share.heartbeat.interval.ms", broker::GROUP_SHARE_HEARTBEAT_INTERVAL_MS.row,
        "Milliseconds between the heartbeats of a member of this share group.")
        .bounded(broker::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS, broker::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS);
    SHARE_ISOLATION_LEVEL: Group<String> = define("share.isolation.level", Text, Some("read_uncommitted"), OneOf(&["read_committed", "read_uncommitted"]),
        "Whether this share group receives records of open and aborted transactions.");
    SHARE_PARTITION_MAX_RECORD_LOCKS: Group<usize> = inherit("share.partition.max.record.locks", broker::GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS.row,
        "How far delivery may run ahead of a partition's first unfinished record.")
        .valid(AtLeast(100)).bounded(broker::GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS, broker::GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS);
    SHARE_RECORD_LOCK_DURATION_MS: Group<i64> = inherit("share.record.lock.duration.ms", broker::GROUP_SHARE_RECORD_LOCK_DURATION_MS.row,
        "Milliseconds that a member has to acknowledge a record.")
        .valid(AtLeast(1_000)).bounded(broker::GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS, broker::GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS);
    SHARE_RENEW_ACKNOWLEDGE_ENABLE: Group<bool> = define("share.renew.acknowledge.enable", Boolean, Some("true"), Any,
        "Whether members may renew their record locks.");
    SHARE_SESSION_TIMEOUT_MS: Group<i32> = inherit("share.session.timeout.ms", broker::GROUP_SHARE_SESSION_TIMEOUT_MS.row,
        "Milliseconds without a heartbeat before a member is removed from this share group.")
        .bounded(broker::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS, broker::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS);
    STREAMS_ACCEPTABLE_RECOVERY_LAG: Group<i64> = internal("streams.acceptable.recovery.lag", Long, Some("10000"), FROM_0);
    STREAMS_ASSIGNMENT_INTERVAL_MS: Group<i64> = inherit("streams.assignment.interval.ms", broker::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS.row,
        "The shortest time between two assignments of this streams group, in milliseconds.")
        .bounded(broker::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS, broker::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS);
    STREAMS_ASSIGNOR_NAME: Group<String> = without_effect("streams.assignor.name", Text, Some("sticky"), Any);
    STREAMS_ASSIGNOR_OFFLOAD_ENABLE: Group<Option<bool>> = internal("streams.assignor.offload.enable", Boolean, None, Any);
    STREAMS_HEARTBEAT_INTERVAL_MS: Group<i32> = inherit("streams.heartbeat.interval.ms", broker::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS.row,
        "Milliseconds between the heartbeats of a member of this streams group.")
        .bounded(broker::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS, broker::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS);
    STREAMS_INITIAL_REBALANCE_DELAY_MS: Group<i64> = inherit("streams.initial.rebalance.delay.ms", broker::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS.row,
        "Milliseconds that an empty streams group waits for more members. One node waits only if this is set.");
    STREAMS_NUM_STANDBY_REPLICAS: Group<usize> = inherit("streams.num.standby.replicas", broker::GROUP_STREAMS_NUM_STANDBY_REPLICAS.row,
        "Other instances that keep a copy of the state of each task.");
    STREAMS_NUM_WARMUP_REPLICAS: Group<Option<i32>> = internal("streams.num.warmup.replicas", Int, None, FROM_0);
    STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: Group<Vec<String>> = inherit("streams.rack.aware.assignment.tags", broker::GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS.row,
        "Client tags in which the copies of a task should differ.");
    STREAMS_SESSION_TIMEOUT_MS: Group<i32> = inherit("streams.session.timeout.ms", broker::GROUP_STREAMS_SESSION_TIMEOUT_MS.row,
        "Milliseconds without a heartbeat before a member is removed from this streams group.")
        .bounded(broker::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS, broker::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS);
    STREAMS_TASK_OFFSET_INTERVAL_MS: Group<i32> = internal("streams.task.offset.interval.ms", Int, Some("60000"), FROM_1);
}

/// The configs of a subscription to client metrics (KIP-714). Sorted by name.
pub static CLIENT_METRICS: &[Setting] = &[
    without_effect("interval.ms", Int, Some("300000"), Between(100, 3_600_000)),
    without_effect("match", List, Some(""), Any),
    without_effect("metrics", List, Some(""), Any),
];

/// The client properties that an entry of `match` may select by.
pub const MATCH_KEYS: &[&str] = &[
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];
