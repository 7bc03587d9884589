//! Checks and stores changes of topic and broker configs.
//!
//! A resource's change is accepted or refused as a whole. Its effects on partitions follow in the
//! same command, so that no partition has an ISR or ELR (eligible leader replicas, KIP-966) that
//! was computed from outdated configs.

use super::super::command::{AlterConfigs, ConfigChange, ConfigOp, ConfigOpKind};
use super::super::delta::Delta;
use super::super::migration::{self, OldRule};
use super::super::response::{Refusal, RefusalKind, conflict};
use super::resource::ConfigMap;
use super::store::store;
use super::{ConfigResource, defaults, effects, protection, tier};
use crate::state::model::State;
use purlin_base::limits::CONFIG_VALUE_BYTES_MAX;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::restore::HIDDEN_CONFIGS;
use purlin_settings::broker::{
    ADVERTISED_LISTENERS, CORDONED_LOG_DIRS, MAX_CONNECTIONS_PER_IP_OVERRIDES, RETAINED_DEFAULTS,
};
use purlin_settings::topic::{CLEANUP_POLICY, MAX_COMPACTION_LAG_MS, MIN_COMPACTION_LAG_MS};
use purlin_settings::{
    ChangeOutcome, ConfigKind, Owner, Setting, SingleLayer, UpdateMode, Visibility, address_limits,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Changes configs, resource by resource. A resource that is refused keeps all its configs.
pub(in crate::state) fn alter(
    state: &mut State,
    command: &AlterConfigs,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let mut seen: BTreeSet<&ConfigResource> = BTreeSet::new();
    let mut duplicates: BTreeSet<&ConfigResource> = BTreeSet::new();
    for alteration in &command.resources {
        if !seen.insert(&alteration.resource) {
            duplicates.insert(&alteration.resource);
        }
    }
    let before = state.clone();
    let mut results = Vec::with_capacity(command.resources.len());
    for alteration in &command.resources {
        let resource = &alteration.resource;
        let outcome = if duplicates.contains(resource) {
            Err(Refusal::new(
                RefusalKind::InvalidRequest,
                format!("{resource} is named more than once in one request"),
            ))
        } else {
            validate_alteration(state, resource, &alteration.change).and_then(|configs| {
                effects::check_write_caching_change(state, resource, &configs).map(|()| configs)
            })
        };
        results.push(outcome.map(|configs| {
            if !command.validate_only {
                store(state, resource, configs, delta);
            }
        }));
    }
    effects::apply_to_partitions(
        &before,
        state,
        command.resources.iter().map(|item| &item.resource),
        delta,
    );
    results
}

/// Stores configs that the controller has validated. An update is refused if the resource's configs
/// have changed since then.
pub(in crate::state) fn set(
    state: &mut State,
    updates: &[ConfigUpdate],
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let previous = state.clone();
    let set_one = |ConfigUpdate { resource, before, after }: &ConfigUpdate| {
        check_exists(state, resource)?;
        if state.configs(resource).unwrap_or(&ConfigMap::new()) != before {
            return Err(conflict(&resource.to_string()));
        }
        effects::check_write_caching_change(state, resource, after)?;
        store(state, resource, after.clone(), delta);
        Ok(())
    };
    let results = updates.iter().map(set_one).collect();
    effects::apply_to_partitions(
        &previous,
        state,
        updates.iter().map(|update| &update.resource),
        delta,
    );
    results
}

/// Returns the resource's configs after `change`. Besides an invalid change, it refuses a resource
/// that does not exist, and a change that deletion protection forbids.
fn validate_alteration(
    state: &State,
    resource: &ConfigResource,
    change: &ConfigChange,
) -> Result<ConfigMap, Refusal> {
    let empty = ConfigMap::new();
    let current = state.configs(resource).unwrap_or(&empty);
    let configs = changed(state, resource, current, change)?;
    // As in Kafka, what is wrong with the configs is reported before what is wrong with the name.
    check_exists(state, resource)?;
    protection::check(state, resource, &configs).map(|()| configs)
}

fn check_exists(state: &State, resource: &ConfigResource) -> Result<(), Refusal> {
    match resource {
        ConfigResource::Topic(name) if state.topic_by_name(name.as_str()).is_none() => {
            Err(Refusal::new(RefusalKind::UnknownTopic, format!("there is no topic '{name}'")))
        }
        ConfigResource::Broker(id) if state.broker(*id).is_none() => Err(Refusal::new(
            RefusalKind::BrokerNotRegistered,
            format!("broker {id} is not registered"),
        )),
        _ => Ok(()),
    }
}

/// The resource's configs after a change. The change is refused if any part of it is invalid.
pub(in crate::state) fn changed(
    state: &State,
    resource: &ConfigResource,
    current: &ConfigMap,
    change: &ConfigChange,
) -> Result<ConfigMap, Refusal> {
    let version = state.metadata_version();
    // The old rules are the validation rules of earlier metadata versions that still apply.
    let old_rules = state.old_rules();
    let mut base = current.clone();
    // An upgrade may store a config to preserve an earlier default. Once a change names that
    // config, it counts as set by the user.
    migration::note_chosen(&mut base, change);
    let next = apply_change_unchecked(&base, change, |name| find_setting(resource, name))?;
    for (name, value) in &next {
        if current.get(name) != Some(value) {
            check_value(resource, name, value)?;
            if let ConfigResource::Broker(id) = resource
                && name == ADVERTISED_LISTENERS.name
                && let Some(broker) = state.broker(*id)
            {
                super::advertised::check(broker, value)
                    .map_err(|message| Refusal::new(RefusalKind::InvalidRequest, message))?;
            }
            old_rules.check_key(resource, name)?;
            if let Some(feature) = find_setting(resource, name)?.since {
                let enabled = version.require(feature, name);
                enabled.map_err(|message| Refusal::new(RefusalKind::InvalidConfig, message))?;
            }
        }
    }
    check_consistency(resource, &next)?;
    if let ConfigResource::Topic(name) = resource {
        tier::check(state, name, current, &next)?;
    }
    if !old_rules.has(OldRule::CompactionOptional) {
        check_stays_compacted(resource, current, &next)?;
    }
    Ok(next)
}

/// Refuses to change `cleanup.policy=compact` on the internal topics for schemas and share group
/// state, because retention would delete schemas and consumers' acknowledgements.
fn check_stays_compacted(
    resource: &ConfigResource,
    current: &ConfigMap,
    next: &ConfigMap,
) -> Result<(), Refusal> {
    let is_compacted = |configs: &ConfigMap| {
        configs.get(CLEANUP_POLICY.name).is_some_and(|policy| policy.trim() == "compact")
    };
    match resource {
        ConfigResource::Topic(name)
            if ["__purlin_schemas", "__share_group_state"].contains(&name.as_str())
                && is_compacted(current)
                && !is_compacted(next) =>
        {
            let message =
                format!("{name} belongs to the cluster and must keep cleanup.policy=compact");
            Err(Refusal::new(RefusalKind::InvalidConfig, message))
        }
        _ => Ok(()),
    }
}

/// The configs after a change, with their values still unchecked.
pub(super) fn apply_change_unchecked(
    current: &ConfigMap,
    change: &ConfigChange,
    definition: impl Fn(&str) -> Result<&'static Setting, Refusal>,
) -> Result<ConfigMap, Refusal> {
    check_keys(change)?;
    let mut next = match change {
        ConfigChange::Incremental(_) => current.clone(),
        // A replacement keeps the configs that are hidden or that an upgrade has stored. Clients do
        // not see them or have not set them, so their request does not repeat them.
        ConfigChange::Replace(_) => {
            let hidden = current.iter().filter(|(name, _)| {
                defaults::is_hidden_config(name)
                    || HIDDEN_CONFIGS.contains(&name.as_str())
                    || migration::outlasts_replacement(current, name)
            });
            hidden.map(|(name, value)| (name.clone(), value.clone())).collect_tree()
        }
    };
    match change {
        ConfigChange::Incremental(ops) => {
            for op in ops {
                apply_op(&definition, &mut next, op)?;
            }
        }
        ConfigChange::Replace(all) => {
            for (name, value) in all {
                // `check_keys` has refused nulls.
                next.insert(name.clone(), value.clone().unwrap_or_default());
            }
        }
    }
    Ok(next)
}

/// Checks that each key is named once, and has a value where it needs one.
fn check_keys(change: &ConfigChange) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(RefusalKind::InvalidRequest, message));
    let keys: Vec<(&str, bool)> = match change {
        ConfigChange::Incremental(ops) => ops
            .iter()
            .map(|op| (op.name.as_str(), op.value.is_some() || op.kind == ConfigOpKind::Delete))
            .collect(),
        ConfigChange::Replace(all) => {
            all.iter().map(|(name, value)| (name.as_str(), value.is_some())).collect()
        }
    };
    let nulls: Vec<&str> = keys.iter().filter(|(_, given)| !given).map(|(name, _)| *name).collect();
    if !nulls.is_empty() {
        return refuse(format!("configs without a value: {}", nulls.join(", ")));
    }
    let mut seen = BTreeSet::new();
    match keys.iter().find(|(name, _)| !seen.insert(*name)) {
        Some((name, _)) => refuse(format!("config {name} is named more than once")),
        None => Ok(()),
    }
}

