//! Decides which members a metadata voter waits for before it campaigns after a start, and which
//! terms it skips. This module does no I/O; `cold_start` acts on its decisions.
//!
//! A replaced voter does not know that it was replaced, and a voter whose disk was rolled back to
//! an old copy has forgotten the replacement. Together the two can look like a quorum. Only the
//! other nodes can tell them that they are not. A quorum of voters that stopped cleanly has
//! forgotten nothing, and need not wait for the other nodes.
//!
//! A voter is in its cold start from its own start until it has seen the quorum work. A member is
//! silent if it has not responded to this voter's queries, which are called its poll. A `Mutant` is
//! a deliberate bug that only a test can switch on.

use super::clean_stop::CleanStop;
use super::rules::{self, PollResponses, Voters};
use crate::limits::recovery::WAIT_FOR_ABSENT_NODE_MS;
use crate::messages::types::{LogId, Vote};
use purlin_base::types::TimestampMs;
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeSet;
use std::time::Duration;

/// A candidate that does not derive its term from the clock skips a random number of terms, up to
/// this.
pub(crate) const RANDOM_TERMS_MAX: u64 = 4_096;
/// How long the responding voters wait for a silent voter that kept running after one of them had
/// stopped. It is shorter than `WAIT_FOR_ABSENT_NODE_MS`, because without a controller no operator
/// can accept the risk and end the wait.
pub(crate) const WAIT_FOR_VOTER_MS: u64 = 30_000;

/// Whether an accepted append ends a member's cold start. It does once the log, which now ends at
/// `last`, has reached the committed entry.
pub(super) fn ends_cold_start(last: Option<LogId>, committed: Option<LogId>) -> bool {
    committed.is_some() && last >= committed
}

/// The values of `purlin.metadata.cold.start.quorum`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ColdStartQuorum {
    /// A majority of the voters suffices, without further checks.
    Majority,
    /// A voter also waits, usually for a limited time, for silent members that could know of a
    /// replaced voter.
    #[default]
    Known,
    /// A voter waits for all other voters, unless one that responds has kept running.
    All,
}

impl ColdStartQuorum {
    /// Whether a voter must poll the other members before it campaigns.
    pub(super) fn requires_poll(self, is_cold: bool) -> bool {
        is_cold && self != Self::Majority && !Mutant::ColdStartUnchecked.is_active()
    }
}

/// What a learner has reported to a voter in its cold start.
#[derive(Debug, Clone, Copy)]
pub(super) struct Learner {
    /// The entry of the last membership change in the learner's log.
    pub(super) change: Option<LogId>,
    /// `None` if it withheld the end of its log.
    pub(super) last: Option<LogId>,
}

/// What a voter in its cold start has learned from the other members.
#[derive(Debug)]
pub(super) struct Responses<'a> {
    pub(super) local_id: u64,
    /// The last entry in this voter's log.
    pub(super) last: Option<LogId>,
    /// The last entry that this voter has applied.
    pub(super) applied: Option<LogId>,
    /// The entry of the last membership change in this voter's log.
    pub(super) change: Option<LogId>,
    pub(super) voters: &'a Voters,
    /// The responses of the other voters, by node id.
    pub(super) poll: &'a PollResponses,
    /// The nodes that were live brokers when this node stopped.
    pub(super) serving: &'a BTreeSet<u64>,
    /// Whether a voter in the poll is past its cold start.
    pub(super) has_running_voter: bool,
    /// The reports of the learners that responded.
    pub(super) learners: Vec<Learner>,
    pub(super) silent_learners: Vec<u64>,
    /// The voters whose cold start follows a clean stop, which may include this one.
    pub(super) stopped_cleanly: BTreeSet<u64>,
}

