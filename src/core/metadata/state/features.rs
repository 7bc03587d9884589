//! Finalised feature levels (KIP-584), among them the metadata version.
//!
//! Invariant: UpdateFeatures finalises a level only if every registered broker supports it, so
//! every broker may use a finalised level. The controller also refuses to lower the metadata
//! version.

use super::command::UpdateFeatures;
use super::delta::Delta;
use super::model::State;
use super::response::{Refusal, RefusalKind};
use purlin_base::types::NodeId;
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};
use std::ops::RangeInclusive;

/// The most features that can be finalised.
pub const FEATURES_MAX: usize = 1_000;

/// The pseudo-feature under which a broker registers the lowest metadata version that it supports.
/// A registration holds only one level per name, so the minimum needs a name of its own.
const MINIMUM_NAME: &str = "purlin.metadata.version.min";

/// The features that this binary registers with.
pub fn advertised() -> Vec<(String, i16)> {
    vec![
        (FEATURE_NAME.to_owned(), MetadataVersion::LATEST.level()),
        (MINIMUM_NAME.to_owned(), MetadataVersion::PREVIOUS.level()),
    ]
}

/// The metadata versions that a node advertised when it last registered, if it ever did.
pub fn supported_by(state: &State, node: NodeId) -> Option<RangeInclusive<MetadataVersion>> {
    let broker = state.broker(node)?;
    let level = |name: &str| {
        let feature = broker.features.iter().find(|(feature_name, _)| feature_name == name);
        feature.map_or(MetadataVersion::INITIAL, |(_, level)| MetadataVersion(*level))
    };
    Some(level(MINIMUM_NAME)..=level(FEATURE_NAME))
}

/// The update that finalises a metadata version.
pub fn finalize(version: MetadataVersion) -> UpdateFeatures {
    UpdateFeatures {
        levels: vec![(FEATURE_NAME.to_owned(), version.level())],
        validate_only: false,
    }
}

/// The controller's check before it proposes a change of the metadata version.
pub(crate) fn check_upgrade(state: &State, command: &UpdateFeatures) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(RefusalKind::InvalidUpdateVersion, message));
    let current = state.metadata_version();
    for (_, level) in command.levels.iter().filter(|(name, _)| name == FEATURE_NAME) {
        let target = MetadataVersion(*level);
        if target < current {
            return refuse(format!("metadata version {current} is final and cannot be lowered"));
        }
        if target == current {
            continue;
        }
        for id in state.nodes().filter(|node| !node.removed).map(|node| node.id) {
            let Some(range) = supported_by(state, id) else {
                return refuse(format!(
                    "node {id} has not finished joining; start it, or run `purlin node remove {id}`"
                ));
            };
            if !range.contains(&target) {
                return refuse(format!(
                    "node {id} supports metadata versions {} to {}, not {target}; upgrade it first",
                    range.start(),
                    range.end()
                ));
            }
        }
    }
    Ok(())
}

/// Sets feature levels. Each feature succeeds or fails by itself.
pub(super) fn update(
    state: &mut State,
    command: &UpdateFeatures,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let mut copy = state.clone();
    let results =
        command.levels.iter().map(|(name, level)| update_one(&mut copy, name, *level)).collect();
    if !command.validate_only && copy != *state {
        *state = copy;
        delta.features = true;
        super::migration::note_finalized(state, delta);
    }
    results
}

fn update_one(state: &mut State, name: &str, level: i16) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(RefusalKind::FeatureUpdateFailed, message));
    if level < 0 {
        return refuse(format!("level {level} of feature {name} is negative"));
    }
    if level == 0 {
        state.features.remove_mut(name);
        return Ok(());
    }
    let outdated = state.brokers().find(|broker| {
        broker
            .features
            .iter()
            .find(|(feature_name, _)| feature_name == name)
            .is_none_or(|(_, max_level)| *max_level < level)
    });
    if let Some(broker) = outdated {
        return refuse(format!(
            "broker {} does not understand level {level} of feature {name}: upgrade it first",
            broker.id
        ));
    }
    if state.features.get(name).is_none() && state.features.size() >= FEATURES_MAX {
        return refuse(format!("there are {FEATURES_MAX} features already"));
    }
    state.features.insert_mut(name.to_owned(), level);
    Ok(())
}
