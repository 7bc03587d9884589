//! Decides when the leader proposes to expand or shrink the ISR (Kafka's AlterPartition).
//!
//! Only the controller changes the ISR. At most one proposal is pending, and until its outcome is
//! known commits wait for the members of both the old and the proposed ISR, because a leader may be
//! elected from either.
//!
//! The ELR holds the eligible leader replicas (KIP-966), which are outside the ISR but have every
//! committed record. If the ISR has its minimum size without them, they are called *retained*.
//! Commits wait for retained replicas until the controller *releases* them from the ELR, at the
//! leader's request.

use super::catch_up::CatchUp;
use super::{CommitRule, Effect, Leader, Role, State, retained, watermark};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch};
use std::collections::BTreeSet;

/// The ISR that the controller has decided, and at most one open proposal.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Isr {
    pub(super) decided: BTreeSet<NodeId>,
    /// The eligible leader replicas, which may be elected although they are not in sync.
    pub(super) elr: BTreeSet<NodeId>,
    /// The ISR of the pending proposal, if there is one.
    pub(super) proposed: Option<BTreeSet<NodeId>>,
    pub(super) partition_epoch: PartitionEpoch,
    /// Whether a proposal was refused since the last tick or change of a follower's broker epoch.
    /// No proposal is made meanwhile, because the same one would be refused again.
    pub(super) refused: bool,
    /// The first tick at which a commit waited for a retained replica.
    pub(super) retained_since_ms: Option<i64>,
}

/// An ISR change request (AlterPartition).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct IsrProposal {
    /// The epoch of the leader that proposes the change.
    pub leader_epoch: LeaderEpoch,
    /// The version that the proposal is based on; the controller refuses an old one.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR, with each follower's broker epoch, so that one that has restarted and may
    /// have lost its log is refused (KIP-903). The leader's own entry has `None`.
    pub isr: Vec<(NodeId, Option<BrokerEpoch>)>,
    /// Members of the old ISR and of the ELR that may no longer be elected. They have lost
    /// committed records, or will lack the next ones.
    pub lost: Vec<NodeId>,
}

impl Isr {
    pub(super) fn decided(
        decided: BTreeSet<NodeId>,
        elr: BTreeSet<NodeId>,
        partition_epoch: PartitionEpoch,
    ) -> Self {
        Self {
            decided,
            elr,
            proposed: None,
            partition_epoch,
            refused: false,
            retained_since_ms: None,
        }
    }

    /// Applies the controller's decision. A newer partition epoch ends a pending proposal, because
    /// that was either applied or is now based on a stale version.
    pub(super) fn decide(
        &mut self,
        decided: BTreeSet<NodeId>,
        elr: BTreeSet<NodeId>,
        partition_epoch: PartitionEpoch,
    ) {
        if partition_epoch > self.partition_epoch || Mutant::ProposalForgottenUnanswered.is_active()
        {
            self.proposed = None;
            self.refused = false;
        }
        self.retained_since_ms.take_if(|_| self.elr != elr);
        self.decided = decided;
        self.elr = elr;
        self.partition_epoch = partition_epoch;
    }

    /// The decided members, and the proposed ones. A node may come twice.
    pub(super) fn maximal(&self) -> impl Iterator<Item = NodeId> {
        self.counted_sets().into_iter().flatten().flatten().copied()
    }

    /// Whether `node` is in [`Self::maximal`].
    pub(super) fn counts(&self, node: NodeId) -> bool {
        self.counted_sets().iter().any(|set| set.is_some_and(|set| set.contains(&node)))
    }

    /// The sets whose members a commit waits for: the decided ISR and the proposed one. A `Mutant`
    /// is a deliberate bug that only tests switch on.
    fn counted_sets(&self) -> [Option<&BTreeSet<NodeId>>; 2] {
        let proposed = self.proposed.as_ref();
        let proposed = proposed.filter(|_| !Mutant::HighWatermarkOverDecidedIsr.is_active());
        let is_replaced = proposed.is_some() && Mutant::HighWatermarkOverProposedIsr.is_active();
        [(!is_replaced).then_some(&self.decided), proposed]
    }
}

/// Proposes to add a follower that has reached both the high watermark and the start of the
/// leader's epoch. The latter matters because a new leader's high watermark may lag behind what its
/// predecessor committed.
pub(super) fn consider_joining(state: &mut State, follower: NodeId, effects: &mut Vec<Effect>) {
    let high_watermark = state.high_watermark;
    let commit_rule = state.commit_rule();
    let Role::Leader(leader) = &mut state.role else { return };
    if leader.isr.decided.contains(&follower) || !leader.may_propose() {
        return;
    }
    if leader.has_reached(follower, high_watermark, commit_rule) {
        let mut new_isr = leader.isr.decided.clone();
        new_isr.insert(follower);
        propose(leader, new_isr, high_watermark, effects);
    }
}

