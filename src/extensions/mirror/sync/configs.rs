//! Decides which configs of a source cluster's topic a mirror sets on its copy of that topic.

use crate::error::Result;
use crate::limits::ROWS_MAX;
use crate::source::{Source, Topics};
use purlin_base::ordered::Tree;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::restore::HIDDEN_CONFIGS;
use purlin_client_core::bulk::{Described, Resource, described};
use purlin_metadata::state::{ConfigMap, State};
use purlin_settings::Setting;
use purlin_settings::topic::names::{
    CLEANUP_POLICY, MAX_MESSAGE_BYTES, MESSAGE_TIMESTAMP_AFTER_MAX_MS,
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS, RETENTION_BYTES, RETENTION_MS,
};
use std::collections::BTreeMap;

/// One source topic's configs, sorted by what the mirror does with them.
#[derive(Default)]
pub(crate) struct Configs {
    /// The configs that the mirror sets on the copy.
    pub(crate) copied: ConfigMap,
    /// The configs that are not copied, each as `KEY=VALUE`, with the reason.
    pub(crate) skipped: Vec<String>,
    /// The configs whose values Purlin does not support, in the same form.
    pub(crate) refused: Vec<String>,
}

/// Configs that delete no records, for a topic whose real configs are unknown.
pub(crate) fn keep_everything() -> ConfigMap {
    Tree::of(
        [(CLEANUP_POLICY, "delete"), (RETENTION_BYTES, "-1"), (RETENTION_MS, "-1")]
            .map(|(key, value)| (key.to_owned(), value.to_owned())),
    )
}

/// Reads the configs of the source's topics. Topics whose configs the mirror's user may not read
/// are left out.
pub(crate) async fn read(
    source: &Source,
    topics: &Topics,
    state: &State,
) -> Result<BTreeMap<String, Configs>> {
    let mut all = BTreeMap::new();
    for names in Vec::from_iter(topics.keys().map(String::as_str)).chunks(ROWS_MAX) {
        let (listed, mut hidden) = futures::try_join!(
            describe(source, names, None),
            describe(source, names, Some(&HIDDEN_CONFIGS))
        )?;
        for (name, topic_configs) in listed {
            let mut configs = classify(topic_configs, state);
            // Purlin's hidden configs, which DescribeConfigs returns only by name, are copied too.
            // The copy has the source's offsets, so what they record about the topic's history,
            // such as a restore, is also true of the copy.
            let hidden_values = hidden.remove(&name).into_iter().flat_map(|configs| configs.own);
            configs.copied.extend(hidden_values.filter(|(key, value)| {
                HIDDEN_CONFIGS.contains(&key.as_str()) && state.accepts_topic_config(key, value)
            }));
            all.insert(name, configs);
        }
    }
    Ok(all)
}

async fn describe(
    source: &Source,
    names: &[&str],
    keys: Option<&[&'static str]>,
) -> Result<BTreeMap<String, Described>> {
    let mut response = source.cluster.ask_any(&Resource::Topic.request(names, keys)).await?;
    response.results.retain(|result| result.error_code != ErrorCode::TopicAuthorizationFailed);
    Ok(described(Resource::Topic, response)?)
}

/// Converts `message.timestamp.difference.max.ms` to the `after` and `before` bounds that replaced
/// it in Kafka 3.6. Until 4.0, Kafka applies it wherever those two have no limit.
fn split_timestamp_bound(effective: &mut ConfigMap) {
    let Some(both) = effective.remove("message.timestamp.difference.max.ms") else { return };
    for key in [MESSAGE_TIMESTAMP_AFTER_MAX_MS, MESSAGE_TIMESTAMP_BEFORE_MAX_MS] {
        if effective.get(key).is_none_or(|value| value.parse() == Ok(i64::MAX)) {
            effective.insert(key.to_owned(), both.clone());
        }
    }
}

/// Decides which configs to copy. It considers those that are set on the topic (`own`) or on the
/// source's broker, and the *pinned* ones, which are copied even at their default. `effective` has
/// the values in force.
fn classify(Described { own, of_broker, mut effective }: Described, state: &State) -> Configs {
    split_timestamp_bound(&mut effective);
    let mut configs = Configs::default();
    for (key, value) in effective.into_iter().filter(|(key, _)| {
        purlin_settings::topic(key).is_some_and(Setting::is_pinned)
            || own.contains_key(key)
            || of_broker.contains_key(key)
    }) {
        let reason = match () {
            () if purlin_settings::topic(&key).is_some_and(|setting| setting.is_local) => {
                "this cluster decides it"
            }
            // A limit of 0 is how a source topic is fenced, that is, made to refuse writes.
            () if (&*key, &*value) == (MAX_MESSAGE_BYTES, "0") => "it fences the source",
            () if !state.accepts_topic_config(&key, &value) => {
                if purlin_settings::topic(&key).is_some() {
                    configs.refused.push(format!(
                        "{key}={value}: Purlin does not support this value; change it at the source"
                    ));
                    continue;
                }
                "Purlin does not support it"
            }
            () => {
                configs.copied.insert(key, value);
                continue;
            }
        };
        configs.skipped.push(format!("{key}={value}: {reason}"));
    }
    // The values come from both the topic and the broker, so the minimum compaction lag may exceed
    // the maximum. One topic cannot be given such a pair, so `reconcile` raises the maximum.
    purlin_settings::reconcile(&mut configs.copied);
    configs
}
