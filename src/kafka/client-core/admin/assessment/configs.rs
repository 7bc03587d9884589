//! Reads the configs that decide which records a topic keeps, and predicts their values after a
//! change, so that the user can be warned of what it would delete.

use super::{Assessor, COPY_DISABLE_CONFIG, SNAPSHOT_CONFIG};
use crate::Error;
use crate::admin::{ConfigChange, Resource};
use crate::requests::{TOPIC_RESOURCE, describe_configs};
use purlin_admin_api::losses::{self, Loss, Values};
use purlin_admin_api::risks::PROTECTION_CONFIG;
use purlin_base::types::restore::RESTORE_CONFIG;
use std::collections::BTreeMap;

const TOPICS_PER_REQUEST: usize = 500;

/// Kafka's config source numbers. The lowest source that sets a value wins.
const SOURCE_TOPIC: i8 = 1;
const SOURCE_BROKER: i8 = 2;
const SOURCE_CLUSTER: i8 = 3;
const SOURCE_DEFAULT: i8 = 5;

/// One config of a topic.
#[derive(Debug, Default)]
struct LayeredConfig {
    /// The value that is in force now.
    value: Option<String>,
    /// The values that are set, in order of precedence, as (source, name in that source, value).
    layers: Vec<(i8, String, String)>,
}

impl LayeredConfig {
    /// Predicts the value in force once `change` is made in `changed_source`, one of the `SOURCE_`
    /// numbers.
    fn value_after(&self, changed_source: i8, change: &ConfigChange) -> Option<String> {
        let is_changed = |(source, name, _): &&(i8, String, String)| {
            *source == changed_source && name == change.name()
        };
        // A broker appends to, or subtracts from, the list that is set in the same source. If that
        // source has none, it starts from the built-in default.
        let list = self.layers.iter().find(|layer| is_changed(layer) || layer.0 == SOURCE_DEFAULT);
        let list = list.map_or("", |(.., value)| value.as_str());
        let new_value = match change {
            ConfigChange::Set(_, value) => Some(value.clone()),
            ConfigChange::Delete(_) => None,
            ConfigChange::Append(_, added) => Some(format!("{list},{added}")),
            ConfigChange::Subtract(_, removed) => {
                let is_kept =
                    |entry: &&str| removed.split(',').all(|item| item.trim() != entry.trim());
                Some(Vec::from_iter(list.split(',').filter(is_kept)).join(","))
            }
        };
        match self.layers.iter().find(|layer| !is_changed(layer)) {
            Some((source, name, value)) if *source < changed_source || new_value.is_none() => {
                Some(to_ms_if_duration(name, value))
            }
            _ => new_value,
        }
    }
}

/// Converts a value to milliseconds, since a broker's default retention may be in hours or minutes.
fn to_ms_if_duration(name: &str, value: &str) -> String {
    let scale: i64 = match name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => return value.to_owned(),
    };
    value.trim().parse().map_or(-1, |count| scale.saturating_mul(count)).to_string()
}

/// Finds the change that affects one entry of [`losses::CONFIGS`], which pairs a topic config's
/// name with that of its broker default. The default's name applies if `resource` is a broker.
fn find_change_for<'c>(
    (topic_key, default): (&str, Option<&str>),
    resource: &Resource,
    changes: &'c [ConfigChange],
) -> Option<&'c ConfigChange> {
    let name = if matches!(resource, Resource::Topic(_)) { topic_key } else { default? };
    changes.iter().find(|change| change.name() == name)
}

/// The configs of one topic that an assessment reads, by config name.
#[derive(Debug)]
pub(super) struct TopicConfigs {
    pub(super) name: String,
    configs: BTreeMap<String, LayeredConfig>,
}

impl TopicConfigs {
    fn value(&self, config: &str) -> Option<String> {
        self.configs.get(config)?.value.clone()
    }