/// Reconsiders every follower after a metadata change. A follower may have caught up or lost
/// records while a proposal was pending, and may send no further fetch that would prompt a new
/// proposal.
pub(super) fn reconsider_all_followers(state: &mut State, effects: &mut Vec<Effect>) {
    let log_end = state.log.end;
    let high_watermark = state.high_watermark;
    let commit_rule = state.commit_rule();
    let Role::Leader(leader) = &mut state.role else { return };
    if !leader.may_propose() {
        return;
    }
    let staying = leader.isr.decided.iter().copied();
    let joining = leader.caught_up_idle_followers(log_end, high_watermark, commit_rule);
    let new_isr = staying
        .chain(joining)
        .filter(|node| !leader.has_lost(*node, high_watermark))
        .collect_tree();
    propose_if_changed(leader, new_isr, high_watermark, effects);
}

/// Proposes an ISR and an ELR without a member that fetches from below the high watermark, as after
/// corruption of its log. It has lost committed records, so it must not be elected. This holds for
/// the ELR too, because the high watermark passes no record that its members lack.
pub(super) fn propose_removal_if_lost(
    state: &mut State,
    follower: NodeId,
    effects: &mut Vec<Effect>,
) {
    let high_watermark = state.high_watermark;
    let Role::Leader(leader) = &mut state.role else { return };
    if leader.may_propose() && leader.has_lost(follower, high_watermark) {
        let mut new_isr = leader.isr.decided.clone();
        new_isr.remove(&follower);
        propose(leader, new_isr, high_watermark, effects);
    }
}

/// Handles a tick, the leader's periodic check: proposes an ISR without the followers that have not
/// caught up for too long, and with those that have.
pub(super) fn tick(state: &mut State, now_ms: i64, effects: &mut Vec<Effect>) {
    tick_catch_ups(state, effects);
    let lag_ms_max = state.settings.lag_ms_max;
    // A stopping leader keeps lagging followers in the ISR, because one of them must succeed it.
    let keeps_followers = state.keeps_followers;
    let log_end = state.log.end;
    let high_watermark = state.high_watermark;
    let commit_rule = state.commit_rule();
    let Role::Leader(leader) = &mut state.role else { return };
    for progress in leader.followers.values_mut() {
        progress.check_flush(now_ms, lag_ms_max, commit_rule);
        // A follower that has everything does not fetch anew while nothing is written. It was
        // caught up until now, so the first record after a long silence does not make it late.
        if progress.end == Some(log_end) {
            progress.caught_up_ms = progress.caught_up_ms.max(now_ms);
        }
    }
    leader.isr.refused = false;
    if !leader.may_propose() {
        return;
    }
    let is_lagging = |node: &NodeId| {
        leader.followers.get(node).is_some_and(|progress| {
            let behind = !keeps_followers
                && progress.end != Some(log_end)
                && now_ms.saturating_sub(progress.caught_up_ms) > lag_ms_max;
            (behind && !Mutant::LaggardKept.is_active()) || progress.flush_overdue
        })
    };
    let staying = leader.isr.decided.iter().copied().filter(|node| !is_lagging(node));
    let joining = leader.caught_up_idle_followers(log_end, high_watermark, commit_rule);
    let new_isr = staying
        .chain(joining)
        .filter(|node| !leader.has_lost(*node, high_watermark))
        .collect_tree();
    propose_if_changed(leader, new_isr, high_watermark, effects);
}

/// Decides, for each follower outside the ISR, whether commits wait for it until the next tick so
/// that it can catch up and join.
fn tick_catch_ups(state: &mut State, effects: &mut Vec<Effect>) {
    let commit_rule = state.commit_rule();
    let Role::Leader(leader) = &mut state.role else { return };
    let mut has_waited = false;
    for (node, progress) in &mut leader.followers {
        has_waited |= progress.catch_up.is_awaited();
        let reached = commit_rule.reached(progress.end, progress.flushed);
        if leader.isr.decided.contains(node) || progress.broker_epoch.is_none() {
            progress.catch_up = CatchUp::default();
        } else {
            progress.catch_up.tick(reached, state.high_watermark);
        }
    }
    if has_waited {
        watermark::advance(state, effects);
    }
}

/// Handles the controller's refusal of the open proposal: the decided ISR alone counts again.
pub(super) fn refused(
    state: &mut State,
    partition_epoch: PartitionEpoch,
    effects: &mut Vec<Effect>,
) {
    let Role::Leader(leader) = &mut state.role else { return };
    if leader.isr.partition_epoch == partition_epoch && leader.isr.proposed.is_some() {
        let was_release = leader.isr.proposed.take().as_ref() == Some(&leader.isr.decided);
        leader.isr.refused = true;
        watermark::advance(state, effects);
        if !was_release {
            // If retained replicas hold up a commit, their release is proposed now. A retained
            // follower that is still stopping keeps fetching, so the leader keeps proposing to add
            // it to the ISR, and the controller refuses. Only one proposal can be pending, so these
            // could otherwise delay the release, and with it the commit.
            retained::release_if_blocking(state, None, effects);
        }
    }
}

