//! Configs of groups and of client metrics subscriptions.
//!
//! These resources exist only through their configs: a name is valid whether or not a group uses
//! it. [`validate`] runs before proposing; `set` checks only for conflicts and capacity.
//!
//! A share group's dead letters are the records that it gives up on and writes to another topic.
//! Their author is the user with whose rights they are written.

pub use super::resource::NamedResource;

use super::super::command::ConfigChange;
use super::super::response::{Refusal, RefusalKind, conflict};
use super::effective::ConfigLayers;
use super::group_layers::GroupLayers;
use super::resource::ConfigMap;
use super::{change, share};
use crate::limits::GROUP_NAME_BYTES_MAX;
use crate::state::model::State;
use purlin_base::limits::CONFIG_VALUE_BYTES_MAX;
use purlin_settings::{ConfigKind, group};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most named resources that may have configs. It must never change, because it is checked when
/// a Raft entry is applied, and all nodes must reach the same result.
pub const RESOURCES_MAX: usize = 10_000;

/// A compare-and-set of all configs of one resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedUpdate {
    resource: NamedResource,
    before: ConfigMap,
    after: ConfigMap,
}

impl NamedUpdate {
    pub(in crate::state) fn resource(&self) -> &NamedResource {
        &self.resource
    }

    /// Whether the update gives configs to a resource that had none.
    pub fn creates_resource(&self) -> bool {
        self.before.is_empty() && !self.after.is_empty()
    }

    /// A group's dead-letter settings before and after.
    pub fn dead_letters(&self, broker: &ConfigLayers<'_>) -> [Option<share::DeadLetters>; 2] {
        [&self.before, &self.after]
            .map(|group_configs| share::DeadLetters::of(group_configs, broker))
    }

    /// Sets or removes the user with whose rights the dead letters are written.
    pub fn set_author(&mut self, author: Option<String>) {
        self.after.remove(share::DEAD_LETTER_AUTHOR);
        self.after.extend(author.map(|author| (share::DEAD_LETTER_AUTHOR.to_owned(), author)));
    }
}

impl State {
    /// The configs that are set for a resource.
    pub fn named_configs(&self, resource: &NamedResource) -> Option<&ConfigMap> {
        self.named_configs.get(resource).map(Arc::as_ref)
    }

    /// The resources that have configs.
    pub fn named_resources(&self) -> impl Iterator<Item = &NamedResource> {
        self.named_configs.keys()
    }
}

fn invalid_config(message: String) -> Refusal {
    Refusal::new(RefusalKind::InvalidConfig, message)
}

/// Checks a change against the state and the broker's bounds, with Kafka's error codes.
pub fn validate(
    state: &State,
    broker: &ConfigLayers<'_>,
    resource: &NamedResource,
    change: &ConfigChange,
) -> Result<NamedUpdate, Refusal> {
    let invalid_request = |message| Refusal::new(RefusalKind::InvalidRequest, message);
    if resource.name().len() > GROUP_NAME_BYTES_MAX {
        return Err(invalid_request(format!("the name is over {GROUP_NAME_BYTES_MAX} bytes")));
    }
    let unknown = |name: &str| format!("{resource} has no config named {name:?}");
    let before = state.named_configs(resource).cloned().unwrap_or_default();
    let mut after = change::apply_change_unchecked(&before, change, |name| {
        resource.definition(name).ok_or_else(|| invalid_config(unknown(name)))
    })?;
    // The stored author is removed for the checks below, and restored afterwards. An author that
    // the client has set stays, and is refused as an unknown config.
    if after.get(share::DEAD_LETTER_AUTHOR) == before.get(share::DEAD_LETTER_AUTHOR) {
        after.remove(share::DEAD_LETTER_AUTHOR);
    }
    let is_group = matches!(resource, NamedResource::Group(_));
    let rejected =
        |message| if is_group { invalid_config(message) } else { invalid_request(message) };
    for (name, text) in &after {
        let definition = resource.definition(name).ok_or_else(|| rejected(unknown(name)))?;
        if text.len() > CONFIG_VALUE_BYTES_MAX {
            let message = format!("the value of {name} is over {CONFIG_VALUE_BYTES_MAX} bytes");
            return Err(invalid_config(message));
        }
        let is_malformed =
            definition.kind == ConfigKind::Int && text.trim().parse::<i32>().is_err();
        definition.check(text).map_err(|message| {
            if is_malformed { invalid_config(message) } else { rejected(message) }
        })?;
    }
    let layers = GroupLayers { group_configs: Some(&after), broker };
    if is_group { check_group(state, &layers, &before) } else { check_metrics_match(&after) }
        .map_err(invalid_config)?;
    let mut update = NamedUpdate { resource: resource.clone(), before, after };
    if let [Some(before), Some(_)] = update.dead_letters(broker) {
        update.set_author(before.author);
    }
    Ok(update)
}

