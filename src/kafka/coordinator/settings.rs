//! The group coordinator's settings, which are read from the node's settings.

use super::group::GroupConfig;
use super::runtime::topic::{Replicas, TopicSpec};
use crate::limits::INTERNAL_REPLICAS_MAX;
use purlin_settings::broker;
use purlin_settings::config::BrokerConfig;
use std::sync::Arc;

/// The settings of a node's group coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The settings of groups.
    pub groups: Arc<GroupConfig>,
    /// Whether `group.initial.rebalance.delay.ms` was set. If not, the delay depends on the size of
    /// the cluster.
    pub is_initial_delay_set: bool,
    /// How the offsets topic is created.
    pub topic: OffsetsTopic,
}

/// How `__consumer_offsets` is made, where it does not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetsTopic {
    /// `offsets.topic.num.partitions`, if it was set.
    pub partitions: Option<i32>,
    /// `offsets.topic.replication.factor`, if it was set. If not, there is one replica per node, up
    /// to 3, and replicas are added as nodes join.
    pub replication_factor: Option<i16>,
    /// `offsets.topic.segment.bytes`.
    pub segment_bytes: i32,
}

impl Settings {
    /// Reads the settings of a node. Unset ones have Kafka's defaults.
    #[must_use]
    pub fn of(config: &BrokerConfig) -> Self {
        Self {
            groups: Arc::new(GroupConfig::of(config)),
            is_initial_delay_set: broker::GROUP_INITIAL_REBALANCE_DELAY_MS.given(config).is_some(),
            topic: OffsetsTopic {
                partitions: broker::OFFSETS_TOPIC_NUM_PARTITIONS
                    .given(config)
                    .filter(|count| *count > 0),
                replication_factor: broker::OFFSETS_TOPIC_REPLICATION_FACTOR
                    .given(config)
                    .filter(|factor| *factor > 0),
                segment_bytes: broker::OFFSETS_TOPIC_SEGMENT_BYTES.get(config),
            },
        }
    }

    /// The settings for the groups' state machine. An unset initial rebalance delay becomes -1,
    /// which makes the state machine choose it by the cluster's current size.
    #[must_use]
    pub(super) fn group_config(&self) -> Arc<GroupConfig> {
        if self.is_initial_delay_set {
            return Arc::clone(&self.groups);
        }
        Arc::new(GroupConfig { initial_rebalance_delay_ms: -1, ..GroupConfig::clone(&self.groups) })
    }
}

impl From<&OffsetsTopic> for TopicSpec {
    fn from(topic: &OffsetsTopic) -> Self {
        let following = Replicas::UpTo(INTERNAL_REPLICAS_MAX);
        Self {
            partitions: topic.partitions,
            replicas: topic.replication_factor.map_or(following, Replicas::Exactly),
            segment_bytes: topic.segment_bytes,
            min_insync_replicas: None,
        }
    }
}
