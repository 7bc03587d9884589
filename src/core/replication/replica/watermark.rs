//! Moves the high watermark, the offset below which the partition is committed.
//!
//! A leader takes the minimum over the replicas that commits wait for. A follower takes its
//! leader's value, capped by its own log end. Nothing here lowers the high watermark.

use super::{Effect, Role, State};
use purlin_base::types::bounds::Commit;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use std::ops::Range;

/// Guards a range of records from old epochs. A leader's high watermark may not advance into this
/// range until the cluster metadata has recorded the commit. It may still pass the whole range once
/// a newer record is replicated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Barrier {
    /// The offsets of the old records for which the metadata has recorded no commit yet.
    unrecorded: Range<Offset>,
    /// The offset within `unrecorded` that the replicas have reached. It becomes the high watermark
    /// once the metadata has recorded it.
    withheld: Option<Offset>,
}

impl Barrier {
    pub(super) fn over(unrecorded: Range<Offset>) -> Self {
        Self { unrecorded, withheld: None }
    }

    pub(super) fn withheld(&self) -> Option<Offset> {
        self.withheld
    }

    /// Returns how far the high watermark may go, given that the replicas have reached `committed`.
    fn limit(&mut self, committed: Offset) -> Offset {
        let is_inside = self.unrecorded.start < committed && committed <= self.unrecorded.end;
        self.withheld = is_inside.then_some(committed);
        if is_inside { self.unrecorded.start } else { committed }
    }
}

/// Returns the offsets for the `Barrier` of the leader of `epoch`. They are at least two epochs
/// old, and the metadata has recorded no commit for them. Replication alone does not make them
/// safe: a replica whose disk was rolled back could have records of an epoch in between, and its
/// log would then count as newer. Raft has a similar rule against committing entries of earlier
/// terms by counting replicas.
///
/// `recorded` is the commit that the metadata already has. `end_of` returns the offset at which an
/// epoch ends in the log. `epoch_before` returns the epoch of the record before an offset.
pub fn unrecorded(
    epoch: LeaderEpoch,
    recorded: Option<Commit>,
    end_of: impl Fn(LeaderEpoch) -> Offset,
    epoch_before: impl Fn(Offset) -> Option<LeaderEpoch>,
) -> Range<Offset> {
    let end = end_of(LeaderEpoch(epoch.0 - 2));
    if epoch_before(end).is_none() || Mutant::OldEpochCommitted.is_active() {
        return Range::default();
    }
    let recorded = recorded.filter(|commit| epoch_before(commit.end) == Some(commit.last_epoch));
    recorded.map_or(Offset::ZERO, |commit| commit.end)..end
}

/// Moves the leader's high watermark to the lowest offset that the awaited replicas have reached.
/// These are the maximal ISR (the ISR with its proposed additions), followers that are about to
/// join it, and the eligible leader replicas (ELR) that the leader still waits for.
///
/// A shrink that is only proposed still counts the member that is to leave: a leader that is cut
/// off from the controller must not commit on the smaller set.
pub(super) fn advance(state: &mut State, effects: &mut Vec<Effect>) {
    let Role::Leader(leader) = &state.role else { return };
    let enough = leader.isr.decided.len() >= state.effective_min_isr(leader);
    if !enough && !Mutant::MinIsrNotChecked.is_active() {
        return;
    }
    let commit_rule = state.commit_rule();
    let log = state.log;
    let leader_offset =
        commit_rule.counted(Some(log.end), Some(log.flushed)).unwrap_or(log.flushed);
    let lowest = if Mutant::AckBeforeFlush.is_active() { log.end } else { leader_offset };
    // The search ends early once `lowest` is not above the high watermark, because further replicas
    // can only lower it. It goes on if the barrier has records, so that the barrier's withheld
    // offset is updated.
    let is_stuck =
        |lowest: Offset| lowest <= state.high_watermark && state.barrier.unrecorded.is_empty();
    if is_stuck(lowest) {
        return;
    }
    // A `Mutant` is a deliberate bug that tests switch on, to prove that they would find it.
    let counts_appended = Mutant::FollowerCountedBeforeFlush.is_active();
    let joining = leader
        .followers()
        .filter(|(_, progress)| progress.catch_up.is_awaited() && progress.broker_epoch.is_some());
    let lower = |lowest: Offset, node: NodeId| {
        if node == state.node {
            return Some(lowest);
        }
        let counted = leader.followers.get(&node).and_then(|progress| {
            if counts_appended {
                progress.end
            } else {
                commit_rule.counted(progress.end, progress.flushed)
            }
        });
        if counted.is_none() && Mutant::UnreportedMemberCounted.is_active() {
            return Some(lowest);
        }
        // A member that has not reported in this epoch holds everything back.
        Some(lowest.min(counted?)).filter(|lowest| !is_stuck(*lowest))
    };
    let joining = joining.map(|(node, _)| node);
    let lowest =
        leader.isr.maximal().chain(joining).chain(state.retained()).try_fold(lowest, lower);
    let Some(lowest) = lowest else { return };
    // The barrier is skipped if the partition commits records before they are flushed, because
    // those may be lost even if the metadata records the commit.
    let lowest = if commit_rule.is_cached { lowest } else { state.barrier.limit(lowest) };
    raise_high_watermark(state, lowest, effects);
}

/// Moves a follower's high watermark to its leader's, but not beyond its own log end.
pub(super) fn follow(state: &mut State, effects: &mut Vec<Effect>) {
    let Role::Follower(follower) = &state.role else { return };
    if let Some(leader_watermark) = follower.leader_watermark {
        raise_high_watermark(state, leader_watermark.min(state.log.end), effects);
    }
}

/// Raises the log start offset. Records below it are gone, so they count as committed. The flushed
/// offset is raised only if the start passes the log end. If it were always raised, the leader
/// would get no report of a flush that is still running.
pub(super) fn raise_start(state: &mut State, start: Offset, effects: &mut Vec<Effect>) {
    state.log.start = state.log.start.max(start);
    if state.log.end < state.log.start {
        (state.log.end, state.log.flushed) = (state.log.start, state.log.start);
    }
    raise_high_watermark(state, state.log.start, effects);
}

fn raise_high_watermark(state: &mut State, high_watermark: Offset, effects: &mut Vec<Effect>) {
    if high_watermark > state.high_watermark {
        state.high_watermark = high_watermark;
        effects.push(Effect::AdvanceHighWatermark(high_watermark));
    }
}
