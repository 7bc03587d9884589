//! Keeps a running leader in place, unless its successor is known to have its records.
//!
//! Every entry that can change a leader carries [`ApprovedTransfers`]. The rule is applied with the
//! entry, so it also holds if the state changed after the controller's dry run.
//!
//! Invariant: such an entry takes a partition from an active leader with working storage only if
//! its approved transfers name that leader epoch and that successor.

use crate::state::Partition;
use purlin_base::types::{LeaderEpoch, NodeId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The transfers that an entry may make. It is stored in the Raft log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ApprovedTransfers(BTreeSet<Transfer>);

impl ApprovedTransfers {
    /// Whether every running leader stays.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the entry may make this transfer.
    #[must_use]
    pub fn allows(&self, transfer: &Transfer) -> bool {
        self.0.contains(transfer)
    }
}

impl FromIterator<Transfer> for ApprovedTransfers {
    fn from_iter<I: IntoIterator<Item = Transfer>>(transfers: I) -> Self {
        let mut all = BTreeSet::new();
        all.extend(transfers);
        Self(all)
    }
}

/// A leadership that is about to end. It travels in a control call, so the order of fields is a
/// format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transfer {
    /// The present leader.
    pub leader: NodeId,
    /// The topic.
    pub topic_id: TopicId,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The epoch that ends.
    pub leader_epoch: LeaderEpoch,
    /// The replica that needs the leader's whole log.
    pub successor: NodeId,
}

impl Transfer {
    pub(super) fn of(
        topic_id: TopicId,
        partition: PartitionIndex,
        current: &Partition,
        successor: NodeId,
    ) -> Option<Self> {
        let leader = current.leader.filter(|leader| *leader != successor)?;
        Some(Self { leader, topic_id, partition, leader_epoch: current.leader_epoch, successor })
    }
}
