//! Keeps a running leader in place, unless its successor is known to have its records.
//!
//! A *transfer* passes a partition from its leader to a successor. The controller *approves* it
//! once the successor has the leader's whole log. Every Raft entry that can change a leader carries
//! [`ApprovedTransfers`]. The approvals are checked when the entry is applied, so the invariant
//! below holds even if the state has changed since the controller gave them.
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
    /// Whether no transfer is approved, so that every running leader stays in place.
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

/// The planned change of one partition's leader. It is sent between nodes, so the order of fields
/// is part of the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transfer {
    /// The present leader.
    pub leader: NodeId,
    /// The topic.
    pub topic_id: TopicId,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The leader epoch that the transfer ends.
    pub leader_epoch: LeaderEpoch,
    /// The replica that needs the leader's whole log.
    pub successor: NodeId,
}

impl Transfer {
    /// The transfer to `successor`, or `None` if the partition has no leader or `successor` leads
    /// already.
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