fn apply_op(
    definition: impl Fn(&str) -> Result<&'static Setting, Refusal>,
    configs: &mut ConfigMap,
    op: &ConfigOp,
) -> Result<(), Refusal> {
    let given = op.value.as_deref().unwrap_or_default();
    match op.kind {
        ConfigOpKind::Set => {
            configs.insert(op.name.clone(), given.to_owned());
        }
        ConfigOpKind::Delete => {
            configs.remove(&op.name);
        }
        ConfigOpKind::Append | ConfigOpKind::Subtract => {
            let definition = definition(&op.name)?;
            let operation = if op.kind == ConfigOpKind::Append { "APPEND" } else { "SUBTRACT" };
            if definition.kind != ConfigKind::List {
                return Err(Refusal::new(
                    RefusalKind::InvalidConfig,
                    format!("{operation} works on lists only, and {} is not one", op.name),
                ));
            }
            let current = configs
                .get(&op.name)
                .map_or(definition.default.unwrap_or_default(), String::as_str);
            let mut list: Vec<&str> = purlin_settings::entries(current).collect();
            for entry in purlin_settings::entries(given) {
                if op.kind == ConfigOpKind::Subtract {
                    list.retain(|existing| *existing != entry);
                } else if !list.contains(&entry) {
                    list.push(entry);
                }
            }
            let joined = list.join(",");
            configs.insert(op.name.clone(), joined);
        }
    }
    Ok(())
}

