//! The fast path: a partition that is in sync takes one step of its state machine at an append, and
//! one at its commit.
//!
//! A leader's commit needs its own flush and an acknowledgement from each follower. A [`Tally`]
//! holds all but the last of these events, and [`settle`] applies them in one step. A follower
//! applies records, the high watermark and its last flush in one step, [`extend`].
//!
//! Invariants:
//! - A tally only delays events. It holds none that could move the high watermark or change the
//!   ISR.
//! - A tally takes only a fetch that [`State::validate_fetch`] would serve. Any other goes through
//!   [`super::step`].
//!
//! A *step* is one transition of that state machine. The *slow path* gives each event a step of its
//! own. A follower acknowledges by fetching, and a `FetchClaim` is what its fetch says about its
//! log.

use super::leader::{self, Report};
use super::markers::CommitRule;
use super::{Effect, FetchClaim, Role, State, watermark};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use smallvec::SmallVec;

/// Something that a leader's commit waits for.
#[derive(Debug, Clone, Copy)]
pub enum CommitInput {
    /// The leader's own log is on disk below this offset.
    Flushed(Offset),
    /// As [`super::Input::Fetched`], but not validated yet.
    Fetched { claim: FetchClaim, flushed: Offset, now_ms: i64 },
}

/// What a tally has done with an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TallyOutcome {
    /// The tally keeps the input until the next step.
    Held,
    /// The input was not taken, as it may complete a commit. The caller must pass it to
    /// [`Tally::add`], and then call [`settle`].
    Due,
    /// The input was not taken, because it needs the slow path.
    NeedsSlowPath,
}

/// How far each member of the ISR has come, including inputs that the state has yet to take.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tally {
    epoch: LeaderEpoch,
    high_watermark: Offset,
    /// Decides whether a replica's appended or flushed offset counts towards a commit.
    commit_rule: CommitRule,
    leader_position: LogOffsets,
    members: SmallVec<Member, 2>,
}

/// A replica's log end, and the offset below which its log is on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct LogOffsets {
    end: Offset,
    flushed: Offset,
}

/// A follower in the ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Member {
    node: NodeId,
    broker_epoch: BrokerEpoch,
    position: LogOffsets,
    /// When this follower fetched, if that fetch has yet to be applied to the state.
    fetched_ms: Option<i64>,
}

impl Tally {
    /// Starts a tally, if this replica leads and every follower in its ISR has shown in this epoch
    /// that it has what is committed. The log must have no later epoch than the leadership.
    #[must_use]
    pub fn of(state: &State) -> Option<Self> {
        let leader = state.leader()?;
        let mut members = SmallVec::new();
        for (node, progress) in leader.followers().filter(|(node, _)| leader.isr().contains(node)) {
            let end = progress.end.filter(|end| *end >= state.high_watermark)?;
            members.push(Member {
                node,
                broker_epoch: progress.broker_epoch.filter(|_| progress.accepts_reports())?,
                position: LogOffsets { end, flushed: progress.flushed? },
                fetched_ms: None,
            });
        }
        Some(Self {
            epoch: leader.epoch,
            high_watermark: state.high_watermark,
            commit_rule: state.commit_rule(),
            leader_position: LogOffsets { end: state.log.end, flushed: state.log.flushed },
            members,
        })
    }

    /// Holds `input` if it can wait for the next step.
    pub fn hold(&mut self, input: CommitInput) -> TallyOutcome {
        let Some((member_index, position)) = self.position_after(input) else {
            return TallyOutcome::NeedsSlowPath;
        };
        let is_ahead = |at: Option<usize>, previous: LogOffsets| {
            let LogOffsets { end, flushed } = if at == member_index { position } else { previous };
            self.commit_rule.counted(Some(end), Some(flushed)) > Some(self.high_watermark)
        };
        let mut members = self.members.iter().enumerate();
        let commits = is_ahead(None, self.leader_position)
            && members.all(|(at, member)| is_ahead(Some(at), member.position));
        if commits && !Mutant::TallyHoldsCommit.is_active() {
            return TallyOutcome::Due;
        }
        self.store_position(input, member_index, position);
        TallyOutcome::Held
    }

    /// Takes `input` whether it can wait or not. Returns false if it needs the slow path.
    pub fn add(&mut self, input: CommitInput) -> bool {
        self.position_after(input)
            .map(|(member_index, position)| self.store_position(input, member_index, position))
            .is_some()
    }

