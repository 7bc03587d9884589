//! The rules for one partition's ISR, ELR (eligible leader replicas, KIP-966), leader and epochs.
//!
//! The functions are pure, and callers store the result. A registration, a fencing, an ISR change
//! or a reassignment ends in [`Election::settle`], which updates the partition to match the
//! brokers' statuses. A replica moves between these sets:
//!
//! ```text
//!            leaves, and the ISR is then below its minimum
//!    ISR ------------------------------------------------------> ELR
//!    | ^ <------------------------------------------------------  |
//!    | |             is added by the leader, or is elected        |
//!    | |                                                          | the ISR regains its minimum,
//!    | +--- is added by the leader, or is elected ---+            | or the replica may have lost
//!    |                                               |            | committed records
//!    +--- leaves, and the ISR keeps its minimum --> neither <-----+
//! ```
//!
//! The leader comes from the ISR. A replicated partition with an empty ISR stays leaderless here,
//! because a restarted replica may have lost records; [`super::recovery`] compares the logs first.
//! For a single replica, in an operator's unclean election and in entries of old metadata versions,
//! the leader comes from the ELR instead. If that is empty too, the last leader leads once it is
//! back. If unclean election is allowed, any active replica is the last resort.
//!
//! Every change raises the partition epoch. The leader epoch rises when the leader changes, and
//! also when a replica is removed: the leader must forget that replica's progress, in case it is
//! added again.
//!
//! Invariants:
//! - The ISR and the ELR are disjoint subsets of the replicas, in replica order. Neither has an
//!   offline replica, except that a partition's only replica stays in the ELR.
//! - The leader is in the ISR, and no fenced broker is.
//! - The ELR is empty while the ISR has `min.insync.replicas` members. Below that it takes in the
//!   replicas that leave the ISR, so that the committed records stay on a replica that may lead.
//!
//! The last rule has one exception. While an ISR has its minimum but no majority of the replicas,
//! the ELR *retains* the replicas that leave it by a controlled shutdown. The leader commits no
//! further records until the controller has removed those replicas from the ELR. A retained replica
//! therefore has every committed record, and can lead after a stop of the whole cluster.
//!
//! A `Mutant` is a deliberate bug that a test can switch on. An `OldRule` is a behaviour of an old
//! metadata version, by which that version's Raft entries are still applied.

use super::command::LeaderRecoveryState;
use super::configs::condition::Condition;
use super::handover::ApprovedTransfers;
use super::migration::OldRule;
use super::model::{Partition, State};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, PartitionEpoch, PartitionId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a broker may do now. The default allows nothing, and stands for an unregistered broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct BrokerStatus {
    /// The broker is registered and not fenced.
    pub(super) unfenced: bool,
    /// The broker is in controlled shutdown.
    pub(super) stopping: bool,
    /// The broker leads only where no other can. Despite the name, this is set not only for a
    /// drained broker, but also for one whose storage is slow or has failed.
    pub(super) draining: bool,
    /// The broker's disk is slow, so it stays only in the ISRs that need it for their minimum.
    pub(super) slow: bool,
}

impl BrokerStatus {
    /// Whether the broker may be elected and join ISRs.
    pub(super) fn is_active(self) -> bool {
        self.unfenced && !self.stopping
    }
}

/// The status of every broker, and the election rules for the Raft entry that is being applied.
#[derive(Debug, Clone, Default)]
pub(super) struct BrokerStatuses {
    brokers: BTreeMap<NodeId, BrokerStatus>,
    /// Whether a replica outside the ISR must report its log's end to the controller before it may
    /// lead.
    pub(super) need_reports: bool,
    /// Whether the ELR retains replicas after a controlled shutdown. Leaders of old metadata
    /// versions would go on committing records that such replicas lack.
    elr_retains_stopped: bool,
    /// The leadership transfers that the entry allows. If this is set, an active leader is replaced
    /// only by a successor that is listed here.
    pub(super) approved_transfers: Option<Arc<ApprovedTransfers>>,
}

