//! Checks the invariants that only a sequence of states can show.

use super::{Check, Invariant, check};
use crate::types::{LeaderEpoch, NodeId, ProducerId};
use std::collections::BTreeMap;

/// Records the leader of each epoch, to check [`Invariant::OneLeaderPerEpoch`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct EpochLeaders(BTreeMap<LeaderEpoch, NodeId>);

impl EpochLeaders {
    /// Notes that a node leads in an epoch.
    ///
    /// # Errors
    /// The violation, when another led in the same epoch.
    pub fn note(&mut self, epoch: LeaderEpoch, leader: NodeId) -> Check {
        let first = *self.0.entry(epoch).or_insert(leader);
        check(Invariant::OneLeaderPerEpoch, first == leader, || {
            format!("nodes {first} and {leader} both led in epoch {epoch}")
        })
    }
}

/// Follows the batches of idempotent producers in the order of one log, to check
/// [`Invariant::IdempotentAppend`] and [`Invariant::ProducerOrder`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ProducerLog(BTreeMap<ProducerId, i64>);

impl ProducerLog {
    /// Notes the next batch of a producer. `number` is the batch's position in the producer's send
    /// order. It may start at any value and, unlike Kafka's sequence numbers, never wraps.
    ///
    /// # Errors
    /// The violation, when the batch is there already, or a later one precedes it.
    pub fn note(&mut self, producer: ProducerId, number: i64) -> Check {
        let before = self.0.insert(producer, number);
        check(Invariant::IdempotentAppend, before != Some(number), || {
            format!("batch {number} of producer {producer} is in the log twice")
        })?;
        check(Invariant::ProducerOrder, before.is_none_or(|before| before < number), || {
            format!("producer {producer}: batch {number} stands behind {before:?}")
        })
    }
}
