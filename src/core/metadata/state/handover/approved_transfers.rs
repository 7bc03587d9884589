//! Keeps a running leader in place, unless its successor is known to have its records.
//!
//! Every entry that can change a leader carries [`ApprovedTransfers`]. The rule is applied with the
//! entry, so it also holds if the state changed after the controller's dry run.
//!
//! Invariant: such an entry takes a partition from an active leader with working storage only if
//! its approved transfers name that leader epoch and that successor.

use super::super::election::Election;
use super::super::proposal::Proposal;
use super::super::{Delta, Partition, Refusal, RefusalKind, Response, State};
use super::Transfer;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{NodeId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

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

    pub(in crate::state) fn apply(
        self,
        proposal: Proposal,
        state: &mut State,
        index: u64,
        delta: &mut Delta,
    ) -> Response {
        state.approved_transfers = (!Mutant::ClearanceIgnored.is_active()).then(|| Arc::new(self));
        let response = proposal.apply(state, index, delta);
        state.approved_transfers = None;
        response
    }
}

impl FromIterator<Transfer> for ApprovedTransfers {
    fn from_iter<I: IntoIterator<Item = Transfer>>(transfers: I) -> Self {
        let mut all = BTreeSet::new();
        all.extend(transfers);
        Self(all)
    }
}

impl Election<'_> {
    /// The election of one partition, which an approved transfer may name.
    pub(in crate::state) fn of(&self, topic_id: TopicId, partition: PartitionIndex) -> Self {
        Self { partition_id: Some((topic_id, partition)), ..*self }
    }

    /// The replica that must lead after this change, whatever the other rules prefer.
    pub(in crate::state) fn required_leader(
        &self,
        partition: &Partition,
        before: &Partition,
        excluded: &[NodeId],
    ) -> Option<NodeId> {
        let incumbent = self.incumbent(partition, before)?;
        if let Some(chosen) = partition.leader.filter(|id| self.is_cleared(before, *id)) {
            return Some(chosen);
        }
        let mut free = partition.clone();
        self.settle_under(None, &mut free, before, excluded);
        let is_allowed = |id| id == incumbent || self.is_cleared(before, id);
        (!free.leader.is_some_and(is_allowed)).then_some(incumbent)
    }

    /// Refuses an item of a command that needs `successor` to lead, if the leader must stay.
    pub(in crate::state) fn check_successor(
        &self,
        before: &Partition,
        successor: Option<NodeId>,
        kind: RefusalKind,
    ) -> Result<(), Refusal> {
        match self.incumbent(before, before).zip(successor) {
            Some((leader, next)) if leader != next && !self.is_cleared(before, next) => {
                let message = format!(
                    "broker {leader} still leads, because broker {next} is not known to have its \
                     newest records; try again when it has caught up"
                );
                Err(Refusal::new(kind, message))
            }
            _ => Ok(()),
        }
    }

    /// The current leader, if it can go on leading and the entry carries approved transfers.
    fn incumbent(&self, partition: &Partition, before: &Partition) -> Option<NodeId> {
        self.statuses.approved_transfers.as_ref()?;
        before.leader.filter(|id| self.statuses.is_active(*id) && !partition.offline.contains(id))
    }

    fn is_cleared(&self, before: &Partition, successor: NodeId) -> bool {
        let transfer =
            self.partition_id.and_then(|(id, at)| Transfer::of(id, at, before, successor));
        let approved_transfers = self.statuses.approved_transfers.as_ref();
        approved_transfers
            .zip(transfer)
            .is_some_and(|(approved_transfers, transfer)| approved_transfers.allows(&transfer))
    }
}
