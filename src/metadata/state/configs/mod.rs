//! Topic, broker, group and client metrics configs: their definitions, their checks, and the value that counts.

pub mod advertised;
mod broker;
mod change;
pub mod condition;
pub mod defaults;
mod definition;
mod effective;
mod effects;
mod group_layers;
pub mod named;
pub mod remote_url;
pub mod share;
mod shared;
pub mod streams;
pub mod tier;
mod topic;
pub mod validation;
mod value;

pub(super) use change::{alter, changed, set, store};

pub use broker::BROKER_CONFIGS;
pub use definition::{ConfigDef, ConfigKind, Dynamic, Synonym, Valid};
pub use effective::fixed_default;
pub use effective::{ConfigEntry, ConfigLayers, ConfigSource, ConfigSynonymValue, StaticConfigs};
pub use shared::{SharedConfig, belongs_to_cluster};
pub use topic::RECORD_BYTES_UNLIMITED;
pub use topic::{TOPIC_CONFIGS, TopicConfig};
pub use value::canonical;

use crate::types::version::Feature;
use crate::types::{NodeId, TopicName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The broker config that lists the group protocols which are served.
pub const REBALANCE_PROTOCOLS: &str = "group.coordinator.rebalance.protocols";

/// The broker config that moves leadership away from a broker.
pub const DRAIN: &str = "purlin.drain";

/// The broker config that says which release a broker runs; set by the broker itself.
pub const VERSION: &str = "purlin.version";

/// The broker config that says when a disk counts as hung.
pub const DISK_TIMEOUT: &str = "purlin.disk.timeout.ms";

/// The node setting for whom a voter hears after an outage.
pub const COLD_START: &str = "purlin.metadata.cold.start.quorum";

/// The broker config that allows nodes to advertise one address.
pub const ROUTING_PROXY: &str = "purlin.advertised.proxy.enable";

/// The topic config that marks a restore in progress.
pub(crate) const RESTORE: &str = crate::types::restore::RESTORE_CONFIG;

/// The topic config that names the topics from which one was restored.
const LINEAGE: &str = crate::types::restore::LINEAGE_CONFIG;

/// Configs that can be stored in the metadata only from a later version on. An older binary would
/// reject the command that sets one.
pub(super) const GATED: &[(&str, Feature)] = &[
    (advertised::CONFIG, Feature::DynamicListeners),
    (condition::CONFIG, Feature::Isolation),
    (defaults::PUBLISHED, Feature::ReplicaAudit),
    (defaults::RETAINED, Feature::RetainedDefaults),
    (super::recovery::WAIT_CONFIG, Feature::Witnesses),
    (crate::types::audit::INTERVAL_CONFIG, Feature::ReplicaAudit),
    (crate::types::audit::RATE_CONFIG, Feature::ReplicaAudit),
    (DISK_TIMEOUT, Feature::DiskDemotion),
    (RESTORE, Feature::Restore),
    (LINEAGE, Feature::SharedHistory),
    ("errors.deadletterqueue.group.enable", Feature::KafkaConfigs),
    ("internal.segment.bytes", Feature::KafkaConfigs),
    ("log.remote.copy.lag.bytes", Feature::KafkaConfigs),
    ("log.remote.copy.lag.ms", Feature::KafkaConfigs),
    ("max.decompressed.message.bytes", Feature::KafkaConfigs),
    ("remote.copy.lag.bytes", Feature::KafkaConfigs),
    ("remote.copy.lag.ms", Feature::KafkaConfigs),
    (crate::types::rebalance::AUTO_CONFIG, Feature::Rebalance),
    (crate::types::rebalance::DISK_CAPACITY_CONFIG, Feature::SelfHealing),
    (crate::types::rebalance::DISK_THRESHOLD_CONFIG, Feature::SelfHealing),
    (crate::types::rebalance::MAINTENANCE_CONFIG, Feature::SelfHealing),
    (crate::types::rebalance::NODE_TIMEOUT_CONFIG, Feature::SelfHealing),
    (ROUTING_PROXY, Feature::SelfHealing),
    (share::DEAD_LETTER_CREATE, Feature::ShareGroups),
    (share::DEAD_LETTER_PREFIX, Feature::ShareGroups),
    (validation::KEY_STRATEGY, Feature::Schemas),
    (validation::KEY_VALIDATION, Feature::Schemas),
    (validation::MODE, Feature::Schemas),
    (validation::VALUE_STRATEGY, Feature::Schemas),
    (validation::VALUE_VALIDATION, Feature::Schemas),
    (remote_url::INHERITED, Feature::Tiering),
    (remote_url::OWN, Feature::Tiering),
    (tier::COPY_RATE, Feature::Tiering),
    (tier::DELETE_ATTACHED, Feature::Tiering),
    (tier::DELETE_GRACE, Feature::BucketClaims),
    (crate::types::point::SNAPSHOT_CONFIG, Feature::BucketClaims),
    (tier::FETCH_RATE, Feature::Tiering),
    (tier::SWEEP_INTERVAL, Feature::Tiering),
    (tier::UPLOAD_INTERVAL, Feature::Tiering),
];

/// Whose configs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConfigResource {
    /// One topic.
    Topic(TopicName),
    /// One broker.
    Broker(NodeId),
    /// Every broker that has no value of its own: Kafka's broker resource with the empty name.
    BrokerDefault,
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::BrokerDefault => f.write_str("the brokers' defaults"),
        }
    }
}
