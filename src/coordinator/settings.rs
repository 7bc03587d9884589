//! Settings of the coordinators, from those of the node.

use super::group::GroupConfig;
use crate::config::BrokerConfig;
use std::sync::Arc;

/// What the coordinators of a node go by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// What the rules go by.
    pub groups: Arc<GroupConfig>,
    /// Whether `group.initial.rebalance.delay.ms` was set; else the cluster decides.
    pub delay_given: bool,
    /// How the offsets topic is made.
    pub topic: OffsetsTopic,
}

/// How `__consumer_offsets` is made, where it does not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetsTopic {
    /// `offsets.topic.num.partitions`, if it was set.
    pub partitions: Option<i32>,
    /// `offsets.topic.replication.factor`, if it was set; else one per node, up to 3, also of nodes
    /// that come later.
    pub replication_factor: Option<i16>,
    /// `offsets.topic.segment.bytes`.
    pub segment_bytes: i32,
}

impl Settings {
    /// Those of a node. What was not given has Kafka's default.
    #[must_use]
    pub fn of(config: &BrokerConfig) -> Self {
        let default = GroupConfig::default();
        let number =
            |name: &str| config.get(name).and_then(|value| value.trim().parse::<i64>().ok());
        let int = |name: &str, default: i32| {
            number(name).and_then(|value| i32::try_from(value).ok()).unwrap_or(default)
        };
        let size = |name: &str| {
            number(name).and_then(|value| usize::try_from(value).ok()).unwrap_or(usize::MAX)
        };
        let policy = config.get("group.consumer.migration.policy").unwrap_or("bidirectional");
        let policy = policy.trim().to_ascii_lowercase();
        let assignors = config.get("group.consumer.assignors").map(|names| {
            let names = names.split(',').map(|name| name.trim().to_ascii_lowercase());
            names.filter(|name| !name.is_empty()).collect()
        });
        let retention_ms = number("offsets.retention.minutes")
            .map_or(default.offsets_retention_ms, |minutes| minutes.max(1).saturating_mul(60_000));
        let delay = "group.initial.rebalance.delay.ms";
        let groups = GroupConfig {
            session_timeout_ms_min: int(
                "group.min.session.timeout.ms",
                default.session_timeout_ms_min,
            ),
            session_timeout_ms_max: int(
                "group.max.session.timeout.ms",
                default.session_timeout_ms_max,
            ),
            initial_rebalance_delay_ms: int(delay, default.initial_rebalance_delay_ms).max(0),
            size_max: size("group.max.size"),
            consumer_session_timeout_ms: int(
                "group.consumer.session.timeout.ms",
                default.consumer_session_timeout_ms,
            )
            .max(1),
            consumer_heartbeat_interval_ms: int(
                "group.consumer.heartbeat.interval.ms",
                default.consumer_heartbeat_interval_ms,
            )
            .max(1),
            consumer_size_max: size("group.consumer.max.size"),
            consumer_assignors: assignors.unwrap_or(default.consumer_assignors),
            may_upgrade: matches!(policy.as_str(), "bidirectional" | "upgrade"),
            may_downgrade: matches!(policy.as_str(), "bidirectional" | "downgrade"),
            offset_metadata_bytes_max: usize::try_from(int("offset.metadata.max.bytes", 4096))
                .unwrap_or(0),
            offsets_retention_ms: retention_ms,
            offsets_retention_check_ms: number("offsets.retention.check.interval.ms")
                .unwrap_or(default.offsets_retention_check_ms)
                .max(1),
        };
        let positive = |name: &str| number(name).filter(|value| *value > 0);
        Self {
            groups: Arc::new(groups),
            delay_given: config.get(delay).is_some(),
            topic: OffsetsTopic {
                partitions: positive("offsets.topic.num.partitions")
                    .and_then(|value| i32::try_from(value).ok()),
                replication_factor: positive("offsets.topic.replication.factor")
                    .and_then(|value| i16::try_from(value).ok()),
                segment_bytes: int("offsets.topic.segment.bytes", 100 * 1024 * 1024),
            },
        }
    }

    /// The group settings of a shard. An unset initial delay follows the cluster as it grows.
    #[must_use]
    pub(super) fn groups_for(&self) -> Arc<GroupConfig> {
        if self.delay_given {
            return Arc::clone(&self.groups);
        }
        Arc::new(GroupConfig { initial_rebalance_delay_ms: -1, ..GroupConfig::clone(&self.groups) })
    }
}
