//! Resolves a config's effective value and its source, as DescribeConfigs reports them.
//!
//! As in Kafka, the topic's value comes first, then the broker's dynamic one, the cluster's, the
//! static one and the default. A config on which all nodes must agree skips the broker's own
//! layers.

use super::super::election::insync_min_of;
use super::super::migration;
use super::resource::ConfigMap;
use crate::limits;
use core::net::IpAddr;
use purlin_base::ordered::SortDyn as _;
use purlin_settings::broker::{
    MAX_CONNECTIONS, MAX_CONNECTIONS_PER_IP, MAX_CONNECTIONS_PER_IP_OVERRIDES,
};
use purlin_settings::{ConfigKind, Owner, Setting, Source, UnsetValue, UpdateMode, Visibility};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The static broker configs of this process, by name. Dynamic configs override them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StaticConfigs(pub BTreeMap<String, String>);

/// Where a value comes from. The numbers are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum ConfigSource {
    /// Set on the topic.
    Topic = 1,
    /// Set on this broker, while running.
    Broker = 2,
    /// Set for all brokers, while running.
    BrokerDefault = 3,
    /// In the settings that the process started with.
    StaticBroker = 4,
    /// Set nowhere, so the default applies.
    Default = 5,
}

/// One config as DescribeConfigs and CreateTopics report it.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigEntry {
    /// Its name.
    pub name: &'static str,
    /// The effective value; `None` for null and for secrets.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// Its type.
    pub kind: ConfigKind,
    /// Whether it can't be changed through the protocol.
    pub read_only: bool,
    /// Whether the value is a secret, and left out.
    pub sensitive: bool,
    /// What it does.
    pub doc: &'static str,
    /// The value in each layer that sets one, with the effective one first.
    pub synonyms: Vec<ConfigSynonymValue>,
}

/// One value behind a [`ConfigEntry`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonymValue {
    /// The config that it is set as; a broker config's name differs from the topic's.
    pub name: &'static str,
    /// The value, as set.
    pub value: Option<String>,
    /// The layer that sets it.
    pub source: ConfigSource,
}

/// The layers that can set a value, in order of precedence.
#[derive(Debug, Clone, Copy)]
pub struct ConfigLayers<'a> {
    /// What is set on the topic, for topic configs.
    pub topic: Option<&'a ConfigMap>,
    /// What is set on the broker.
    pub broker: Option<&'a ConfigMap>,
    /// What is set for all brokers.
    pub broker_default: Option<&'a ConfigMap>,
    /// The settings of the process.
    pub statics: &'a StaticConfigs,
    /// The topic's replication factor. Without a topic, it is the factor that a new topic gets by
    /// default. The default of `min.insync.replicas` depends on it.
    pub replicas: usize,
    /// The number of registered brokers. The default of `default.replication.factor` depends on it.
    pub brokers: usize,
}

impl<'a> ConfigLayers<'a> {
    /// Every topic config with its effective value, sorted by name.
    #[must_use]
    pub fn describe_topic(&self) -> Vec<ConfigEntry> {
        let describe = |row: &Setting| {
            let topic_override =
                self.topic_override(row).map(|value| synonym(row, value, ConfigSource::Topic));
            let broker_settings =
                row.synonyms.iter().filter_map(|synonym| purlin_settings::broker(synonym.name));
            let mut synonyms = Vec::from_iter(topic_override);
            synonyms.extend(
                broker_settings.flat_map(|setting| self.broker_synonyms(setting, self.replicas)),
            );
            // A more specific layer wins, whichever synonym it sets. Within a layer the first
            // synonym wins, which the stable sort preserves.
            synonyms.sort_dyn_by_key(|synonym| synonym.source);
            build_entry(row, self.topic_value_and_source(row), synonyms)
        };
        let is_shown =
            |row: &&Setting| row.listed == Visibility::Always || self.topic_override(row).is_some();
        purlin_settings::TOPIC.iter().filter(is_shown).map(describe).collect()
    }

    /// Every broker config with its effective value, sorted by name.
    #[must_use]
    pub fn describe_broker(&self) -> Vec<ConfigEntry> {
        let describe = |row: &Setting| {
            let synonyms = self.broker_synonyms(row, self.brokers);
            let first = synonyms.first().map(|synonym| (synonym.value.clone(), synonym.source));
            build_entry(row, first.unwrap_or((None, ConfigSource::Default)), synonyms)
        };
        purlin_settings::listed(purlin_settings::BROKER).map(describe).collect()
    }

    /// The value of one broker config: `num.partitions`, `default.replication.factor`,
    /// `auto.create.topics.enable` and the like. Returns `None` for a config that has no value, or
    /// is unknown.
    #[must_use]
    pub fn broker_value(&self, name: &str) -> Option<String> {
        let row = purlin_settings::broker(name).filter(|row| row.listed == Visibility::Always)?;
        self.configured_broker_value(row)
            .or_else(|| self.default_value(row, self.brokers))
            .map(Cow::into_owned)
    }

    /// `max.connections` and `max.connections.per.ip`. Each is at least 1, so that an operator can
    /// always connect to undo a dynamic setting.
    pub fn connection_limits(&self) -> (usize, usize) {
        (MAX_CONNECTIONS.get(self).max(1), MAX_CONNECTIONS_PER_IP.get(self).max(1))
    }

    /// The connections that one address may have: its override, or else `max.connections.per.ip`.
    pub fn connection_limit_of(&self, address: IpAddr) -> usize {
        let overrides = self.configured_broker_value(MAX_CONNECTIONS_PER_IP_OVERRIDES.row);
        let address_limit =
            overrides.and_then(|list| purlin_settings::address_limits::find(&list, address));
        address_limit.unwrap_or_else(|| self.connection_limits().1)
    }