impl BrokerStatuses {
    pub(super) fn of(state: &State) -> Self {
        let status = |broker: &super::model::Broker| BrokerStatus {
            unfenced: !broker.fenced || Mutant::FencedBrokerCounts.is_active(),
            stopping: broker.in_controlled_shutdown,
            draining: state.is_avoided(broker.id),
            slow: Condition::of(state, broker.id) == Some(Condition::Slow),
        };
        let brokers = state.brokers().map(|broker| (broker.id, status(broker))).collect_tree();
        Self {
            brokers,
            need_reports: !state.old_rules().has(OldRule::ElectsWithoutReports)
                && !Mutant::RestartedIsrTrusted.is_active(),
            elr_retains_stopped: !state.old_rules().has(OldRule::StoppedReplicasDropped)
                && !Mutant::StoppedReplicaDropped.is_active(),
            approved_transfers: state.approved_transfers.clone(),
        }
    }

    pub(super) fn get(&self, id: NodeId) -> BrokerStatus {
        self.brokers.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn is_active(&self, id: NodeId) -> bool {
        self.get(id).is_active()
    }

    /// The candidate that should lead: the first active one, with drained brokers last.
    fn best(&self, candidates: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let active = candidates.filter(|id| self.is_active(*id));
        // `min_by_key` returns the first of equal ones, which keeps the replica order.
        active.min_by_key(|id| self.get(*id).draining)
    }
}

/// A new partition, or `None` if no replica is active. Every active replica is in sync, because
/// there are no records to lack yet.
pub(super) fn new_partition(replicas: Vec<NodeId>, statuses: &BrokerStatuses) -> Option<Partition> {
    let isr: Vec<NodeId> = replicas.iter().copied().filter(|id| statuses.is_active(*id)).collect();
    let leader = statuses.best(isr.iter().copied())?;
    Some(Partition {
        replicas,
        isr,
        elr: Vec::new(),
        leader: Some(leader),
        leader_epoch: LeaderEpoch::ZERO,
        partition_epoch: PartitionEpoch::ZERO,
        adding: Vec::new(),
        removing: Vec::new(),
        offline: Vec::new(),
        leader_last_known: None,
        recovery: LeaderRecoveryState::Recovered,
    })
}

/// The inputs of an election, other than the partition itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct Election<'a> {
    /// The status of each broker.
    pub(super) statuses: &'a BrokerStatuses,
    /// `min.insync.replicas`, where it is set.
    pub(super) insync_min: Option<i32>,
    /// Whether a replica outside the ISR and the ELR may be elected as a last resort.
    pub(super) unclean: bool,
    /// The partition's id, by which the approved transfers name it.
    pub(super) partition_id: Option<PartitionId>,
}