fn check_group(state: &State, layers: &GroupLayers<'_>, before: &ConfigMap) -> Result<(), String> {
    let timeouts = [group::CONSUMER_SESSION_TIMEOUT_MS, group::CONSUMER_HEARTBEAT_INTERVAL_MS];
    timeouts.iter().try_for_each(|key| layers.check_bounds(key.row))?;
    layers.check_order(&timeouts)?;
    for row in purlin_settings::GROUP.iter().filter(|row| layers.new_value(before, row).is_some()) {
        row.since
            .map_or(Ok(()), |version| state.metadata_version().require(version, row.name()))?;
    }
    share::check(layers, before)?;
    super::streams::check(layers, before)
}

/// Checks the `match` config of a client metrics subscription.
fn check_metrics_match(configs: &ConfigMap) -> Result<(), String> {
    let is_valid = |entry: &&str| {
        entry.split_once('=').is_some_and(|(key, _)| group::MATCH_KEYS.contains(&key.trim()))
    };
    let mut entries =
        configs.get("match").into_iter().flat_map(|list| purlin_settings::entries(list));
    match entries.find(|entry| !is_valid(entry)) {
        Some(entry) => Err(format!(
            "match entry {entry:?} must be KEY=PATTERN, with a key among {}",
            group::MATCH_KEYS.join(", ")
        )),
        None => Ok(()),
    }
}

/// Stores validated configs. The `Delta` that tells a node what has changed does not list them,
/// because readers look them up each time they use them.
pub(in crate::state) fn set(
    state: &mut State,
    updates: Vec<NamedUpdate>,
) -> Vec<Result<(), Refusal>> {
    let set_one = |NamedUpdate { resource, before, after }| {
        if *state.named_configs(&resource).unwrap_or(&ConfigMap::new()) != before {
            return Err(conflict(&resource.to_string()));
        }
        if after.is_empty() {
            state.named_configs.remove_mut(&resource);
        } else if before.is_empty() && state.named_configs.size() >= RESOURCES_MAX {
            let message = format!(
                "{RESOURCES_MAX} groups and subscriptions have configs already; delete unused ones"
            );
            return Err(Refusal::new(RefusalKind::PolicyViolation, message));
        } else {
            state.named_configs.insert_mut(resource, Arc::new(after));
        }
        Ok(())
    };
    updates.into_iter().map(set_one).collect()
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::versions::upgraded;
    use super::super::super::{Delta, record};
    use super::super::StaticConfigs;
    use super::*;
    use group::names::CONSUMER_SESSION_TIMEOUT_MS as SESSION_TIMEOUT;

    fn update(
        state: &State,
        resource: &NamedResource,
        key: &str,
        text: &str,
    ) -> Result<NamedUpdate, Refusal> {
        let statics = StaticConfigs::default();
        let broker = super::super::defaults::layers(state, purlin_base::types::NodeId(1), &statics);
        let change = ConfigChange::Replace(vec![(key.to_owned(), Some(text.to_owned()))]);
        validate(state, &broker, resource, &change)
    }

    #[test]
    fn updates_detect_conflicts_and_survive_as_records() {
        let before = upgraded().state;
        let group = NamedResource::Group("x".into());
        let metrics = NamedResource::ClientMetrics("x".into());
        let updates = vec![
            update(&before, &group, SESSION_TIMEOUT, "50000").unwrap(),
            update(&before, &metrics, "interval.ms", "1000").unwrap(),
            update(&before, &group, SESSION_TIMEOUT, "55000").unwrap(),
        ];
        let mut after = before.clone();
        let accepted: Vec<bool> = set(&mut after, updates).iter().map(Result::is_ok).collect();
        assert_eq!(accepted, [true, true, false]);
        assert_eq!(after.named_configs(&group).unwrap()[SESSION_TIMEOUT], "50000");

        let mut loader = record::Loader::default();
        record::visit(&after, |key, value| loader.add(&key, &value).unwrap());
        assert_eq!(loader.finish().unwrap(), after);
        assert_eq!(record::changes(&before, &after, &Delta::default()).len(), 2);
        let removed = record::changes(&after, &before, &Delta::default());
        assert!(removed.len() == 2 && removed.iter().all(|change| change.after.is_none()));
    }
}
