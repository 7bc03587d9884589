//! Pins: partitions whose replicas were assigned explicitly, and which a rebalance leaves alone.

use super::super::response::{Refusal, RefusalKind};
use super::super::{AlterReassignments, Delta, State, Topic, reassignments, sweep};
use crate::types::version::Feature;
use crate::types::{NodeId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The pinned partitions of one topic.
pub(in super::super) type Pins = BTreeMap<PartitionIndex, Pin>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in super::super) struct Pin {
    /// The target of the reassignment that set this pin. Cancelling it removes the pin.
    set_by: Option<Vec<NodeId>>,
}

impl Topic {
    pub(crate) fn is_pinned(&self, index: PartitionIndex) -> bool {
        self.pins.contains_key(&index)
    }

    pub(crate) fn pinned(&self) -> impl Iterator<Item = PartitionIndex> {
        self.pins.keys().copied()
    }
}

fn pins_mut(state: &mut State, id: TopicId) -> Option<&mut Pins> {
    let name = state.topic_names.get(&id)?;
    Some(Arc::make_mut(&mut state.topics.get_mut(name)?.pins))
}

/// Pins a topic's partitions from `first` on, if the metadata version records pins. The caller's
/// delta names the topic.
pub(in super::super) fn pin_new(state: &mut State, id: TopicId, first: usize) {
    if !state.metadata_version().supports(Feature::Rebalance) {
        return;
    }
    let count = state.topic_by_id(id).map_or(0, Topic::partition_count);
    if let Some(pins) = pins_mut(state, id) {
        pins.extend((0..).take(count).skip(first).map(|i| (PartitionIndex(i), Pin::default())));
    }
}

/// Pins or unpins all partitions of a topic.
pub(super) fn set(
    state: &mut State,
    topic: &str,
    pinned: bool,
    delta: &mut Delta,
) -> Result<(), Refusal> {
    let unknown =
        || Refusal::new(RefusalKind::UnknownTopic, format!("there is no topic '{topic}'"));
    let id = state.topic_by_name(topic).ok_or_else(unknown)?.id;
    if pinned {
        pin_new(state, id, 0);
    } else if let Some(pins) = pins_mut(state, id) {
        pins.clear();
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
    let results = reassignments::alter(state, command.clone(), delta);
    for (wanted, _) in command.partitions.iter().zip(&results).filter(|(_, result)| result.is_ok())
    {
        let index = wanted.partition;
        let Ok((topic, before)) = sweep::by_name(&previous, &wanted.topic, index) else { continue };
        let Some(pins) = pins_mut(state, topic.id) else { continue };
        let stays = pins.get(&index).is_some_and(|pin| {
            !before.is_reassigning() || pin.set_by.as_ref() != Some(&before.target())
        });
        if stays {
            pins.insert(index, Pin::default());
        } else if wanted.replicas.is_some() {
            pins.insert(index, Pin { set_by: wanted.replicas.clone() });
        } else {
            pins.remove(&index);
        }
        delta.change_partitions(topic.id, []);
    }
    results
}
