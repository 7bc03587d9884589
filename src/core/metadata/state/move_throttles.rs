//! The throttles of single partition reassignments (*moves*), which a topic lists in its config
//! `purlin.move.throttles` as `PARTITION:RATE` entries.
//!
//! Invariant: the change that ends a move also deletes its entry, so no client has to wait for the
//! move in order to remove the throttle.

use super::configs;
use super::configs::ConfigResource;
use super::delta::Delta;
use super::model::{Partition, State, Topic};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::PartitionIndex;
use purlin_settings::topic::MOVE_THROTTLES;
use purlin_settings::{SingleLayer, partition_rate};
use std::collections::BTreeSet;

impl State {
    /// The partitions of a topic that have a throttle, with its bytes per second.
    pub fn move_throttles(&self, topic: &Topic) -> Vec<(PartitionIndex, u64)> {
        let configs = SingleLayer(self.configs(&ConfigResource::Topic(topic.name.clone())));
        let entries = MOVE_THROTTLES.given(&configs).unwrap_or_default();
        entries.iter().filter_map(|entry| partition_rate(entry)).collect()
    }
}

/// Deletes the entries of the moves that `changed` completes or cancels.
pub(super) fn end(
    state: &mut State,
    delta: &mut Delta,
    topic: &Topic,
    changed: &[(PartitionIndex, Partition)],
) {
    let was_adding = |index| topic.partition(index).is_some_and(|before| !before.adding.is_empty());
    let ended: BTreeSet<PartitionIndex> = changed
        .iter()
        .filter(|(index, next)| next.adding.is_empty() && was_adding(*index))
        .map(|(index, _)| *index)
        .collect_tree();
    if ended.is_empty() {
        return;
    }
    let throttles = state.move_throttles(topic);
    let kept: Vec<String> = throttles
        .iter()
        .filter(|(index, _)| !ended.contains(index))
        .map(|(index, rate)| format!("{index}:{rate}"))
        .collect();
    if kept.len() == throttles.len() {
        return;
    }
    let resource = ConfigResource::Topic(topic.name.clone());
    let mut topic_configs = state.configs(&resource).cloned().unwrap_or_default();
    if kept.is_empty() {
        topic_configs.remove(MOVE_THROTTLES.name);
    } else {
        topic_configs.insert(MOVE_THROTTLES.name.to_owned(), kept.join(","));
    }
    configs::store(state, &resource, topic_configs, delta);
}