impl Election<'_> {
    /// How many in-sync replicas an acknowledgement needs.
    pub(super) fn insync_min(&self, partition: &Partition) -> usize {
        insync_min(self.insync_min, partition)
    }

    /// Restores the module's invariants after a change, and raises the epochs. Returns whether the
    /// partition differs from `before`, its value before that change.
    ///
    /// The `excluded` replicas may lack committed records, so they do not enter or stay in the ELR.
    pub(super) fn settle(
        &self,
        partition: &mut Partition,
        before: &Partition,
        excluded: &[NodeId],
    ) -> bool {
        let required = self.required_leader(partition, before, excluded);
        self.settle_with_leader(required, partition, before, excluded)
    }

    /// As [`Self::settle`], but a `required` leader in the ISR leads even if it is drained, slow or
    /// being removed.
    pub(super) fn settle_with_leader(
        &self,
        required: Option<NodeId>,
        partition: &mut Partition,
        before: &Partition,
        excluded: &[NodeId],
    ) -> bool {
        let replicas = &partition.replicas;
        partition.offline.retain(|id| replicas.contains(id));
        self.settle_isr(partition, before);
        let required = required.filter(|id| partition.isr.contains(id));
        if !required.is_some_and(|id| partition.removing.contains(&id)) {
            self.complete_reassignment(partition);
        }
        self.drop_slow_from_isr(partition, required);
        self.settle_elr(partition, before, excluded);
        let had_isr = !partition.isr.is_empty();
        match required {
            Some(_) => partition.leader = required,
            None => self.settle_leader(partition, before),
        }
        let enough = partition.isr.len() >= self.insync_min(partition);
        if enough && !had_isr && !Mutant::ElrNotCleared.is_active() {
            // The ISR was empty, and its new leader alone meets the minimum, so the ELR is no
            // longer needed.
            partition.elr.clear();
        }
        if partition.leader.is_some() {
            partition.leader_last_known = None;
        } else if before.leader.is_some() {
            partition.leader_last_known = before.leader;
        }
        let replicas = &partition.replicas;
        partition.leader_last_known.take_if(|last| !replicas.contains(last));
        if partition == before {
            return false;
        }
        if !Mutant::PartitionEpochNotRaised.is_active() {
            partition.partition_epoch = partition.partition_epoch.next();
        }
        let removed_replica = before.replicas.iter().any(|id| !partition.replicas.contains(id))
            && !Mutant::RemovalKeepsLeaderEpoch.is_active();
        let elected =
            partition.leader != before.leader && !Mutant::LeaderEpochNotRaised.is_active();
        if elected || removed_replica {
            partition.leader_epoch = partition.leader_epoch.next();
        }
        true
    }

    /// Removes from the ISR the replicas that are fenced, offline or in controlled shutdown. A
    /// stopping leader stays if no other member could lead, so that the partition is served until
    /// it stops.
    fn settle_isr(&self, partition: &mut Partition, before: &Partition) {
        let offline = &partition.offline;
        let isr = in_order_of(&partition.replicas, &partition.isr);
        let usable = |id: &NodeId| !offline.contains(id) && self.statuses.get(*id).unfenced;
        let has_active_member = isr.iter().any(|id| usable(id) && self.statuses.is_active(*id));
        partition.isr = isr
            .into_iter()
            .filter(|id| usable(id))
            .filter(|id| {
                self.statuses.is_active(*id) || (!has_active_member && before.leader == Some(*id))
            })
            .collect();
    }

    /// Removes slow replicas from the ISR, as long as it keeps its minimum.
    fn drop_slow_from_isr(&self, partition: &mut Partition, required: Option<NodeId>) {
        // A reassignment waits for its target replicas to be in sync, so those must stay.
        let is_droppable = |partition: &Partition, id: &NodeId| {
            self.statuses.get(*id).slow
                && required != Some(*id)
                && (!partition.is_reassigning() || partition.removing.contains(id))
        };
        while partition.isr.len() > self.insync_min(partition)
            && let Some(index) = partition.isr.iter().rposition(|id| is_droppable(partition, id))
        {
            partition.isr.remove(index);
        }
    }

    /// Completes a reassignment once all added replicas are in sync, and enough of the target
    /// replicas are. The target needs at least `min.insync.replicas` members in sync, and at least
    /// `min(original_in_sync, target.len())`. So a move from replicas 1, 2, 3 to 1, 2, 4 can
    /// complete while 2 is down, because two replicas are in sync both before and after it.
    pub(super) fn complete_reassignment(&self, partition: &mut Partition) {
        if !partition.is_reassigning() {
            return;
        }
        let target = partition.target();
        let kept = in_order_of(&target, &partition.isr);
        let enough = insync_min_of(self.insync_min, target.len());
        let original_in_sync =
            partition.isr.iter().filter(|id| !partition.adding.contains(id)).count();
        let enough = enough.max(original_in_sync.min(target.len()));
        let enough = kept.len() >= enough || Mutant::ReassignmentDropsBelowMin.is_active();
        let additions_in_sync = partition.adding.iter().all(|id| kept.contains(id));
        if enough && (additions_in_sync || Mutant::ReassignmentCompletesEarly.is_active()) {
            partition.offline.retain(|id| target.contains(id));
            partition.replicas = target;
            partition.isr = kept;
            partition.adding.clear();
            partition.removing.clear();
        }
    }

    /// Recomputes the ELR from the new ISR and from the ISR and the ELR in `before`.
    fn settle_elr(&self, partition: &mut Partition, before: &Partition, excluded: &[NodeId]) {
        let enough =
            partition.isr.len() >= self.insync_min(partition) && !Mutant::ElrNotCleared.is_active();
        if (enough && !self.retains(partition, before)) || Mutant::ElrNotKept.is_active() {
            // Enough in-sync replicas hold every committed record, so the ELR is not needed.
            partition.elr.clear();
            return;
        }
        // A partition's only replica stays eligible, because no better copy exists.
        let is_sole_replica = matches!(partition.replicas[..], [_]);
        let eligible = |id: &NodeId| {
            (before.isr.contains(id) || before.elr.contains(id))
                && (!enough || before.elr.contains(id) || self.statuses.get(*id).stopping)
                && !partition.isr.contains(id)
                && (is_sole_replica || !(excluded.contains(id) || partition.offline.contains(id)))
        };
        partition.elr = partition.replicas.iter().copied().filter(eligible).collect();
    }

    /// Whether replicas that left by a controlled shutdown stay in the ELR although the ISR has its
    /// minimum. That is needless if the ISR is a majority of the replicas, because any majority
    /// that starts again then includes one of its members.
    fn retains(&self, partition: &Partition, before: &Partition) -> bool {
        self.statuses.elr_retains_stopped
            && 2 * partition.isr.len() <= partition.replicas.len()
            // If the ISR was below its minimum until now, the ELR is cleared as usual. Replicas are
            // retained only if the ISR had its minimum when they stopped.
            && before.isr.len() >= self.insync_min(partition)
            && before.replicas.len() == partition.replicas.len()
            && !partition.is_reassigning()
    }

    /// Keeps the leader or elects another, in the order that the module's header describes.
    fn settle_leader(&self, partition: &mut Partition, before: &Partition) {
        let best = self.statuses.best(partition.isr.iter().copied());
        let incumbent = partition.leader.filter(|leader| {
            let status = self.statuses.get(*leader);
            let has_better_candidate = best.is_some_and(|best| !self.statuses.get(best).draining);
            partition.isr.contains(leader) && !(status.draining && has_better_candidate)
        });
        partition.leader = incumbent.or(best);
        if partition.leader.is_some() || !partition.isr.is_empty() {
            return;
        }
        if self.statuses.need_reports
            && partition.replicas.len() > 1
            && !Mutant::UncleanReplicaElected.is_active()
        {
            return;
        }
        let online = |id: &NodeId| !partition.offline.contains(id);
        // The ELR leads only when the ISR is empty, because in-sync replicas may hold more.
        let eligible = self.statuses.best(partition.elr.iter().copied().filter(online));
        // If no replica is known to hold every committed record, the last leader is the next best.
        // It must wait while the ELR has members, because those may come back.
        let last = || {
            let last = before.leader.or(partition.leader_last_known);
            let last = last.filter(|id| partition.elr.is_empty() && online(id));
            last.filter(|id| partition.replicas.contains(id) && self.statuses.is_active(*id))
        };
        let any_active = || {
            let online = partition.replicas.iter().copied().filter(online);
            let unclean = self.unclean || Mutant::UncleanReplicaElected.is_active();
            self.statuses.best(online).filter(|_| unclean)
        };
        if let Some(leader) = eligible {
            partition.elr.retain(|id| *id != leader);
            partition.lead_alone(leader);
        } else if let Some(leader) = last().or_else(any_active) {
            partition.lead_uncleanly(leader);
        }
    }
}

