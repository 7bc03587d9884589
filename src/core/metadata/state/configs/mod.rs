//! Topic, broker, group and client metrics configs: their checks, and their effective values.
//!
//! The state stores only what was set, and `purlin_settings` has the definitions. `change` checks
//! and stores a change, `effects` applies it to partitions, and `effective` resolves the layers.
//! Configs that decide elections must have the same value on every node: see `shared`.

pub mod advertised;
mod change;
pub mod condition;
pub mod declared;
pub mod defaults;
mod effective;
mod effects;
mod group_layers;
pub mod named;
mod protection;
pub mod remote_url;
pub mod share;
mod shared;
pub mod streams;
pub mod tier;
mod topic;
pub mod validation;
pub mod voters;

pub(super) use change::{alter, changed, set, store};

pub use effective::{ConfigEntry, ConfigLayers, ConfigSource, ConfigSynonymValue, StaticConfigs};
pub use purlin_settings::{ConfigKind, Dynamic, Synonym, Valid, canonical};
pub use shared::{SharedConfig, belongs_to_cluster};
pub use topic::TopicConfig;

use purlin_base::types::{NodeId, TopicName};
use purlin_settings::broker;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The broker config that moves leadership away from a broker.
pub const DRAIN: &str = broker::DRAIN.name;

/// The broker config that says which release a broker runs; set by the broker itself.
pub const VERSION: &str = broker::VERSION.name;

/// The resource that a set of configs belongs to.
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
