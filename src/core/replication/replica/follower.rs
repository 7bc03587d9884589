//! The follower's rules: whether a fetch response means to append, truncate or restart the log.
//!
//! A follower is matched once its leader has served it in this epoch. Only then may it send flush
//! reports, because until then its log may hold divergent records. A *flush report* tells the
//! leader how much of the follower's log is on disk. To *restart* a log is to drop it and begin an
//! empty one at some offset.
//!
//! A `Mutant` is a deliberate bug that a test can switch on.

use super::{Effect, FetchReply, FlushReport, LogView, Role, State, lose_leadership, watermark};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};

/// The state of a follower in one leader epoch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Follower {
    pub(super) leader: NodeId,
    pub(super) epoch: LeaderEpoch,
    /// Whether the leader has found, in this epoch, that this log is a prefix of its own. Until
    /// then a flush report could vouch for records that are about to be truncated.
    pub(super) matched: bool,
    /// The highest high watermark that the leader has sent in this epoch.
    pub(super) leader_watermark: Option<Offset>,
}

impl Follower {
    /// The leader that this replica fetches from.
    #[must_use]
    pub fn leader(&self) -> NodeId {
        self.leader
    }

    /// The leader's epoch.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Whether the leader has found, in this epoch, that this log is a prefix of its own.
    #[must_use]
    pub fn is_matched(&self) -> bool {
        self.matched
    }

    /// The highest high watermark that the leader has sent in this epoch, or else zero.
    #[must_use]
    pub fn leader_watermark(&self) -> Offset {
        self.leader_watermark.unwrap_or(Offset::ZERO)
    }
}

/// Makes this replica a follower of `leader`, unless `epoch` is stale.
pub(super) fn follow(
    state: &mut State,
    leader: NodeId,
    epoch: LeaderEpoch,
    effects: &mut Vec<Effect>,
) {
    if epoch < state.leader_epoch() && !Mutant::OlderLeadershipTaken.is_active() {
        return;
    }
    if state.follower().is_some_and(|current| current.epoch == epoch && current.leader == leader) {
        return;
    }
    let role = Role::Follower(Follower { leader, epoch, matched: false, leader_watermark: None });
    lose_leadership(state, role, effects);
    if Mutant::TruncateToHighWatermark.is_active() {
        effects.push(Effect::Truncate { to: state.high_watermark, unclean: false });
    }
    // Records that an earlier role left unflushed are flushed now, because they hold up the
    // leader's high watermark. That is done even with `write.caching`, because an earlier process
    // may have left a transaction marker among them, and markers must be flushed.
    if state.log.flushed < state.log.end {
        effects.push(Effect::RequestFlush);
    }
}

/// Turns the leader's response to a fetch into effects on the local log.
pub(super) fn on_response(
    state: &mut State,
    leader_epoch: LeaderEpoch,
    fetch_offset: Offset,
    reply: FetchReply,
    effects: &mut Vec<Effect>,
) {
    let log = state.log;
    let Role::Follower(follower) = &mut state.role else { return };
    let is_other_epoch =
        follower.epoch != leader_epoch && !Mutant::AnswerOfOldEpochTaken.is_active();
    let is_other_offset = fetch_offset != log.end && !Mutant::AnswerFromElsewhereTaken.is_active();
    if is_other_epoch || is_other_offset {
        return;
    }
    // A matched log stays a prefix of the leader's for the whole epoch. A response that claims
    // divergence must therefore describe another position of the log than its current end, and is
    // ignored.
    let claims_divergence = match reply {
        FetchReply::Records { .. } => false,
        // If the leader's log starts exactly where this non-empty one ends, the reply only restarts
        // the log there. That drops only deleted records, so it is no divergence.
        FetchReply::Diverging { log_start, .. } => log.start == log.end || log.end != log_start,
        FetchReply::OutOfRange { end, .. } => log.end > end,
    };
    if claims_divergence && follower.matched && !Mutant::MatchedLogTruncated.is_active() {
        return;
    }
    match reply {
        FetchReply::Records { high_watermark, log_start } => {
            follower.matched = true;
            follower.leader_watermark = follower.leader_watermark.max(Some(high_watermark));
            // The log start is raised before the append, so that deleted records disappear even if
            // the append fails.
            if log_start > log.start && log_start <= log.end {
                effects.push(Effect::RaiseStart(log_start));
            }
            effects.push(Effect::AppendFetched);
            watermark::follow(state, effects);
        }
        FetchReply::Diverging { end, log_start, local, .. } => {
            follower.matched = false;
            // The logs agree up to the end of their largest common epoch, in whichever log has less
            // of it (KIP-279). A follower without epochs takes the leader's offset.
            let has_no_epochs =
                local.1 == Offset::NONE || Mutant::TruncateToLeaderEndAlone.is_active();
            let local_end = if has_no_epochs { log.end } else { local.1 };
            let to = end.min(local_end).min(log.end);
            effects.push(if to > log_start {
                Effect::Truncate { to, unclean: to < state.high_watermark }
            } else {
                // The whole log is dropped, because the records that a truncation would leave lie
                // below the leader's log start, and cannot be compared with its log.
                Effect::Restart { at: log_start, unclean: log_start < state.high_watermark }
            });
        }
        FetchReply::OutOfRange { start, end } => {
            follower.matched = false;
            if log.end < start {
                // The log restarts at the leader's log start. Nothing is lost, because the records
                // between this log's end and that offset have been deleted.
                effects.push(Effect::Restart { at: start, unclean: false });
            } else if log.end > end {
                let to = end.max(start);
                let unclean = to < state.high_watermark;
                effects.push(if to < log.start {
                    Effect::Restart { at: to, unclean }
                } else {
                    Effect::Truncate { to, unclean }
                });
            }
        }
    }
}

/// Updates the state after the log was truncated. The follower is then no longer matched.
pub(super) fn truncated(state: &mut State, log: LogView, effects: &mut Vec<Effect>) {
    state.log = log;
    // `markers` is the range of the log that may hold uncommitted transaction markers.
    state.markers.from = state.markers.from.min(log.end);
    state.markers.end = state.markers.end.min(log.end);
    let before = state.high_watermark;
    state.high_watermark = before.min(log.end).max(log.start);
    match state.high_watermark {
        current if current > before => effects.push(Effect::AdvanceHighWatermark(current)),
        current if current < before => effects.push(Effect::LowerHighWatermark(current)),
        _ => {}
    }
    if let Role::Follower(follower) = &mut state.role {
        follower.matched = false;
        follower.leader_watermark = None;
    }
}

/// Reports the flushed offset to the leader. An unmatched follower does so in a fetch, because the
/// leader checks only fetches for divergence.
pub(super) fn report(state: &State, effects: &mut Vec<Effect>) {
    let Role::Follower(follower) = &state.role else { return };
    let report = FlushReport {
        leader: follower.leader,
        leader_epoch: follower.epoch,
        end: state.log.end,
        flushed: state.log.flushed,
        agreed: follower.matched || Mutant::ReportBeforeMatch.is_active(),
    };
    effects.push(match report.agreed {
        true => Effect::ReportFlushed(report),
        false => Effect::FetchAgain(report),
    });
}
