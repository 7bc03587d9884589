//! Who is in sync and who leads. Pure functions on one [`Partition`]: callers put the result back.
//!
//! Everything that happens to a partition ends in [`Election::settle`], which brings ISR, ELR,
//! leader and epochs in line with who is there.
//!
//! Rules (KIP-966, design section 4): a leader comes from the ISR; when that is empty, from the
//! ELR; when that is empty too, it is who led last, once it is back, or, where the topic allows
//! unclean election, anybody. Every change counts the partition epoch up. The leader epoch counts
//! changes of the leader, and replicas that are taken away: a leader must forget what it knew of
//! them, should they come back (case 14).
//!
//! A replicated partition with an empty ISR stays leaderless here, and [`super::recovery`] compares
//! its replicas' logs. So the ELR and the last leader decide only for a single replica, and in old logs.
//!
//! Invariants: ISR and ELR are disjoint parts of the replicas, in their order, without offline
//! ones; the leader is in the ISR; nobody fenced is in the ISR; the ELR is empty while the ISR has
//! `min.insync.replicas` members, and below that takes in everybody who leaves it, so that what was
//! committed stays with someone who may lead.
//!
//! There is one exception. An ISR that has its minimum but no majority of the replicas *retains* in
//! the ELR those that stop by plan. Its leader commits nothing without them until it has released
//! them, so they can lead after a stop of the whole cluster.

use super::command::LeaderRecoveryState;
use super::configs::condition::Condition;
use super::handover::ApprovedTransfers;
use super::migration::OldRule;
use super::model::{Partition, State};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, PartitionEpoch, PartitionIndex, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a broker may do now. One that is not registered may do nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct BrokerStatus {
    /// Registered and not fenced.
    pub(super) unfenced: bool,
    /// About to stop.
    pub(super) stopping: bool,
    /// To lead only where nobody else can.
    pub(super) draining: bool,
    /// To be in sync only where the minimum needs it.
    pub(super) slow: bool,
}

impl BrokerStatus {
    /// Whether it may be elected and join ISRs.
    pub(super) fn is_active(self) -> bool {
        self.unfenced && !self.stopping
    }
}

/// The standing of every broker.
#[derive(Debug, Clone, Default)]
pub(super) struct BrokerStatuses {
    brokers: BTreeMap<NodeId, BrokerStatus>,
    /// Whether a replica outside the ISR must report its log before it may lead.
    pub(super) need_reports: bool,
    /// Whether leaders know to wait for retained replicas.
    retains_stopped: bool,
    /// With one, an active leader is replaced only by a successor that it names.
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
            retains_stopped: !state.old_rules().has(OldRule::StoppedReplicasDropped)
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

    /// The one to lead among these: the first that is active, those last that are being drained.
    fn best(&self, candidates: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let active = candidates.filter(|id| self.is_active(*id));
        // The first of several least ones.
        active.min_by_key(|id| self.get(*id).draining)
    }
}

/// A new partition: every active replica is in sync (there is nothing to lack), the first of them
/// leads. `None` when no replica is active.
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

/// What decides about the partitions of one topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Election<'a> {
    /// Who may do what.
    pub(super) statuses: &'a BrokerStatuses,
    /// `min.insync.replicas`, where it is set.
    pub(super) insync_min: Option<i32>,
    /// Whether anybody may lead before nobody does.
    pub(super) unclean: bool,
    /// The partition, for a look-up in the clearance.
    pub(super) partition_id: Option<(TopicId, PartitionIndex)>,
}