/// Looks up the definition of the config `name` for this kind of resource.
fn find_setting(resource: &ConfigResource, name: &str) -> Result<&'static Setting, Refusal> {
    let (definition, resource_kind) = match resource {
        ConfigResource::Topic(_) => (purlin_settings::topic(name), "topic"),
        ConfigResource::Broker(_) => (purlin_settings::broker(name), "broker"),
        ConfigResource::BrokerDefault => {
            let is_shared =
                |row: &&Setting| row.listed != Visibility::Never || row.owner == Owner::Cluster;
            (purlin_settings::broker(name).filter(is_shared), "broker")
        }
    };
    definition.ok_or_else(|| {
        check_changeable(resource, name).err().unwrap_or_else(|| {
            Refusal::new(
                RefusalKind::InvalidConfig,
                format!("there is no {resource_kind} config named {name}"),
            )
        })
    })
}

/// Refuses a broker config that cannot be changed while the node runs.
fn check_changeable(resource: &ConfigResource, name: &str) -> Result<(), Refusal> {
    match purlin_settings::change_outcome(name) {
        Some(ChangeOutcome::Refused(advice)) if !matches!(resource, ConfigResource::Topic(_)) => {
            let message = format!("{name} cannot be changed while the node runs: {advice}");
            Err(Refusal::new(RefusalKind::InvalidRequest, message))
        }
        _ => Ok(()),
    }
}

