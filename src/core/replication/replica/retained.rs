//! Retained replicas: those that stay among the eligible leader replicas (the ELR, KIP-966) after a
//! controlled shutdown, although the ISR has its minimum size.
//!
//! As long as nothing is written, a retained replica has every record, so it can lead after a stop
//! of the whole cluster. Before a leader commits a record that such a replica lacks, it asks the
//! controller to *release* the retained replicas, which removes them from the ELR.
//!
//! Invariant: the high watermark passes no record that a member of the ELR lacks.

use super::{Effect, Leader, Progress, Role, State, isr};
use purlin_base::types::NodeId;
use purlin_base::types::mutant::Mutant;

/// How long commits wait for a retained replica that lacks records, if its node is not fenced.
pub(super) const RETAINED_WAIT_MS: i64 = 5_000;

impl State {
    /// The replicas outside the ISR that this leader's commits wait for.
    pub fn retained(&self) -> impl Iterator<Item = NodeId> {
        let retains = self.has_enough_replicas() && !Mutant::RetainedNotAwaited.is_active();
        let leader = self.leader().filter(|_| retains);
        leader.into_iter().flat_map(|leader| leader.isr.elr.iter().copied())
    }
}

/// Proposes an empty ELR if retained replicas hold up a commit. `tick_ms` is the time, if a timer
/// tick causes the call.
pub(super) fn release_if_blocking(
    state: &mut State,
    tick_ms: Option<i64>,
    effects: &mut Vec<Effect>,
) {
    let is_waiting = |leader: &&Leader| {
        !leader.isr.elr.is_empty()
            && leader.isr.proposed.is_none()
            && state.high_watermark < state.log.end
    };
    let Some(leader) = state.leader().filter(is_waiting) else { return };
    let end = state.log.end;
    let commit_rule = state.commit_rule();
    let lacks =
        |progress: &&Progress| commit_rule.counted(progress.end, progress.flushed) < Some(end);
    let behind = || state.retained().filter_map(|node| leader.progress(node)).filter(lacks);
    if behind().next().is_none() || Mutant::RetainedNeverReleased.is_active() {
        return;
    }
    // The release is delayed if the ISR is a minority of the replicas. So many nodes are then
    // shutting down that the metadata quorum may be lost next, which stops writes anyway. A release
    // would gain nothing, and if the released replicas returned without this leader, none of them
    // would be eligible to lead.
    let is_minority = 2 * leader.isr().len() < leader.replica_count()
        && !Mutant::RetainedReleasedEarly.is_active();
    let since_ms = leader.isr.retained_since_ms.or(tick_ms);
    let is_due = (!is_minority && end > leader.epoch_start)
        || behind().any(|progress| progress.broker_epoch.is_none())
        || tick_ms.zip(since_ms).is_some_and(|(now, since)| now - since >= RETAINED_WAIT_MS);
    let Role::Leader(leader) = &mut state.role else { return };
    leader.isr.retained_since_ms = since_ms;
    if is_due {
        isr::propose_release(leader, effects);
    }
}

#[cfg(test)]
mod tests {
    use super::super::seal::{Drain, HandoverState, WriteAdmission};
    use super::super::{Input, LogView, Settings, step};
    use super::*;
    use purlin_base::types::{BrokerEpoch, LeaderEpoch, Offset, PartitionEpoch};

    const ME: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    /// Node 1 leads alone, with a minimum of one. Any third replica is fenced.
    fn lead(replicas: i32, version: i32, elr: &[NodeId], two_runs: bool) -> Input {
        let runs = |id| id == 1 || (id == 2 && two_runs);
        Input::Lead {
            epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(version),
            replicas: (1..=replicas)
                .map(|id| (NodeId(id), runs(id).then_some(BrokerEpoch(1))))
                .collect(),
            isr: [ME].into(),
            elr: elr.iter().copied().collect(),
            now_ms: 0,
        }
    }

    fn releases(state: &mut State, input: Input) -> bool {
        let is_release =
            |effect: &Effect| matches!(effect, Effect::ProposeIsr(change) if change.lost == [TWO]);
        step(state, input).iter().any(is_release)
    }

    fn retaining(replicas: i32, two_runs: bool) -> State {
        let log = LogView { start: Offset(0), end: Offset(0), flushed: Offset(0) };
        let mut state = State::new(ME, Settings::default(), log, Offset(0));
        assert!(!releases(&mut state, lead(replicas, 0, &[TWO], two_runs)));
        state
    }

    #[test]
    fn the_first_write_releases_a_stopped_replica_and_commits_only_then() {
        for (replicas, two_runs) in [(2, true), (2, false), (3, false)] {
            let mut state = retaining(replicas, two_runs);
            for now_ms in [0, 100 * RETAINED_WAIT_MS] {
                assert!(!releases(&mut state, Input::Tick { now_ms }), "nothing is written");
            }
            assert!(releases(&mut state, Input::Appended { end: Offset(1) }));
            step(&mut state, Input::Flushed { upto: Offset(1) });
            assert_eq!(state.high_watermark(), Offset(0));
            step(&mut state, lead(replicas, 1, &[], two_runs));
            assert_eq!(state.high_watermark(), Offset(1));
        }
    }

    #[test]
    fn a_leader_in_the_minority_waits_a_while_for_the_stop_to_end() {
        let mut state = retaining(3, true);
        assert!(!releases(&mut state, Input::Appended { end: Offset(1) }));
        assert!(releases(&mut state.clone(), lead(3, 0, &[TWO], false)));
        for now_ms in [1, RETAINED_WAIT_MS] {
            assert!(!releases(&mut state, Input::Tick { now_ms }));
        }
        assert!(releases(&mut state, Input::Tick { now_ms: 1 + RETAINED_WAIT_MS }));
    }

    #[test]
    fn a_retained_replica_collects_the_last_records_without_a_pause_of_writes() {
        let state = retaining(2, true);
        let mut handover = HandoverState::default();
        assert_eq!(
            handover.collect(&state, LeaderEpoch(0), (TWO, BrokerEpoch(1)), 0),
            Drain::Pending
        );
        assert_eq!(handover.write_admission(&state, || 0), WriteAdmission::CommitFirst);
    }

    #[test]
    fn a_stopping_leader_waits_for_a_replica_that_still_collects() {
        for (two_runs, awaited) in [(true, vec![(TWO, 2)]), (false, Vec::new())] {
            let mut state = retaining(3, two_runs);
            step(&mut state, Input::Appended { end: Offset(1) });
            let mut handover = HandoverState::default();
            handover.set_in_minority(true);
            assert_eq!(handover.stop(&state, 0), Some(awaited));
        }
    }
}