impl Election<'_> {
    /// In-sync replicas that an acknowledgement needs.
    pub(super) fn insync_min(&self, partition: &Partition) -> usize {
        insync_min(self.insync_min, partition)
    }

    /// Brings a partition in line after a change: `before` is what it was, `excluded` are replicas
    /// that may lack what was committed, and so are not eligible. Returns whether anything changed
    /// in all.
    pub(super) fn settle(
        &self,
        partition: &mut Partition,
        before: &Partition,
        excluded: &[NodeId],
    ) -> bool {
        let required = self.required_leader(partition, before, excluded);
        self.settle_under(required, partition, before, excluded)
    }

    /// As [`Self::settle`]. A `required` leader also stays where it is drained, slow or being removed.
    pub(super) fn settle_under(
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
        self.drop_slow(partition, required);
        self.settle_elr(partition, before, excluded);
        let had_isr = !partition.isr.is_empty();
        match required {
            Some(_) => partition.leader = required,
            None => self.settle_leader(partition, before),
        }
        let enough = partition.isr.len() >= self.insync_min(partition);
        if enough && !had_isr && !Mutant::ElrNotCleared.is_active() {
            // One elected from the ELR may be enough.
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
        let forgets = before.replicas.iter().any(|id| !partition.replicas.contains(id))
            && !Mutant::RemovalKeepsLeaderEpoch.is_active();
        let elected =
            partition.leader != before.leader && !Mutant::LeaderEpochNotRaised.is_active();
        if elected || forgets {
            partition.leader_epoch = partition.leader_epoch.next();
        }
        true
    }

    /// Whoever is fenced or without storage leaves. So does who is about to stop, unless it leads
    /// and nobody else could: then it leads to its end.
    fn settle_isr(&self, partition: &mut Partition, before: &Partition) {
        let offline = &partition.offline;
        let isr = in_order_of(&partition.replicas, &partition.isr);
        let usable = |id: &NodeId| !offline.contains(id) && self.statuses.get(*id).unfenced;
        let others = isr.iter().any(|id| usable(id) && self.statuses.is_active(*id));
        partition.isr = isr
            .into_iter()
            .filter(|id| usable(id))
            .filter(|id| self.statuses.is_active(*id) || (!others && before.leader == Some(*id)))
            .collect();
    }

    fn drop_slow(&self, partition: &mut Partition, required: Option<NodeId>) {
        // A reassignment waits for the replicas that it keeps.
        let may_go = |partition: &Partition, id: &NodeId| {
            self.statuses.get(*id).slow
                && required != Some(*id)
                && (!partition.is_reassigning() || partition.removing.contains(id))
        };
        while partition.isr.len() > self.insync_min(partition)
            && let Some(index) = partition.isr.iter().rposition(|id| may_go(partition, id))
        {
            partition.isr.remove(index);
        }
    }

    /// A reassignment is over once all that it adds is in sync, and what it removes is not needed:
    /// the rest has enough in-sync replicas, and no fewer than there would be without it, unless
    /// the target asks for fewer. One that stays and is down holds nothing up.
    pub(super) fn complete_reassignment(&self, partition: &mut Partition) {
        if !partition.is_reassigning() {
            return;
        }
        let target = partition.target();
        let kept = in_order_of(&target, &partition.isr);
        let enough = insync_min_of(self.insync_min, target.len());
        let without = partition.isr.iter().filter(|id| !partition.adding.contains(id)).count();
        let enough = enough.max(without.min(target.len()));
        let enough = kept.len() >= enough || Mutant::ReassignmentDropsBelowMin.is_active();
        let arrived = partition.adding.iter().all(|id| kept.contains(id));
        if enough && (arrived || Mutant::ReassignmentCompletesEarly.is_active()) {
            partition.offline.retain(|id| target.contains(id));
            partition.replicas = target;
            partition.isr = kept;
            partition.adding.clear();
            partition.removing.clear();
        }
    }

    fn settle_elr(&self, partition: &mut Partition, before: &Partition, excluded: &[NodeId]) {
        let enough =
            partition.isr.len() >= self.insync_min(partition) && !Mutant::ElrNotCleared.is_active();
        if (enough && !self.retains(partition, before)) || Mutant::ElrNotKept.is_active() {
            // Enough replicas hold everything: those that fell behind are no longer needed.
            partition.elr.clear();
            return;
        }
        // Of the only replica there is, nobody could know better.
        let only = matches!(partition.replicas[..], [_]);
        let eligible = |id: &NodeId| {
            (before.isr.contains(id) || before.elr.contains(id))
                && (!enough || before.elr.contains(id) || self.statuses.get(*id).stopping)
                && !partition.isr.contains(id)
                && (only || !(excluded.contains(id) || partition.offline.contains(id)))
        };
        partition.elr = partition.replicas.iter().copied().filter(eligible).collect();
    }

    /// Whether an ISR that has its minimum keeps stopped replicas eligible. One with a majority need
    /// not, because any majority that starts again includes one of its members.
    fn retains(&self, partition: &Partition, before: &Partition) -> bool {
        self.statuses.retains_stopped
            && 2 * partition.isr.len() <= partition.replicas.len()
            // The ELR of an ISR that was too small ends as usual.
            && before.isr.len() >= self.insync_min(partition)
            && before.replicas.len() == partition.replicas.len()
            && !partition.is_reassigning()
    }

    fn settle_leader(&self, partition: &mut Partition, before: &Partition) {
        let best = self.statuses.best(partition.isr.iter().copied());
        let stays = partition.leader.filter(|leader| {
            let status = self.statuses.get(*leader);
            let better = best.is_some_and(|best| !self.statuses.get(best).draining);
            partition.isr.contains(leader) && !(status.draining && better)
        });
        partition.leader = stays.or(best);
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
        // Only an empty ISR lets the ELR lead: those in sync hold more.
        let eligible = self.statuses.best(partition.elr.iter().copied().filter(online));
        // Nobody is known to hold everything: next best is who led last. Not while the ELR has
        // members that may come back.
        let last = || {
            let last = before.leader.or(partition.leader_last_known);
            let last = last.filter(|id| partition.elr.is_empty() && online(id));
            last.filter(|id| partition.replicas.contains(id) && self.statuses.is_active(*id))
        };
        let anybody = || {
            let online = partition.replicas.iter().copied().filter(online);
            let unclean = self.unclean || Mutant::UncleanReplicaElected.is_active();
            self.statuses.best(online).filter(|_| unclean)
        };
        if let Some(leader) = eligible {
            partition.elr.retain(|id| *id != leader);
            partition.lead_alone(leader);
        } else if let Some(leader) = last().or_else(anybody) {
            partition.lead_uncleanly(leader);
        }
    }
}

impl Partition {
    pub(super) fn lead_alone(&mut self, leader: NodeId) {
        self.leader = Some(leader);
        self.isr = vec![leader];
    }

    /// This one leads, whatever it lacks: what the others have beyond it is given up.
    pub(super) fn lead_uncleanly(&mut self, leader: NodeId) {
        self.lead_alone(leader);
        self.elr.clear();
        self.recovery = LeaderRecoveryState::Recovering;
    }
}

pub(super) fn in_order_of(replicas: &[NodeId], members: &[NodeId]) -> Vec<NodeId> {
    replicas.iter().copied().filter(|id| members.contains(id)).collect()
}

/// The in-sync replicas that an acknowledgement needs: `min.insync.replicas`, but never more than
/// there are replicas (KIP-966). Where it is not set, 2 of 3 and more replicas, else 1. A
/// reassignment counts with the smaller of what was and what will be: replicas that are only being
/// added can't be asked to be in sync yet.
pub(super) fn insync_min(configured: Option<i32>, partition: &Partition) -> usize {
    let all = partition.replicas.len();
    let replicas = all.saturating_sub(partition.adding.len().max(partition.removing.len()));
    insync_min_of(configured, replicas)
}

/// The same for a partition with this many replicas.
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
