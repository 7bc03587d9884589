//! When partitions were added to a topic.
//!
//! The retry of an HTTP write must go to the partitions of its first attempt, from any node.

use super::configs::ConfigResource;
use super::proposal::Extension;
use super::validated::{self, AddedPartitions, unpinned};
use super::{Delta, Refusal, State, Topic};
use crate::settings::Only;
use crate::settings::broker::HTTP_IDEMPOTENCY_MS;
use crate::types::TimestampMs;
use crate::types::idempotency::Growth;
use crate::types::version::Feature;

/// The first byte of the records' keys.
pub(super) const KEY: u8 = b'G';

/// The newest that a topic remembers.
const GROWTHS_MAX: usize = 16;

/// Adds the time to an entry that adds partitions, if every node can read that.
pub(crate) fn dated(entry: Extension, state: &State, now: TimestampMs) -> Extension {
    match entry {
        _ if !state.metadata_version().supports(Feature::IdempotencyKeys) => entry,
        Extension::AddPartitions(added) => Extension::AddPartitionsAt(now, unpinned(added)),
        Extension::AddPartitionsWithPins(added) => Extension::AddPartitionsAt(now, added),
        _ => entry,
    }
}

pub(super) fn add_partitions(
    state: &mut State,
    at: TimestampMs,
    added: &[(bool, AddedPartitions)],
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let outcomes = validated::add_partitions(state, added, delta);
    let lifetime_ms =
        HTTP_IDEMPOTENCY_MS.given(&Only(state.configs(&ConfigResource::BrokerDefault)));
    for ((_, item), outcome) in added.iter().zip(&outcomes) {
        if outcome.is_ok()
            && let Some(name) = state.topic_by_id(item.topic).map(|topic| topic.name.clone())
            && let Some(topic) = state.topics.get_mut(&name)
        {
            if topic.growths.len() == GROWTHS_MAX {
                topic.growths.remove(0);
            }
            topic.growths.push(Growth { at, former_count: item.first, lifetime_ms });
        }
    }
    outcomes
}

/// The latest additions to a topic, oldest first.
pub fn of(topic: &Topic) -> &[Growth] {
    &topic.growths
}
