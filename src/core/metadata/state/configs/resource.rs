//! The resources that can have configs. They are keys of stored records.

use purlin_base::types::{NodeId, TopicName};
use purlin_settings::{Setting, Visibility, group};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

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

/// A resource that is neither a topic nor a broker. The order of variants is the stored format.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NamedResource {
    /// A group, by its id.
    Group(String),
    /// A subscription to client metrics (KIP-714), by its name.
    ClientMetrics(String),
}

impl NamedResource {
    pub fn name(&self) -> &str {
        let (Self::Group(name) | Self::ClientMetrics(name)) = self;
        name
    }

    /// The definitions of the configs to show for this resource: those that are always listed, and
    /// any other that has a value in `set`.
    pub fn definitions(&self, set: &ConfigMap) -> impl Iterator<Item = &'static Setting> {
        let (listed, mut internal): (Vec<&Setting>, _) =
            self.rows().iter().partition(|row| row.listed == Visibility::Always);
        internal.retain(|row| set.contains_key(row.name()));
        listed.into_iter().chain(internal)
    }

    /// The key of its record in snapshots and in the state store.
    pub(in crate::state) fn key(&self) -> Vec<u8> {
        let kind = u8::from(matches!(self, Self::ClientMetrics(_)));
        [&[b'g', kind], self.name().as_bytes()].concat()
    }

    /// Reads a [`Self::key`] without its first byte.
    pub(in crate::state) fn from_key(key: &[u8]) -> Option<Self> {
        let (kind, name) = key.split_first()?;
        let name = std::str::from_utf8(name).ok()?.to_owned();
        match kind {
            0 => Some(Self::Group(name)),
            1 => Some(Self::ClientMetrics(name)),
            _ => None,
        }
    }

    /// The definitions of all configs that this kind of resource can have.
    pub(in crate::state) fn rows(&self) -> &'static [Setting] {
        match self {
            Self::Group(_) => purlin_settings::GROUP,
            Self::ClientMetrics(_) => group::CLIENT_METRICS,
        }
    }

    pub(super) fn definition(&self, name: &str) -> Option<&'static Setting> {
        purlin_settings::find(self.rows(), name)
    }
}

impl fmt::Display for NamedResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(f, "group {name:?}"),
            Self::ClientMetrics(name) => write!(f, "client metrics subscription {name:?}"),
        }
    }
}

/// The configs of one resource: only what was set, by name.
pub type ConfigMap = BTreeMap<String, String>;