impl Responses<'_> {
    fn silent_voters(&self) -> Vec<u64> {
        let mut voters = BTreeSet::new();
        voters.extend(self.voters.iter().flatten().copied());
        voters
            .into_iter()
            .filter(|id| *id != self.local_id && !self.poll.contains_key(id))
            .collect()
    }

    /// Whether a replacement of a voter could be unknown to those that responded. That is ruled out
    /// if all voters responded, or if one of them has kept running.
    pub(super) fn may_miss_replacement(&self) -> bool {
        !self.has_running_voter && !self.silent_voters().is_empty()
    }

    /// The members that this voter still waits for before it campaigns. `waited` is how long a
    /// quorum has already supported it.
    pub(super) fn awaited(self, required_quorum: ColdStartQuorum, waited: Duration) -> Vec<u64> {
        self.vote_check().awaited(required_quorum, waited)
    }

    fn vote_check(self) -> VoteCheck {
        let report = |id: u64| self.poll.get(&id).copied().flatten();
        let is_longer = |id: &u64| {
            report(*id).is_some_and(|report| report.last > self.last)
                && !Mutant::LongerLogNotAwaited.is_active()
        };
        let voters_with_longer_log = self.poll.keys().copied().filter(is_longer).collect();
        if !self.may_miss_replacement() {
            return VoteCheck { voters_with_longer_log, ..VoteCheck::default() };
        }
        let silent_voters = self.silent_voters();
        let served = |id: &u64| self.serving.contains(id);
        let any_stopped_early = !self.poll.keys().chain([&self.local_id]).all(served)
            || self.poll.values().flatten().any(|report| report.last < self.applied);
        let is_clean = |id: u64| {
            self.stopped_cleanly.contains(&id)
                && (id == self.local_id || report(id).is_some_and(|report| !report.rolled_back))
        };
        // A learner contradicts this voter if its last membership change differs, and either that
        // change or its log end is later than this voter's last entry. The change alone is not
        // enough to compare: it may be from an earlier term than this voter's last entry, and still
        // have been committed by a later leader.
        let contradicts = |learner: &Learner| {
            let last = learner.last.filter(|_| !Mutant::OlderChangeIgnored.is_active());
            learner.change != self.change && learner.change.max(last) > self.last
        };
        VoteCheck {
            voters_with_longer_log,
            is_clean: is_clean(self.local_id) && rules::is_quorum(self.voters, is_clean),
            is_contradicted: self.learners.iter().any(contradicts)
                && !Mutant::NewerMembershipIgnored.is_active(),
            has_silent_voter_that_ran_on: any_stopped_early
                && silent_voters.iter().any(served)
                && !Mutant::LastVoterNotAwaited.is_active(),
            silent_voters,
            silent_learners: self.silent_learners,
        }
    }
}

/// The evidence that decides which members a voter waits for, because they could know that a voter
/// was replaced.
#[derive(Debug, Default)]
struct VoteCheck {
    /// Voters with a longer log.
    voters_with_longer_log: Vec<u64>,
    /// Whether a learner has a later log than this voter, with a different last membership change.
    is_contradicted: bool,
    /// Whether the group kept running with a voter that is now silent, after one of the responding
    /// voters had stopped.
    has_silent_voter_that_ran_on: bool,
    /// Whether a quorum stopped cleanly, and no later run of its voters is known.
    is_clean: bool,
    silent_voters: Vec<u64>,
    silent_learners: Vec<u64>,
}

impl VoteCheck {
    fn awaited(self, required_quorum: ColdStartQuorum, waited: Duration) -> Vec<u64> {
        if self.is_contradicted
            || (required_quorum == ColdStartQuorum::All && !self.silent_voters.is_empty())
        {
            [self.silent_voters, self.silent_learners].concat()
        } else if waited >= Duration::from_millis(WAIT_FOR_ABSENT_NODE_MS) {
            Vec::new()
        } else if self.is_clean
            || ((self.silent_learners.is_empty() || Mutant::SilentLearnerNotAwaited.is_active())
                && (!self.has_silent_voter_that_ran_on
                    || waited >= Duration::from_millis(WAIT_FOR_VOTER_MS)))
        {
            self.voters_with_longer_log
        } else {
            [self.silent_voters, self.silent_learners].concat()
        }
    }
}

/// The facts by which a candidate decides whether to skip terms. If its directory is an old copy,
/// it may have led the next terms already and forgotten that. Another member may hold entries of
/// those terms, and Raft would mistake them for the candidate's new entries. The candidate cannot
/// rule that out by asking all voters that it knows, because the voters may have changed since the
/// copy was made. Having followed or led since its start does not rule it out either.
///
/// Skipping to a term that was never used keeps the old entries and the new ones apart.
#[derive(Debug, Clone, Copy)]
pub(super) struct TermSkip {
    pub(super) local_id: u64,
    pub(super) vote: Vote,
    /// Whether the candidate is still in its cold start.
    pub(super) is_cold: bool,
    /// Whether a member has not reported its term.
    pub(super) misses_a_term: bool,
    /// How the previous run ended, if cleanly.
    pub(super) stop: Option<CleanStop>,
    /// The term from which this run's last candidacy started.
    pub(super) last_candidacy_term: Option<u64>,
}

