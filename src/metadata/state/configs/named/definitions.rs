//! The group and client metrics configs of Kafka 4.4.

use super::super::share;
use crate::settings::{ConfigDef, ConfigKind, Dynamic, Synonym, Valid};
use ConfigKind::{Boolean, Int, List, Long, String as Text};

pub const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
pub const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

const FROM_0: Valid = Valid::AtLeast(0);
const FROM_1: Valid = Valid::AtLeast(1);

/// A config of a feature that Purlin lacks. It is stored, so that tools which manage it work.
const fn stored(
    name: &'static str,
    kind: ConfigKind,
    default: Option<&'static str>,
    valid: Valid,
) -> ConfigDef {
    let doc = "Accepted, without effect.";
    ConfigDef { name, kind, default, valid, synonyms: &[], dynamic: Dynamic::ClusterWide, doc }
}

const fn define(
    name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    valid: Valid,
    doc: &'static str,
) -> ConfigDef {
    ConfigDef { doc, ..stored(name, kind, Some(default), valid) }
}

/// Sorted by name.
#[rustfmt::skip]
pub(super) static GROUP_CONFIGS: &[ConfigDef] = &[
    stored("consumer.assignment.interval.ms", Int, Some("0"), Valid::Between(0, 15_000)),
    ConfigDef {
        synonyms: &[Synonym { name: "group.consumer.heartbeat.interval.ms", scale: 1 }],
        doc: "Milliseconds between the heartbeats of a member of this consumer group.",
        ..stored(HEARTBEAT_INTERVAL, Int, Some("5000"), FROM_1)
    },
    ConfigDef {
        synonyms: &[Synonym { name: "group.consumer.session.timeout.ms", scale: 1 }],
        doc: "Milliseconds without a heartbeat before a member is removed from this consumer group.",
        ..stored(SESSION_TIMEOUT, Int, Some("45000"), FROM_1)
    },
    define(share::DEAD_LETTER_COPY, Boolean, "false", Valid::Any,
        "Whether a dead letter carries the record's key, value and headers."),
    define(share::DEAD_LETTER_TOPIC, Text, "", Valid::Any,
        "The topic for records that this share group rejects, or fails to process within the delivery limit."),
    define(share::DELAYS, Boolean, "false", Valid::Any,
        "Whether a record with the header purlin-deliver-at waits until that time."),
    define(share::ORDERING, Text, "none", Valid::OneOf(&["none", "key"]),
        "With key, at most one record per key and partition is in flight, in log order."),
    define(share::BACKOFF_MAX, Int, "300000", FROM_0,
        "The longest delay before a redelivery, in milliseconds."),
    define(share::BACKOFF, Int, "0", FROM_0,
        "Milliseconds before the first redelivery of a record. The delay doubles with each further one."),
    ConfigDef {
        synonyms: &[Synonym { name: "group.share.assignment.interval.ms", scale: 1 }],
        ..define("share.assignment.interval.ms", Int, "1000", FROM_0,
            "The shortest time between two assignments of this share group, in milliseconds.")
    },
    define(share::OFFSET_RESET, Text, "latest", Valid::Any,
        "Where this share group starts: earliest, latest, or by_duration: with an ISO 8601 duration."),
    ConfigDef {
        synonyms: &[Synonym { name: "group.share.delivery.count.limit", scale: 1 }],
        ..define("share.delivery.count.limit", Int, "5", Valid::AtLeast(2),
            "Deliveries after which a record is archived or dead-lettered.")
    },
    ConfigDef {
        synonyms: &[Synonym { name: "group.share.heartbeat.interval.ms", scale: 1 }],
        ..define("share.heartbeat.interval.ms", Int, "5000", FROM_1,
            "Milliseconds between the heartbeats of a member of this share group.")
    },
    define("share.isolation.level", Text, "read_uncommitted", Valid::OneOf(&["read_committed", "read_uncommitted"]),
        "Whether this share group receives records of open and aborted transactions."),
    ConfigDef {
        synonyms: &[Synonym { name: "group.share.partition.max.record.locks", scale: 1 }],
        ..define("share.partition.max.record.locks", Int, "2000", Valid::AtLeast(100),
            "How far delivery may run ahead of a partition's first unfinished record.")
    },
    ConfigDef {
        synonyms: &[Synonym { name: "group.share.record.lock.duration.ms", scale: 1 }],
        ..define("share.record.lock.duration.ms", Int, "30000", Valid::AtLeast(1_000),
            "Milliseconds that a member has to acknowledge a record.")
    },
    define("share.renew.acknowledge.enable", Boolean, "true", Valid::Any,
        "Whether members may renew their record locks."),
    ConfigDef {
        synonyms: &[Synonym { name: "group.share.session.timeout.ms", scale: 1 }],
        ..define("share.session.timeout.ms", Int, "45000", FROM_1,
            "Milliseconds without a heartbeat before a member is removed from this share group.")
    },
    ConfigDef {
        synonyms: &[Synonym { name: "group.streams.assignment.interval.ms", scale: 1 }],
        ..define("streams.assignment.interval.ms", Int, "1000", FROM_0,
            "The shortest time between two assignments of this streams group, in milliseconds.")
    },
    stored("streams.assignor.name", Text, Some("sticky"), Valid::Any),
    ConfigDef {
        synonyms: &[Synonym { name: "group.streams.heartbeat.interval.ms", scale: 1 }],
        ..define("streams.heartbeat.interval.ms", Int, "5000", FROM_1,
            "Milliseconds between the heartbeats of a member of this streams group.")
    },
    ConfigDef {
        synonyms: &[Synonym { name: "group.streams.initial.rebalance.delay.ms", scale: 1 }],
        ..define("streams.initial.rebalance.delay.ms", Int, "3000", FROM_0,
            "Milliseconds that an empty streams group waits for more members. One node waits only if this is set.")
    },
    ConfigDef {
        synonyms: &[Synonym { name: "group.streams.num.standby.replicas", scale: 1 }],
        ..define("streams.num.standby.replicas", Int, "0", FROM_0,
            "Other instances that keep a copy of the state of each task.")
    },
    ConfigDef {
        synonyms: &[Synonym { name: "group.streams.rack.aware.assignment.tags", scale: 1 }],
        ..define("streams.rack.aware.assignment.tags", List, "", Valid::Any,
            "Client tags in which the copies of a task should differ.")
    },
    ConfigDef {
        synonyms: &[Synonym { name: "group.streams.session.timeout.ms", scale: 1 }],
        ..define("streams.session.timeout.ms", Int, "45000", FROM_1,
            "Milliseconds without a heartbeat before a member is removed from this streams group.")
    },
];

/// Listed only where they are set. Sorted by name.
pub(super) static INTERNAL_GROUP_CONFIGS: &[ConfigDef] = &[
    stored("consumer.assignor.offload.enable", Boolean, None, Valid::Any),
    stored("share.assignor.offload.enable", Boolean, None, Valid::Any),
    stored("streams.acceptable.recovery.lag", Long, None, FROM_0),
    stored("streams.assignor.offload.enable", Boolean, None, Valid::Any),
    stored("streams.num.warmup.replicas", Int, None, FROM_0),
    stored("streams.task.offset.interval.ms", Int, None, FROM_1),
];

/// A subscription to client metrics (KIP-714). Sorted by name.
pub(super) static CLIENT_METRICS_CONFIGS: &[ConfigDef] = &[
    stored("interval.ms", Int, Some("300000"), Valid::Between(100, 3_600_000)),
    stored("match", List, Some(""), Valid::Any),
    stored("metrics", List, Some(""), Valid::Any),
];

/// The client properties that an entry of `match` may select by.
pub(super) const MATCH_KEYS: &[&str] = &[
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];
