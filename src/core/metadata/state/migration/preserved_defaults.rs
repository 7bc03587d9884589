//! The old defaults that stored data depends on, which an upgrade stores as configs of the cluster.
//!
//! A *pin* marks a partition that was assigned manually, so that a rebalance does not move it.
//!
//! The other old defaults need no preserving. Soft pins (which stop only rebalancing) affect only
//! later assignments. The grace period for deleted records only delays deletions in the object
//! store. Self-healing, which moves replicas off dead nodes and full disks, respects the pins that
//! clusters have had since metadata version 4.
//!
//! Invariant: a value that a user has set stays in force. A config of the cluster normally
//! overrides a node's own setting. The upgrade cannot see the nodes' own settings, so a config that
//! it stores could override one by accident. To prevent that, the config [`KEPT_SETTINGS`] lists
//! the configs that the upgrade stored. A node's own setting overrides a listed config, until a
//! user sets or deletes that config by name.

use crate::state::configs::ConfigResource;
use crate::state::{ConfigChange, ConfigMap, Delta, State, configs};
use purlin_settings::Owner;
use purlin_settings::broker::{KEPT_SETTINGS, names};
use std::fmt;

/// A config of the cluster that keeps an old default in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreservedDefault {
    /// The setting.
    pub name: &'static str,
    /// Its old default.
    pub value: &'static str,
    /// What the new default would do, as a clause of a message to the operator.
    pub reason: &'static str,
}

impl fmt::Display for PreservedDefault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}, because {}", self.name, self.value, self.reason)
    }
}

/// Keeps the HTTP routes on Purlin's own encoding of records, not that of Confluent's REST proxy.
const NATIVE_BYTES: PreservedDefault = PreservedDefault {
    name: names::HTTP_CONFLUENT_BYTES_ENABLE,
    value: "false",
    reason: "Confluent's bytes would send the keys of its HTTP routes to other partitions",
};

/// Turning rebalancing off also stops the repair of racks.
const NO_REBALANCING: PreservedDefault = PreservedDefault {
    name: names::REBALANCE_AUTO_ENABLE,
    value: "false",
    reason: "a rebalance would move manual assignments that are too old to be pinned",
};

/// Keeps replicas from being moved off a disk that fills up.
const NO_SHEDDING: PreservedDefault = PreservedDefault {
    name: names::REBALANCE_DISK_THRESHOLD_PERCENT,
    value: "-1",
    reason: "a full disk would shed manual assignments that are too old to be pinned",
};

/// Keeps the replicas of a node that stays down from being rebuilt on other nodes.
const NO_REPLACEMENT: PreservedDefault = PreservedDefault {
    name: names::REBALANCE_NODE_TIMEOUT_MS,
    value: "-1",
    reason: "replacing a node would move manual assignments that are too old to be pinned",
};

/// The old defaults that an upgrade of this state's metadata version would store. The list is empty
/// after the upgrade.
#[must_use]
pub fn defaults_to_preserve(state: &State) -> Vec<PreservedDefault> {
    if state.nodes.is_empty() {
        return Vec::new();
    }
    let mut kept = Vec::new();
    if !state.has_defaults_of_version_11 {
        kept.push(NATIVE_BYTES);
    }
    // A cluster without this flag was founded before pins existed, so it may have manual
    // assignments that are not pinned.
    if !state.rebalancing.auto_by_default {
        kept.extend([NO_REBALANCING, NO_SHEDDING, NO_REPLACEMENT]);
    }
    let cluster = state.configs(&ConfigResource::BrokerDefault);
    kept.retain(|preserved| !cluster.is_some_and(|configs| configs.contains_key(preserved.name)));
    kept
}

/// Adds the old defaults to the cluster's configs, and lists their names in `KEPT_SETTINGS`.
pub(super) fn store(state: &mut State, delta: &mut Delta) {
    let kept = defaults_to_preserve(state);
    let mut cluster = state.configs(&ConfigResource::BrokerDefault).cloned().unwrap_or_default();
    cluster.extend(
        kept.iter().map(|preserved| (preserved.name.to_owned(), preserved.value.to_owned())),
    );
    let list = Vec::from_iter(kept.iter().map(|preserved| preserved.name)).join(",");
    if !list.is_empty() {
        cluster.insert(KEPT_SETTINGS.to_string(), list);
    }
    configs::store(state, &ConfigResource::BrokerDefault, cluster, delta);
}

/// Whether a node's own setting overrides this config of the cluster.
pub(in crate::state) fn yields(cluster: Option<&ConfigMap>, name: &str) -> bool {
    is_kept(cluster, name) && purlin_settings::owner(name) == Owner::Node
}

/// Whether an upgrade stored the config `name`, not a user. A request that replaces all configs
/// must then keep it.
pub(in crate::state) fn outlasts_replacement(configs: &ConfigMap, name: &str) -> bool {
    name == KEPT_SETTINGS.name || is_kept(Some(configs), name)
}

/// Whether `KEPT_SETTINGS` lists `name`, which means that an upgrade stored that config.
fn is_kept(cluster: Option<&ConfigMap>, name: &str) -> bool {
    let list = cluster.and_then(|configs| configs.get(KEPT_SETTINGS.name));
    list.is_some_and(|list| purlin_settings::entries(list).any(|kept| kept == name))
}

/// Removes the configs that `change` names from the list in `KEPT_SETTINGS`. They then count as set
/// by the user, even if their values stay.
pub(in crate::state) fn note_chosen(configs: &mut ConfigMap, change: &ConfigChange) {
    let is_named = |name: &str| match change {
        ConfigChange::Incremental(ops) => ops.iter().any(|op| op.name == name),
        ConfigChange::Replace(all) => all.iter().any(|(key, _)| key == name),
    };
    let Some(list) = configs.remove(KEPT_SETTINGS.name) else { return };
    let remaining =
        Vec::from_iter(purlin_settings::entries(&list).filter(|name| !is_named(name))).join(",");
    if !remaining.is_empty() {
        configs.insert(KEPT_SETTINGS.to_string(), remaining);
    }
}