impl Leader {
    /// Whether no proposal is pending, and none has just been refused.
    pub(super) fn may_propose(&self) -> bool {
        self.isr.proposed.is_none() && !self.isr.refused
    }

    /// Whether the follower is in the ISR or the ELR, but lacks committed records.
    fn has_lost(&self, follower: NodeId, high_watermark: Offset) -> bool {
        let end = self.followers.get(&follower).and_then(|progress| progress.end);
        end.is_some_and(|end| end < high_watermark)
            && (self.isr.decided.contains(&follower) || self.isr.elr.contains(&follower))
            && !Mutant::LostMemberKept.is_active()
    }

    /// The followers that could join but will not fetch again, because they have the whole log.
    /// Reaching the high watermark is not enough here: a follower at the high watermark may have
    /// stopped fetching, and may just have been removed from the ISR for that reason.
    fn caught_up_idle_followers(
        &self,
        log_end: Offset,
        high_watermark: Offset,
        commit_rule: CommitRule,
    ) -> Vec<NodeId> {
        let outside = self.followers.iter().filter(|(node, _)| !self.isr.decided.contains(node));
        outside
            .filter(|(_, progress)| {
                progress.end == Some(log_end) || Mutant::JoinWithoutFetch.is_active()
            })
            .map(|(node, _)| *node)
            .filter(|node| self.has_reached(*node, high_watermark, commit_rule))
            .collect()
    }

    /// Whether a follower outside of the ISR has all that a member must have.
    fn has_reached(
        &self,
        follower: NodeId,
        high_watermark: Offset,
        commit_rule: CommitRule,
    ) -> bool {
        let Some(progress) = self.followers.get(&follower) else { return false };
        let reached = commit_rule.reached(progress.end, progress.flushed);
        let reached = reached.or(Mutant::JoinWithoutFetch.is_active().then_some(high_watermark));
        let far_enough = reached.is_some_and(|end| {
            (end >= high_watermark || Mutant::JoinBelowHighWatermark.is_active())
                && (end >= self.epoch_start || Mutant::JoinBelowEpochStart.is_active())
        });
        far_enough && progress.broker_epoch.is_some() && !progress.flush_overdue
    }
}

/// Proposes `new_isr` if it differs from the ISR, or if an ELR member has lost records.
fn propose_if_changed(
    leader: &mut super::Leader,
    new_isr: BTreeSet<NodeId>,
    high_watermark: Offset,
    effects: &mut Vec<Effect>,
) {
    let lost = leader.isr.elr.iter().any(|node| leader.has_lost(*node, high_watermark));
    if lost || new_isr != leader.isr.decided {
        propose(leader, new_isr, high_watermark, effects);
    }
}

/// Proposes `new_isr`, and lists the followers outside it that have lost committed records.
fn propose(
    leader: &mut super::Leader,
    new_isr: BTreeSet<NodeId>,
    high_watermark: Offset,
    effects: &mut Vec<Effect>,
) {
    let others = leader.followers.keys().copied().filter(|node| !new_isr.contains(node));
    let lost = others.filter(|node| leader.has_lost(*node, high_watermark)).collect();
    send(leader, new_isr, lost, effects);
}

/// Proposes to release the retained replicas: the ISR stays the same, and the ELR is emptied.
pub(super) fn propose_release(leader: &mut Leader, effects: &mut Vec<Effect>) {
    let new_isr = leader.isr.decided.clone();
    let released = leader.isr.elr.iter().copied().collect();
    send(leader, new_isr, released, effects);
}

/// Emits the proposal, and records it as pending.
fn send(
    leader: &mut Leader,
    new_isr: BTreeSet<NodeId>,
    lost: Vec<NodeId>,
    effects: &mut Vec<Effect>,
) {
    let registration =
        |node: &NodeId| leader.followers.get(node).and_then(|progress| progress.broker_epoch);
    let isr = new_isr.iter().map(|node| (*node, registration(node))).collect();
    effects.push(Effect::ProposeIsr(IsrProposal {
        leader_epoch: leader.epoch,
        partition_epoch: leader.isr.partition_epoch,
        isr,
        lost,
    }));
    for (_, progress) in leader.followers.iter_mut().filter(|(node, _)| new_isr.contains(node)) {
        progress.catch_up.end_wait();
    }
    leader.isr.proposed = Some(new_isr);
}