    /// The offset up to which the replica that `input` is about would count towards a commit, if
    /// `input` raises that offset.
    #[must_use]
    pub fn advance_of(&self, input: CommitInput) -> Option<Offset> {
        let (member_index, position) = self.position_after(input)?;
        let previous = member_index.map_or(self.leader_position, |at| self.members[at].position);
        let counted = |LogOffsets { end, flushed }: LogOffsets| {
            self.commit_rule.counted(Some(end), Some(flushed))
        };
        counted(position).filter(|reached| Some(*reached) > counted(previous))
    }

    /// Whether the tally holds a follower's fetch.
    #[must_use]
    pub fn has_fetches(&self) -> bool {
        self.members.iter().any(|member| member.fetched_ms.is_some())
    }

    /// The leader's own flushed offset.
    #[must_use]
    pub fn flushed(&self) -> Offset {
        self.leader_position.flushed
    }

    /// The index of the member that `input` is about (`None` for the leader), and its new position.
    /// Returns `None` if the input needs the slow path.
    fn position_after(&self, input: CommitInput) -> Option<(Option<usize>, LogOffsets)> {
        let (claim, flushed) = match input {
            CommitInput::Flushed(upto) => {
                let flushed = self.leader_position.flushed.max(upto).min(self.leader_position.end);
                return Some((None, LogOffsets { flushed, ..self.leader_position }));
            }
            CommitInput::Fetched { claim, flushed, .. } => (claim, flushed),
        };
        let member_index = self.members.iter().position(|member| member.node == claim.follower)?;
        let previous = self.members[member_index];
        // Only this leader writes in its epoch, so a log that ends in it is a prefix of this one.
        let is_prefix = claim.leader_epoch == self.epoch && claim.last_epoch == self.epoch;
        let is_regular = (is_prefix || Mutant::TallyTakesOldEpoch.is_active())
            && claim.broker_epoch == previous.broker_epoch
            && (previous.position.end..=self.leader_position.end).contains(&claim.end);
        let flushed = if Mutant::TallyCountsAppended.is_active() { claim.end } else { flushed };
        let flushed = previous.position.flushed.max(flushed.min(claim.end));
        is_regular.then_some((Some(member_index), LogOffsets { end: claim.end, flushed }))
    }

    /// Stores the position that `position_after` returned for `input`.
    fn store_position(
        &mut self,
        input: CommitInput,
        member_index: Option<usize>,
        position: LogOffsets,
    ) {
        match (input, member_index.and_then(|member_index| self.members.get_mut(member_index))) {
            (CommitInput::Fetched { now_ms, .. }, Some(member)) => {
                (member.position, member.fetched_ms) = (position, Some(now_ms));
            }
            _ => self.leader_position = position,
        }
    }
}

/// Applies the fetches that `tally` holds, and a finished flush, in one step. On a follower it
/// emits no `Effect::ReportFlushed`, because the follower's report to its leader was already made
/// when the flush ended.
pub fn settle(
    state: &mut State,
    tally: Option<&mut Tally>,
    flushed: Option<Offset>,
    effects: &mut Vec<Effect>,
) {
    if let Some(upto) = flushed {
        state.note_flushed(upto);
    }
    if let Some(tally) = tally {
        for member in &mut tally.members {
            let Some(now_ms) = member.fetched_ms.take() else { continue };
            let broker_epoch = member.broker_epoch;
            let LogOffsets { end, flushed } = member.position;
            let report = Report { broker_epoch, end, flushed, now_ms, fetch: true };
            leader::count(state, member.node, tally.epoch, report, effects);
        }
    }
    watermark::advance(state, effects);
}

/// Whether a follower can apply a fetch response with [`extend`]. The leader must have confirmed in
/// this epoch that the follower's log is a prefix of its own. That log must end at `fetch_offset`,
/// and must not start below the leader's `log_start`.
#[must_use]
pub fn can_extend(
    state: &State,
    epoch: LeaderEpoch,
    fetch_offset: Offset,
    log_start: Offset,
) -> bool {
    state.follower().is_some_and(|follower| follower.matched && follower.epoch == epoch)
        && fetch_offset == state.log.end
        && log_start <= state.log.start
}

