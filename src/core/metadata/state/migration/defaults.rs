//! The four stored flags that turn six settings on by default.
//!
//! Up to metadata version 11, a cluster has only the flags of the version at which it was founded
//! (created). From `Feature::UniformDefaults` on, every cluster has all of them. A cluster that has
//! a setting's flag uses the default from the settings table (`purlin_settings`). A cluster without
//! the flag keeps the old default, which is off.

use super::super::{Delta, State};
use super::{OldRule, preserved_defaults};
use crate::state::configs::ConfigResource;
use purlin_base::types::version::Feature;
use purlin_settings::broker::names;
use std::sync::Arc;

impl State {
    /// Returns the old default of a broker setting if the cluster lacks the setting's flag. `None`
    /// means that the settings table's default applies.
    #[must_use]
    pub fn old_default(&self, name: &str) -> Option<&'static str> {
        let (is_current, old) = match name {
            names::REBALANCE_AUTO_ENABLE => (self.rebalancing.auto_by_default, "false"),
            names::REBALANCE_DISK_THRESHOLD_PERCENT | names::REBALANCE_NODE_TIMEOUT_MS => {
                (self.healing.on_by_default, "-1")
            }
            // The grace period is the time for which a deleted topic's objects are kept.
            names::REMOTE_DELETE_GRACE_MS => (self.bucket.has_grace_by_default, "0"),
            names::HTTP_CONFLUENT_BYTES_ENABLE | names::REBALANCE_SOFT_PINS_ENABLE => {
                (self.has_defaults_of_version_11, "false")
            }
            _ => return None,
        };
        (!is_current).then_some(old)
    }
}

/// Sets the flags that a cluster gets if it is founded at the current metadata version.
fn note_founded(state: &mut State) {
    let old_rules = state.old_rules();
    Arc::make_mut(&mut state.rebalancing).auto_by_default |=
        !old_rules.has(OldRule::FoundedWithoutRebalancing);
    Arc::make_mut(&mut state.healing).on_by_default |=
        !old_rules.has(OldRule::FoundedWithoutHealing);
    Arc::make_mut(&mut state.bucket).has_grace_by_default |=
        !old_rules.has(OldRule::FoundedWithoutGrace);
    state.has_defaults_of_version_11 |= !old_rules.has(OldRule::FoundedWithoutSoftPins);
}

/// Gives an upgraded cluster the defaults of a new one.
fn unify(state: &mut State, delta: &mut Delta) {
    // A cluster that has the newest flag has the others too.
    if !state.has_defaults_of_version_11 {
        note_founded(state);
        // Nodes read their settings again when the brokers' configs change.
        delta.configs.insert(ConfigResource::BrokerDefault);
    }
}

/// Applies what follows from a new metadata version. Call it after the version changed.
pub(in crate::state) fn note_finalized(state: &mut State, delta: &mut Delta) {
    // Only `node init` sets the version before any node is admitted.
    if state.nodes.is_empty() {
        note_founded(state);
    } else if state.metadata_version().supports(Feature::UniformDefaults) {
        // The old defaults that stored data depends on are first stored as explicit configs.
        preserved_defaults::store(state, delta);
        unify(state, delta);
    }
}
