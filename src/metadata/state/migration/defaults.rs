//! The four stored flags that turn six settings on by default.
//!
//! Up to version 11, a cluster has only the flags of the version at which it was founded. From
//! `Feature::UniformDefaults` on, every cluster has all of them.

use super::super::configs::ConfigResource;
use super::super::{Delta, State};
use super::OldRule;
use std::sync::Arc;

/// Gives a cluster without nodes the defaults of its version.
pub(super) fn note_founded(state: &mut State) {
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
pub(super) fn unify(state: &mut State, delta: &mut Delta) {
    // A cluster that has the newest flag has the others too.
    if !state.has_defaults_of_version_11 {
        note_founded(state);
        // Nodes read their settings again when the brokers' configs change.
        delta.configs.insert(ConfigResource::BrokerDefault);
    }
}