impl Partition {
    /// Makes `leader` the leader and the only member of the ISR.
    pub(super) fn lead_alone(&mut self, leader: NodeId) {
        self.leader = Some(leader);
        self.isr = vec![leader];
    }

    /// Elects `leader` whatever it lacks. Records that only other replicas have are given up.
    pub(super) fn lead_uncleanly(&mut self, leader: NodeId) {
        self.lead_alone(leader);
        self.elr.clear();
        self.recovery = LeaderRecoveryState::Recovering;
    }
}

/// The `members`, in the order of `replicas`.
pub(super) fn in_order_of(replicas: &[NodeId], members: &[NodeId]) -> Vec<NodeId> {
    replicas.iter().copied().filter(|id| members.contains(id)).collect()
}

/// How many in-sync replicas an acknowledgement needs: `min.insync.replicas`, but never more than
/// there are replicas (KIP-966). The default is 2 for three or more replicas, and otherwise 1.
/// During a reassignment, the number of replicas is that of the original set or of the target,
/// whichever is smaller, because those that are being added cannot be in sync yet.
pub(super) fn insync_min(configured: Option<i32>, partition: &Partition) -> usize {
    let all = partition.replicas.len();
    let replicas = all.saturating_sub(partition.adding.len().max(partition.removing.len()));
    insync_min_of(configured, replicas)
}

/// As [`insync_min`], for a partition with this many replicas.
pub(super) fn insync_min_of(configured: Option<i32>, replicas: usize) -> usize {
    let requested = match configured {
        Some(configured) => usize::try_from(configured).unwrap_or(1),
        None if replicas >= 3 => 2,
        None => 1,
    };
    requested.clamp(1, replicas.max(1))
}

#[cfg(test)]
mod tests;
