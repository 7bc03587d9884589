//! The group and client metrics configs of Kafka 4.4.

use super::super::definition::{ConfigDef, ConfigKind, Dynamic, Synonym, Valid};
use ConfigKind::{Boolean, Int, List, Long, String as Text};

pub(crate) const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
pub(crate) const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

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
    stored("errors.deadletterqueue.copy.record.enable", Boolean, Some("false"), Valid::Any),
    stored("errors.deadletterqueue.topic.name", Text, Some(""), Valid::Any),
    stored("share.assignment.interval.ms", Int, Some("1000"), FROM_0),
    stored("share.auto.offset.reset", Text, Some("latest"), Valid::Any),
    stored("share.delivery.count.limit", Int, Some("5"), Valid::AtLeast(2)),
    stored("share.heartbeat.interval.ms", Int, Some("5000"), FROM_1),
    stored("share.isolation.level", Text, Some("read_uncommitted"),
        Valid::OneOf(&["read_committed", "read_uncommitted"])),
    stored("share.partition.max.record.locks", Int, Some("2000"), Valid::AtLeast(100)),
    stored("share.record.lock.duration.ms", Int, Some("30000"), Valid::AtLeast(1_000)),
    stored("share.renew.acknowledge.enable", Boolean, Some("true"), Valid::Any),
    stored("share.session.timeout.ms", Int, Some("45000"), FROM_1),
    stored("streams.assignment.interval.ms", Int, Some("1000"), FROM_0),
    stored("streams.assignor.name", Text, Some("sticky"), Valid::Any),
    stored("streams.heartbeat.interval.ms", Int, Some("5000"), FROM_1),
    stored("streams.initial.rebalance.delay.ms", Int, Some("3000"), FROM_0),
    stored("streams.num.standby.replicas", Int, Some("0"), FROM_0),
    stored("streams.rack.aware.assignment.tags", List, Some(""), Valid::Any),
    stored("streams.session.timeout.ms", Int, Some("45000"), FROM_1),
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