    /// The value of a topic config as it was written, for code that passes it on.
    pub fn topic_text(&self, row: &Setting) -> String {
        self.topic_value_and_source(row).0.unwrap_or_default()
    }

    /// What the topic itself sets.
    fn topic_override(&self, row: &Setting) -> Option<&'a str> {
        self.topic?.get(row.name()).map(String::as_str)
    }

    /// The layers of broker configs that apply to this config. If all nodes must agree on the
    /// config, the node's own layers are left out. The cluster-wide layer is left out if an upgrade
    /// stored its value automatically, and the node has a static setting.
    fn broker_layers(&self, name: &str) -> [(Option<&'a ConfigMap>, ConfigSource); 3] {
        let is_per_node = purlin_settings::owner(name) != Owner::TopicOrCluster;
        let static_wins =
            migration::yields(self.broker_default, name) && self.statics.0.contains_key(name);
        [
            (self.broker.filter(|_| is_per_node), ConfigSource::Broker),
            (self.broker_default.filter(|_| !static_wins), ConfigSource::BrokerDefault),
            (is_per_node.then_some(&self.statics.0), ConfigSource::StaticBroker),
        ]
    }

    /// The value of a config that is set nowhere.
    fn default_value(&self, row: &Setting, replicas: usize) -> Option<Cow<'static, str>> {
        let is_single_node = self.brokers <= 1;
        Some(Cow::from(match row.unset {
            UnsetValue::InsyncMin => insync_min_of(None, replicas).to_string(),
            UnsetValue::Replicas => self.brokers.clamp(1, 3).to_string(),
            UnsetValue::ZeroOnSingleNode if is_single_node => "0".to_owned(),
            UnsetValue::InternalTopicPartitions if is_single_node => {
                limits::GROUP_SHARDS_SINGLE_NODE.to_string()
            }
            _ => return row.fixed_default(),
        }))
    }

    fn topic_value_and_source(&self, row: &Setting) -> (Option<String>, ConfigSource) {
        let (value, source) = self.configured_topic_value(row).unzip();
        let value = value.or_else(|| self.default_value(row, self.replicas));
        (value.map(Cow::into_owned), source.unwrap_or(ConfigSource::Default))
    }

    fn configured_topic_value(&self, row: &Setting) -> Option<(Cow<'a, str>, ConfigSource)> {
        self.topic_override(row)
            .map(|topic_override| (topic_override.into(), ConfigSource::Topic))
            .or_else(|| self.inherited(row))
    }

    /// What the broker's configs set for a topic or group config.
    pub(super) fn inherited(&self, row: &Setting) -> Option<(Cow<'a, str>, ConfigSource)> {
        for (map, source) in self.broker_layers(row.name()) {
            for synonym in row.synonyms {
                let Some(value) = map.and_then(|map| map.get(synonym.name)) else { continue };
                if synonym.scale == 1 {
                    return Some((value.into(), source));
                }
                // The synonym is in hours or minutes. A negative number means "no limit" in every
                // unit.
                if let Ok(count) = value.trim().parse::<i64>() {
                    let scaled =
                        if count < 0 { count } else { count.saturating_mul(synonym.scale) };
                    return Some((scaled.to_string().into(), source));
                }
            }
        }
        None
    }

    fn configured_broker_value(&self, row: &Setting) -> Option<Cow<'a, str>> {
        let mut layers = self.broker_layers(row.name()).into_iter();
        layers.find_map(|(map, _)| map?.get(row.name())).map(Cow::from)
    }

    /// Every value of a broker config, with the effective one first.
    fn broker_synonyms(&self, row: &Setting, replicas: usize) -> Vec<ConfigSynonymValue> {
        let layers = self.broker_layers(row.name()).into_iter();
        let set =
            layers.filter_map(|(map, source)| Some(synonym(row, map?.get(row.name())?, source)));
        let default = self.default_value(row, replicas);
        set.chain(default.map(|value| synonym(row, &value, ConfigSource::Default))).collect()
    }
}

/// Marks the scope types that belong to broker configs, so that one `Source` impl serves them all.
trait BrokerScope {}
impl BrokerScope for purlin_settings::ReadOnly {}
impl BrokerScope for purlin_settings::PerBroker {}
impl BrokerScope for purlin_settings::ClusterWide {}

impl<S: BrokerScope> Source<S> for ConfigLayers<'_> {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        self.configured_broker_value(row)
    }

    fn fallback(&self, row: &Setting) -> Option<Cow<'static, str>> {
        self.default_value(row, self.brokers)
    }
}

impl Source<purlin_settings::Topic> for ConfigLayers<'_> {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        Some(self.configured_topic_value(row)?.0)
    }

    fn fallback(&self, row: &Setting) -> Option<Cow<'static, str>> {
        self.default_value(row, self.replicas)
    }
}

fn synonym(row: &Setting, value: &str, source: ConfigSource) -> ConfigSynonymValue {
    ConfigSynonymValue { name: row.name(), value: Some(value.to_owned()), source }
}

fn build_entry(
    definition: &Setting,
    (value, source): (Option<String>, ConfigSource),
    mut synonyms: Vec<ConfigSynonymValue>,
) -> ConfigEntry {
    let sensitive = definition.kind == ConfigKind::Password;
    if sensitive {
        synonyms.iter_mut().for_each(|synonym| synonym.value = None);
    }
    ConfigEntry {
        name: definition.name(),
        value: if sensitive { None } else { value },
        source,
        kind: definition.kind,
        read_only: definition.dynamic == UpdateMode::ReadOnly,
        sensitive,
        doc: definition.doc,
        synonyms,
    }
}
