//! Pins: partitions whose replicas were assigned explicitly.
//!
//! A rebalance leaves every pinned partition alone. A *hard* pin also stops self-healing, which
//! moves replicas off dead nodes and full disks. A *soft* pin does not. It exists because Kafka's
//! tools must name the nodes even to change a replication factor, so an explicit assignment need
//! not mean that the replicas must stay there.

use super::super::migration::OldRule;
use super::super::response::{Refusal, RefusalKind};
use super::super::{AlterReassignments, Delta, State, Topic, reassignments, replenish, sweep};
use super::stored::{Pin, PinMap};
use crate::state::configs::ConfigResource;
use purlin_base::types::{PartitionIndex, TopicId};
use purlin_settings::SingleLayer;
use purlin_settings::broker::REBALANCE_SOFT_PINS_ENABLE;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether a pin stops only rebalances (`Soft`), or self-healing too (`Hard`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PinStrength {
    Soft,
    Hard,
}

impl PinStrength {
    /// The pin that a manual assignment gets. It follows from replicated state alone, so that
    /// every node applies a command alike.
    fn for_manual_assignments(state: &State) -> Self {
        let cluster = SingleLayer(state.configs(&ConfigResource::BrokerDefault));
        // If the setting is not given, its default depends on whether the cluster has the defaults
        // that came with metadata version 11.
        let is_soft =
            REBALANCE_SOFT_PINS_ENABLE.given(&cluster).unwrap_or(state.has_defaults_of_version_11);
        if is_soft { Self::Soft } else { Self::Hard }
    }
}

impl Topic {
    /// Whether a rebalance leaves the partition alone.
    pub(crate) fn is_pinned(&self, index: PartitionIndex) -> bool {
        self.is_hard_pinned(index) || self.pins.soft.contains_key(&index)
    }

    /// Whether self-healing leaves it alone too.
    pub(crate) fn is_hard_pinned(&self, index: PartitionIndex) -> bool {
        self.pins.hard.contains_key(&index)
    }

    /// The pinned partitions, in ascending order.
    pub(crate) fn pinned(&self) -> impl Iterator<Item = PartitionIndex> {
        let mut all = BTreeSet::new();
        all.extend(self.pins.hard.keys().chain(self.pins.soft.keys()).copied());
        all.into_iter()
    }
}

/// A topic's pins of one strength, or `None` if the topic does not exist.
fn pins_mut(state: &mut State, id: TopicId, strength: PinStrength) -> Option<&mut PinMap> {
    let name = state.topic_names.get(&id)?;
    let pins = Arc::make_mut(&mut state.topics.get_mut(name)?.pins);
    Some(match strength {
        PinStrength::Soft => &mut pins.soft,
        PinStrength::Hard => &mut pins.hard,
    })
}

/// Pins a topic's manually assigned partitions from index `first` on. The caller must record the
/// topic's change in its `Delta`.
pub(in crate::state) fn pin_new_partitions(state: &mut State, id: TopicId, first: usize) {
    // Under an older metadata version's rule, such partitions get no pin.
    if !state.old_rules().has(OldRule::AssignmentsUnpinned) {
        pin_from(state, id, first, PinStrength::for_manual_assignments(state));
    }
}

/// Pins the topic's partitions from index `first` on.
fn pin_from(state: &mut State, id: TopicId, first: usize, strength: PinStrength) {
    let count = state.topic_by_id(id).map_or(0, Topic::partition_count);
    if let Some(pins) = pins_mut(state, id, strength) {
        pins.extend((0..).take(count).skip(first).map(|i| (PartitionIndex(i), Pin::default())));
    }
}

/// Gives all partitions of a topic a hard pin if `pinned` is true, and otherwise removes all their
/// pins.
pub(super) fn set(
    state: &mut State,
    topic: &str,
    pinned: bool,
    delta: &mut Delta,
) -> Result<(), Refusal> {
    let unknown =
        || Refusal::new(RefusalKind::UnknownTopic, format!("there is no topic '{topic}'"));
    let id = state.topic_by_name(topic).ok_or_else(unknown)?.id;
    for strength in [PinStrength::Soft, PinStrength::Hard] {
        if let Some(pins) = pins_mut(state, id, strength) {
            pins.clear();
        }
    }
    if pinned {
        pin_from(state, id, 0, PinStrength::Hard);
    }
    delta.change_partitions(id, []);
    Ok(())
}

/// Applies an operator's reassignments, and pins those that are accepted.
pub(super) fn assign(
    state: &mut State,
    command: &AlterReassignments,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let previous = state.clone();
    let chosen = PinStrength::for_manual_assignments(state);
    let results = reassignments::alter(state, command.clone(), delta);
    for (request, _) in command.partitions.iter().zip(&results).filter(|(_, result)| result.is_ok())
    {
        replenish::note_assigned(state, &previous, request, delta);
        let index = request.partition;
        let Ok((topic, before)) = sweep::by_name(&previous, &request.topic, index) else {
            continue;
        };
        for strength in [PinStrength::Soft, PinStrength::Hard] {
            let Some(pins) = pins_mut(state, topic.id, strength) else { continue };
            // `set_by` is the target of the reassignment that set a pin. The pin stays unless that
            // reassignment was still running, and is now cancelled or replaced.
            let stays = pins.get(&index).is_some_and(|pin| {
                !before.is_reassigning() || pin.set_by.as_ref() != Some(&before.target())
            });
            if stays {
                pins.insert(index, Pin::default());
            } else if request.replicas.is_some() && strength == chosen {
                pins.insert(index, Pin { set_by: request.replicas.clone() });
            } else {
                pins.remove(&index);
            }
        }
        delta.change_partitions(topic.id, []);
    }
    results
}