impl TermSkip {
    /// The term to skip to, or `None` to continue from the current one.
    pub(super) fn fresh_term(self, now: TimestampMs, random: u64) -> Option<u64> {
        if Mutant::TermsNotSkipped.is_active()
            || (!self.is_cold && Mutant::TermsSkippedOnlyWhenCold.is_active())
            || (!self.misses_a_term && Mutant::TermsSkippedOnlyForAbsentees.is_active())
        {
            return None;
        }
        let current_term = self.vote.leader_id.term;
        // A candidate that repeats its own election does not skip again, because it has skipped
        // already and terms are finite. A candidate that has yielded to a rival does skip again. If
        // each of the two went on by just one term, the one that cannot win could keep deposing the
        // other.
        let is_retry = self.last_candidacy_term.is_some_and(|term| {
            term == current_term
                || self.vote.leader_id == Vote::new(term + 1, self.local_id).leader_id
        });
        // The term is derived from the clock only in a cold start after a clean stop, and only if a
        // member has not reported its term, because a wrong clock would make the candidate skip a
        // large part of the 2^31 terms.
        let stop = self.stop.filter(|_| self.is_cold && self.misses_a_term);
        match stop.map(|stop| stop.fresh_term(now)) {
            Some(term) if term > current_term => Some(term),
            Some(_) if Mutant::OvertakenStopSkipsNothing.is_active() => None,
            _ => (!is_retry).then_some(current_term + 1 + random % RANDOM_TERMS_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clean_stops_end_only_the_waits_that_rest_on_silence() {
        let vote_check = |is_clean| VoteCheck {
            is_clean,
            has_silent_voter_that_ran_on: true,
            silent_voters: vec![2],
            silent_learners: vec![4],
            ..VoteCheck::default()
        };
        for (vote_check, required_quorum, awaited) in [
            (vote_check(true), ColdStartQuorum::Known, &[][..]),
            (vote_check(false), ColdStartQuorum::Known, &[2_u64, 4]),
            (vote_check(true), ColdStartQuorum::All, &[2, 4]),
            (
                VoteCheck { is_contradicted: true, ..vote_check(true) },
                ColdStartQuorum::Known,
                &[2, 4],
            ),
            (
                VoteCheck { voters_with_longer_log: vec![3], ..vote_check(true) },
                ColdStartQuorum::Known,
                &[3],
            ),
        ] {
            assert_eq!(vote_check.awaited(required_quorum, Duration::ZERO), awaited);
        }
    }

    #[test]
    fn a_candidate_skips_terms_unless_it_goes_on_from_its_own() {
        let cold = TermSkip {
            local_id: 2,
            vote: Vote::new(50, 2),
            is_cold: true,
            misses_a_term: true,
            stop: None,
            last_candidacy_term: None,
        };
        let warm = TermSkip { is_cold: false, misses_a_term: false, ..cold };
        let stopped_in =
            |term| CleanStop::next(None, false, Vote::new(term, 2), None, TimestampMs(0));
        for (skip, fresh) in [
            (cold, Some(58)),
            (TermSkip { stop: stopped_in(50), ..cold }, Some(70)),
            (TermSkip { stop: stopped_in(3), ..cold }, Some(58)),
            (TermSkip { last_candidacy_term: Some(48), ..cold }, Some(58)),
            (TermSkip { last_candidacy_term: Some(49), ..cold }, None),
            (TermSkip { last_candidacy_term: Some(49), local_id: 1, ..cold }, Some(58)),
            (TermSkip { last_candidacy_term: Some(50), ..cold }, None),
            (TermSkip { stop: stopped_in(50), misses_a_term: false, ..cold }, Some(58)),
            (warm, Some(58)),
        ] {
            assert_eq!(skip.fresh_term(TimestampMs(10_000), 7), fresh, "{skip:?}");
        }
    }
}