    pub(super) fn is_on(&self, config: &str) -> bool {
        self.value(config).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    pub(super) fn is_only_compacted(&self) -> bool {
        self.value("cleanup.policy").is_some_and(|policy| policy.trim() == "compact")
    }

    /// Whether the topic is protected against deletions. The protection of a restored topic begins
    /// only when its restore ends.
    pub(super) fn is_protected(&self) -> bool {
        self.is_on(PROTECTION_CONFIG) && self.value(RESTORE_CONFIG).is_none_or(|id| id.is_empty())
    }

    /// Predicts how the topic would lose records if `changes` were applied to `resource`.
    pub(super) fn losses(&self, resource: &Resource, changes: &[ConfigChange]) -> Vec<Loss> {
        let changed_source = match resource {
            Resource::Topic(_) => SOURCE_TOPIC,
            Resource::Broker(Some(_)) => SOURCE_BROKER,
            Resource::Broker(None) => SOURCE_CLUSTER,
        };
        let unset = LayeredConfig::default();
        let after = |config: &str| {
            let row = losses::CONFIGS.into_iter().find(|(topic_key, _)| *topic_key == config)?;
            match find_change_for(row, resource, changes) {
                Some(change) => {
                    self.configs.get(config).unwrap_or(&unset).value_after(changed_source, change)
                }
                None => self.value(config),
            }
        };
        losses::between(Values(&|config| self.value(config)), Values(&after))
    }
}

impl Assessor<'_> {
    /// The configs of the topics that may keep fewer records after these changes.
    pub(super) async fn affected_configs(
        self,
        resource: &Resource,
        changes: &[ConfigChange],
    ) -> Result<Vec<TopicConfigs>, Error> {
        if losses::CONFIGS.into_iter().all(|row| find_change_for(row, resource, changes).is_none())
        {
            return Ok(Vec::new());
        }
        if let Resource::Topic(name) = resource {
            return self.configs(&[name]).await;
        }
        let all = self.admin.all_topics().await?;
        self.configs(&Vec::from_iter(all.topics.keys().map(String::as_str))).await
    }

    /// Returns the value that the topic would inherit for each of [`losses::CONFIGS`] if it did not
    /// set that config itself.
    pub async fn defaults(self, topic: &str) -> Result<BTreeMap<String, String>, Error> {
        let mut defaults = BTreeMap::new();
        for (name, layered) in self
            .configs(&[topic])
            .await?
            .into_iter()
            .flat_map(|topic_configs| topic_configs.configs)
        {
            let value = layered.value_after(SOURCE_TOPIC, &ConfigChange::Delete(name.clone()));
            defaults.extend(value.map(|value| (name, value)));
        }
        Ok(defaults)
    }

    /// Reads the topics' configs, leaving out topics that are gone or that the user may not
    /// describe.
    pub(super) async fn configs(self, topics: &[&str]) -> Result<Vec<TopicConfigs>, Error> {
        let mut keys = losses::CONFIGS.map(|(topic_key, _)| topic_key).to_vec();
        keys.extend([PROTECTION_CONFIG, RESTORE_CONFIG, COPY_DISABLE_CONFIG, SNAPSHOT_CONFIG]);
        let mut described = Vec::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let mut request = describe_configs(TOPIC_RESOURCE, topics, Some(&keys));
            request.include_synonyms = true;
            let results = self.admin.cluster.ask_any(&request).await?.results;
            for result in results.iter().filter(|result| result.error_code.is_ok()) {
                let mut configs = BTreeMap::new();
                for config in &result.configs {
                    let layers = config.synonyms.iter().filter_map(|synonym| {
                        Some((
                            synonym.source,
                            synonym.name.to_string(),
                            synonym.value.as_ref()?.to_string(),
                        ))
                    });
                    let value = config.value.as_ref().map(ToString::to_string);
                    let layered = LayeredConfig { value, layers: layers.collect() };
                    configs.insert(config.name.to_string(), layered);
                }
                described.push(TopicConfigs { name: result.resource_name.to_string(), configs });
            }
        }
        Ok(described)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ConfigChange::{Append, Delete, Set, Subtract};

    fn after(
        layers: &[(i8, &str, &str)],
        changed_source: i8,
        change: &ConfigChange,
    ) -> Option<String> {
        let own = |&(at, name, value): &(i8, &str, &str)| (at, name.to_owned(), value.to_owned());
        LayeredConfig { value: None, layers: layers.iter().map(own).collect() }
            .value_after(changed_source, change)
    }

    #[test]
    fn a_change_counts_unless_a_nearer_place_overrides_it() {
        let all = [(1, "retention.ms", "-1"), (5, "log.retention.hours", "2")];
        let default = Set("log.retention.ms".into(), "5".into());
        assert_eq!(after(&all, SOURCE_CLUSTER, &default).as_deref(), Some("-1"));
        assert_eq!(after(&all[1..], SOURCE_CLUSTER, &default).as_deref(), Some("5"));
        let unset = Delete("retention.ms".into());
        assert_eq!(after(&all, SOURCE_TOPIC, &unset).as_deref(), Some("7200000"));
        assert_eq!(after(&all[..1], SOURCE_TOPIC, &unset), None);
    }

    #[test]
    fn a_list_grows_and_shrinks_as_on_the_broker() {
        let key = || "cleanup.policy".to_owned();
        let all = [(1, "cleanup.policy", "compact, delete"), (5, "log.cleanup.policy", "delete")];
        let grown = after(&all[1..], SOURCE_TOPIC, &Append(key(), "compact".into()));
        assert_eq!(grown.as_deref(), Some("delete,compact"));
        let shrunk = after(&all, SOURCE_TOPIC, &Subtract(key(), "delete".into()));
        assert_eq!(shrunk.as_deref(), Some("compact"));
    }
}