/// The offsets of a follower's log after a response that [`can_extend`] it.
#[derive(Debug, Clone, Copy)]
pub struct Extension {
    /// The log end after the response's records were appended.
    pub end: Offset,
    /// The end of an earlier flush, which is reported already.
    pub flushed: Option<Offset>,
    /// The leader's high watermark.
    pub high_watermark: Offset,
}

/// Applies a follower's new log end, flushed offset and high watermark in one step.
pub fn extend(state: &mut State, extension: Extension, effects: &mut Vec<Effect>) {
    let Role::Follower(follower) = &mut state.role else { return };
    follower.leader_watermark = follower.leader_watermark.max(Some(extension.high_watermark));
    if let Some(upto) = extension.flushed {
        state.note_flushed(upto);
    }
    if extension.end > state.log.end {
        state.log.end = extension.end;
        if state.needs_flush() {
            effects.push(Effect::RequestFlush);
        }
    }
    watermark::follow(state, effects);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::{FetchReply, FetchValidation, Input, LogView, Settings, step};
    use purlin_base::types::PartitionEpoch;

    #[test]
    fn a_tally_takes_only_a_fetch_that_would_be_served() {
        let epoch = LeaderEpoch(3);
        let follower = NodeId(2);
        let broker_epoch = BrokerEpoch(5);
        let log = LogView { start: Offset::ZERO, end: Offset(2), flushed: Offset(2) };
        let mut state = State::new(NodeId(1), Settings::default(), log, Offset::ZERO);
        let replicas = [1, 2, 3].map(|id| (NodeId(id), Some(broker_epoch))).into();
        let isr = [NodeId(1), follower].into();
        let elr = [].into();
        let now_ms = 0;
        let partition_epoch = PartitionEpoch(0);
        step(&mut state, Input::Lead { epoch, partition_epoch, replicas, isr, elr, now_ms });
        assert_eq!(Tally::of(&state), None, "a member has yet to fetch");
        let leader_epoch = epoch;
        let end = Offset(2);
        let flushed = Offset(2);
        step(
            &mut state,
            Input::Fetched { follower, leader_epoch, broker_epoch, end, flushed, now_ms },
        );
        step(&mut state, Input::Appended { end: Offset(4) });

        // Epoch 1 ends at offset 2.
        let epoch_end =
            |last| if last < epoch { (LeaderEpoch(1), end) } else { (epoch, Offset(4)) };
        let mut taken = Vec::new();
        for n in 0..2 * 2 * 3 * 4 * 6 {
            let claim = FetchClaim {
                follower: NodeId(2 + n % 2),
                broker_epoch: BrokerEpoch(i64::from(4 + n / 2 % 2)),
                leader_epoch: LeaderEpoch(2 + n / 4 % 3),
                last_epoch: LeaderEpoch(1 + n / 12 % 4),
                end: Offset(i64::from(n / 48)),
            };
            let mut tally = Tally::of(&state).expect("in sync");
            if tally.add(CommitInput::Fetched { claim, flushed: claim.end, now_ms }) {
                let validation = state.validate_fetch(&claim, epoch_end(claim.last_epoch));
                assert_eq!(validation, FetchValidation::Serve, "{claim:?}");
                taken.push((claim.follower, claim.end.0));
            }
        }
        assert_eq!(taken, [2, 3, 4].map(|end| (follower, end)));
    }

    #[test]
    fn only_a_response_that_continues_a_matched_log_takes_the_short_path() {
        let epoch = LeaderEpoch(3);
        let start = Offset(2);
        let end = Offset(7);
        let log = LogView { start, end, flushed: end };
        let mut state = State::new(NodeId(2), Settings::default(), log, start);
        step(&mut state, Input::Follow { leader: NodeId(1), epoch });
        assert!(!can_extend(&state, epoch, end, start), "not matched");
        let reply = FetchReply::Records { high_watermark: start, log_start: start };
        step(&mut state, Input::FetchResponded { leader_epoch: epoch, fetch_offset: end, reply });
        assert!(can_extend(&state, epoch, end, start));
        assert!(!can_extend(&state, LeaderEpoch(2), end, start), "another epoch");
        assert!(!can_extend(&state, epoch, Offset(8), start), "a gap");
        assert!(!can_extend(&state, epoch, end, Offset(3)), "a deletion");
    }
}