fn check_value(resource: &ConfigResource, name: &str, text: &str) -> Result<(), Refusal> {
    let definition = find_setting(resource, name)?;
    if text.len() > CONFIG_VALUE_BYTES_MAX {
        return Err(Refusal::new(
            RefusalKind::InvalidConfig,
            format!("the value of {name} is longer than {CONFIG_VALUE_BYTES_MAX} bytes"),
        ));
    }
    let refuse = |message: String| Err(Refusal::new(RefusalKind::InvalidRequest, message));
    check_changeable(resource, name)?;
    match (resource, definition.dynamic) {
        (ConfigResource::BrokerDefault, UpdateMode::PerBroker) => {
            return refuse(format!("{name} is set for each broker, not for all at once"));
        }
        (ConfigResource::Broker(_), _) if definition.owner == Owner::Cluster => {
            return refuse(format!(
                "{name} is set for all brokers at once (`purlin cluster config set` without --node)"
            ));
        }
        (ConfigResource::Broker(_), _) if definition.owner == Owner::TopicOrCluster => {
            return refuse(format!(
                "{name} must be the same on every broker: set it for a topic, or for all brokers \
                 at once (`purlin cluster config set` without --node)"
            ));
        }
        _ if name == RETAINED_DEFAULTS.name => defaults::check_retained(text).or_else(refuse)?,
        _ if name == MAX_CONNECTIONS_PER_IP_OVERRIDES.name => {
            if let Some(problem) = address_limits::problem(text) {
                return refuse(format!("{name} cannot have {problem}"));
            }
        }
        _ if name == CORDONED_LOG_DIRS.name && definition.check(text).is_err() => {
            return refuse(format!("a node has one data directory, so write {name}=*"));
        }
        _ => {}
    }
    definition.check(text).map_err(|message| {
        // Kafka refuses invalid broker configs with INVALID_REQUEST, and clients expect that.
        let kind = match resource {
            ConfigResource::Topic(_) => RefusalKind::InvalidConfig,
            ConfigResource::Broker(_) | ConfigResource::BrokerDefault => {
                RefusalKind::InvalidRequest
            }
        };
        Refusal::new(kind, message)
    })
}

/// Refuses values that are valid one by one but contradict each other.
fn check_consistency(resource: &ConfigResource, configs: &ConfigMap) -> Result<(), Refusal> {
    if !matches!(resource, ConfigResource::Topic(_)) {
        return Ok(());
    }
    let layer = &SingleLayer(Some(configs));
    match (MIN_COMPACTION_LAG_MS.get(layer), MAX_COMPACTION_LAG_MS.get(layer)) {
        (min_lag, max_lag) if min_lag > max_lag => Err(Refusal::new(
            RefusalKind::InvalidConfig,
            format!(
                "conflict topic config setting min.compaction.lag.ms ({min_lag}) > \
                 max.compaction.lag.ms ({max_lag})"
            ),
        )),
        _ => Ok(()),
    }
}

impl State {
    /// Whether a new topic could have this config.
    pub fn accepts_topic_config(&self, key: &str, value: &str) -> bool {
        let change = ConfigChange::Replace(vec![(key.to_owned(), Some(value.to_owned()))]);
        purlin_base::types::TopicName::new("any").is_ok_and(|name| {
            changed(self, &ConfigResource::Topic(name), &ConfigMap::new(), &change).is_ok()
        })
    }
}

/// A compare-and-set of all configs of one resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfigUpdate {
    pub(in crate::state) resource: ConfigResource,
    /// The configs that the resource must still have for the update to apply.
    pub(in crate::state) before: ConfigMap,
    /// The configs that replace them.
    pub(in crate::state) after: ConfigMap,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_a_topics_configs_keeps_its_lineage_and_former_counts() {
        let configs = |names: &[&str]| -> ConfigMap {
            names.iter().map(|name| ((*name).to_owned(), "1".to_owned())).collect()
        };
        let hidden = ["purlin.restored.from", "purlin.former.partitions", "purlin.former.ends"];
        let current = configs(&[hidden[0], hidden[1], hidden[2], "retention.ms"]);
        let next = apply_change_unchecked(
            &current,
            &ConfigChange::Replace(Vec::new()),
            |_| unreachable!(),
        );
        assert_eq!(next, Ok(configs(&hidden)));
    }
}
