//! The election rule that a running partition leader, the *incumbent*, stays leader unless an
//! approved transfer replaces it.
//!
//! A *transfer* passes a partition from its leader to a successor. The controller *approves* it
//! once the successor has the leader's whole log, and lists it in the Raft entry. In the functions
//! here, `before` is the partition before that entry, and `partition` has the entry's change.

use super::Transfer;
use crate::state::election::Election;
use crate::state::{Partition, Refusal, RefusalKind};
use purlin_base::types::{NodeId, PartitionId, PartitionIndex, TopicId};

impl Election<'_> {
    /// This election for one specific partition, so that its approved transfers can be looked up.
    pub(in crate::state) fn of(&self, topic_id: TopicId, partition: PartitionIndex) -> Self {
        Self { partition_id: Some(PartitionId::new(topic_id, partition)), ..*self }
    }

    /// Returns the replica that must lead after this change. If the change chose an approved
    /// successor, that is the result. Otherwise it is the current leader, if the ordinary election
    /// rules would replace that leader without approval. `None` leaves the choice to those rules.
    /// The `excluded` replicas may lack committed records.
    pub(in crate::state) fn required_leader(
        &self,
        partition: &Partition,
        before: &Partition,
        excluded: &[NodeId],
    ) -> Option<NodeId> {
        let incumbent = self.incumbent(partition, before)?;
        if let Some(chosen) = partition.leader.filter(|id| self.is_approved(before, *id)) {
            return Some(chosen);
        }
        // The ordinary rules run on a clone, to see which leader they would choose.
        let mut unconstrained = partition.clone();
        self.settle_with_leader(None, &mut unconstrained, before, excluded);
        let is_allowed = |id| id == incumbent || self.is_approved(before, id);
        (!unconstrained.leader.is_some_and(is_allowed)).then_some(incumbent)
    }

    /// Returns a refusal of this `kind` if a change needs `successor` to lead, but the current
    /// leader must stay because that transfer is not approved.
    pub(in crate::state) fn check_successor(
        &self,
        before: &Partition,
        successor: Option<NodeId>,
        kind: RefusalKind,
    ) -> Result<(), Refusal> {
        match self.incumbent(before, before).zip(successor) {
            Some((leader, next)) if leader != next && !self.is_approved(before, next) => {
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

    /// Whether the entry approves the transfer of this partition from its leader to `successor`.
    fn is_approved(&self, before: &Partition, successor: NodeId) -> bool {
        let transfer = self
            .partition_id
            .and_then(|id| Transfer::of(id.topic_id, id.partition, before, successor));
        let approved_transfers = self.statuses.approved_transfers.as_ref();
        approved_transfers
            .zip(transfer)
            .is_some_and(|(approved_transfers, transfer)| approved_transfers.allows(&transfer))
    }
}
