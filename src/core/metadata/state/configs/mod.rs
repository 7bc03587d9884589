//! Topic, broker, group and client metrics configs: their checks, and their effective values.
//!
//! The state stores only what was set, and `purlin_settings` has the definitions. `change` checks
//! and stores a change, and `effects` applies it to partitions. `effective` picks a value from the
//! layers that can set it, such as the topic, the broker and the default. Configs that decide
//! elections must have the same value on every node: see `shared`.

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
mod resource;
pub mod share;
mod shared;
mod store;
pub mod streams;
pub mod tier;
mod topic;
pub mod validation;
pub mod voters;

pub(super) use change::{alter, changed, set};
pub(super) use store::store;

pub(crate) use change::ConfigUpdate;
pub use effective::{ConfigEntry, ConfigLayers, ConfigSource, ConfigSynonymValue, StaticConfigs};
pub use purlin_settings::{ConfigKind, Synonym, UpdateMode, ValidValues, canonical};
pub use resource::{ConfigMap, ConfigResource};
pub use shared::{SharedConfig, belongs_to_cluster};
pub use topic::TopicConfig;

use purlin_settings::broker;

/// The broker config that moves leadership away from a broker.
pub const DRAIN: &str = broker::DRAIN.name;

/// The broker config that says which release a broker runs; set by the broker itself.
pub const VERSION: &str = broker::VERSION.name;
