//! The rules for when a Raft member may vote or stand for election. They are pure functions, and
//! the modules `voter` and `campaign` act on their results.
//!
//! Raft assumes that a member never forgets a vote or an entry, but a corrupt or restored disk
//! makes it forget. These rules withhold votes and candidacies, to keep Raft safe when one member
//! did forget. Only `OwnMembership` grants a vote that openraft would refuse.
//!
//! A poll is the pre-vote, which asks the other voters for their vote and log end. A member is
//! rolled back if it lacks entries that it once held. A `Vote` is openraft's: a term and a node. It
//! is *committed* once a quorum has granted it, so that the node is the leader.

use crate::messages::types::{LogId, NO_VOTE, Vote};
use purlin_base::types::mutant::Mutant;
use std::collections::{BTreeMap, BTreeSet};

/// The voters: one set, or two during a membership change.
pub(super) type Voters = Vec<BTreeSet<u64>>;

/// Responses of other voters. `None` is an abstention: that voter's storage is faulty.
pub(super) type PollResponses = BTreeMap<u64, Option<Report>>;

/// A voter's response to a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) vote: Vote,
    pub(super) last: Option<LogId>,
    /// Whether the voter knows no working leader.
    pub(super) leaderless: bool,
    /// Whether the voter has lost entries that it once held.
    pub(super) rolled_back: bool,
}

/// Whether the members for which `counts` returns true are a majority of every set of voters.
pub(super) fn is_quorum(voters: &Voters, counts: impl Fn(u64) -> bool) -> bool {
    let majority =
        |set: &BTreeSet<u64>| 2 * set.iter().filter(|id| counts(**id)).count() > set.len();
    !voters.is_empty() && voters.iter().all(majority)
}

/// The highest vote in a poll, marked as not committed.
fn highest_vote(poll: &PollResponses) -> Vote {
    let highest = poll.values().flatten().map(|report| report.vote.leader_id).max();
    Vote { leader_id: highest.unwrap_or(NO_VOTE.leader_id), committed: false }
}

/// The vote to adopt before standing for election, if the poll shows a higher term. Without it, a
/// rolled-back leader could lead again in a term that it has forgotten. (Here and below, a `Mutant`
/// is a deliberate bug that tests can switch on.)
pub(super) fn vote_to_adopt(local_vote: Vote, poll: &PollResponses) -> Option<Vote> {
    let term = highest_vote(poll).leader_id.term;
    (term > local_vote.leader_id.term && !Mutant::SurveyedTermIgnored.is_active())
        .then(|| Vote::new(term, 0))
}

/// Whether the poll lacks the term of some other voter. That voter may know a term that `local_id`
/// has forgotten.
pub(super) fn misses_a_term(local_id: u64, voters: &Voters, poll: &PollResponses) -> bool {
    let has_reported =
        |report: &Option<Report>| report.is_some() || Mutant::AbstainerHidesTerm.is_active();
    voters.iter().flatten().any(|id| *id != local_id && !poll.get(id).is_some_and(has_reported))
}

/// The vote with which a member starts. It is not committed, so the member knows no leader and has
/// no lease. openraft does not resume a leadership after a restart, so a former leader that still
/// counted itself as the leader would never stand for election again.
pub(super) fn vote_at_start(stored: Vote) -> Vote {
    Vote { committed: stored.committed && Mutant::LeadershipResumed.is_active(), ..stored }
}

/// Whether the other voters can form a quorum, and so hold everything that was committed. `since`
/// is the log entry that named `voters`. If this member has voted for another node after that
/// entry, `voters` is out of date, and the member also counts as having peers.
pub(super) fn has_peers(
    local_id: u64,
    voters: &Voters,
    since: Option<LogId>,
    vote: Option<Vote>,
) -> bool {
    let followed = |vote: Vote| {
        vote.leader_id.node_id != local_id && Some(vote.leader_id) > since.map(|id| id.leader_id)
    };
    is_quorum(voters, |id| id != local_id) || vote.is_some_and(followed)
}

/// Whether a sole voter, whose log ends at `last`, runs on an older copy of its files. With current
/// files it would have every entry that its learner has.
pub(super) fn is_behind_learner(last: Option<LogId>, learner: &Report) -> bool {
    learner.last > last && !Mutant::SoleVoterUnchecked.is_active()
}

/// How far a member trusts its own files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// The files hold all that the member has acknowledged.
    Full,
    /// The files look intact, but too few voters have responded to confirm that.
    Assumed,
    /// The member has restarted and not caught up yet. Its files look intact, but so would an older
    /// copy of them.
    Restarted,
    /// The files are known to lack something that was durable.
    Lost,
}

impl Trust {
    pub(super) fn at_start(is_corrupt: bool, has_other_voters: bool) -> Self {
        if Mutant::RolledBackVoterVotes.is_active() {
            Self::Full
        } else if is_corrupt && !Mutant::DamagedVoterVotes.is_active() {
            Self::Lost
        } else if has_other_voters {
            Self::Restarted
        } else {
            Self::Full
        }
    }

    /// Whether the member still has to reach its `Target`. That is the highest vote and log end
    /// that the other voters report.
    pub(super) fn is_pending(self) -> bool {
        matches!(self, Self::Restarted | Self::Lost)
    }

    /// Whether the wait for the target is bounded. A voter that stays down must not keep the others
    /// from electing a leader.
    pub(super) fn may_time_out(self) -> bool {
        self == Self::Restarted && !Mutant::RestartWaitUnbounded.is_active()
    }
}

/// The catch-up target: an upper bound on everything that a member may have promised before it
/// restarted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// The voters for which the target was determined.
    voters: Voters,
    vote: Vote,
    last: Option<LogId>,
    /// Whether the respondents are a quorum even without those that abstained.
    is_complete: bool,
}

/// What a member accepts from a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AppendPolicy {
    /// The member accepts every entry.
    All,
    /// The member accepts entries up to and including the next membership change, because its
    /// catch-up target says nothing about later voters.
    UpToChange,
    /// The sender may have been deposed by a vote that this member forgot. Until the other voters
    /// rule that out, the member acknowledges only entries that are committed anyway.
    Committed,
    /// The member accepts nothing, because another voter has this higher vote.
    Deposed(Vote),
}

impl AppendPolicy {
    /// How many of a request's entries the member takes. The boolean of an entry says whether it is
    /// a membership change.
    pub(super) fn count(
        self,
        mut entries: impl ExactSizeIterator<Item = (LogId, bool)>,
        committed: Option<LogId>,
    ) -> usize {
        let all = entries.len();
        match self {
            Self::All => all,
            Self::UpToChange => {
                entries.position(|(_, is_change)| is_change).map_or(all, |at| at + 1)
            }
            Self::Committed => entries.take_while(|(id, _)| Some(*id) <= committed).count(),
            Self::Deposed(_) => 0,
        }
    }
}

/// A member's trust in itself, and the catch-up target that would restore it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TrustStatus {
    pub(super) trust: Trust,
    pub(super) target: Option<Target>,
}

impl TrustStatus {
    /// Whether the member has to poll `voters`, because it has no catch-up target for them.
    pub(super) fn needs_target(&self, voters: &Voters) -> bool {
        let is_outdated =
            |target: &Target| target.voters != *voters && !Mutant::TargetOutlivesVoters.is_active();
        self.target.as_ref().is_none_or(is_outdated)
    }

    /// Computes the catch-up target from a poll, or returns `None` if too few voters responded. The
    /// respondents must be a quorum without the member `local_id`, because they then intersect
    /// every quorum that the member was part of. If a respondent has voted for another voter, that
    /// voter must have responded too. It may be a leader, and may still complete a quorum with an
    /// acknowledgement that the member has lost.
    pub(super) fn target_of(
        &self,
        local_id: u64,
        voters: &Voters,
        poll: &PollResponses,
    ) -> Option<Target> {
        // Abstentions count towards the quorum unless this member is known to have lost state. The
        // rules assume at most one faulty voter. A voter abstains because its own storage is
        // faulty, so it is that one, and this member's files, which look intact, can be trusted.
        let abstentions_count =
            self.trust != Trust::Lost || Mutant::TargetCountsAbstention.is_active();
        let counts = |id: u64| {
            poll.get(&id).is_some_and(|report| report.is_some() || abstentions_count)
                || (id == local_id && Mutant::TargetCountsItself.is_active())
        };
        let is_silent_voter = |id: u64| {
            id != local_id && !poll.contains_key(&id) && voters.iter().any(|set| set.contains(&id))
        };
        let misses_leader = !Mutant::TargetWithoutLeader.is_active()
            && poll.values().flatten().any(|report| is_silent_voter(report.vote.leader_id.node_id));
        (is_quorum(voters, counts) && !misses_leader).then(|| Target {
            voters: voters.clone(),
            vote: highest_vote(poll),
            last: poll.values().flatten().filter_map(|report| report.last).max(),
            is_complete: is_quorum(voters, |id| poll.get(&id).is_some_and(Option::is_some)),
        })
    }

    /// Returns the member's new trust if `vote` and the log end `last` have reached its target.
    pub(super) fn caught_up(&self, vote: Vote, last: Option<LogId>) -> Option<Trust> {
        let target = self.target.as_ref()?;
        let has_log = last >= target.last || Mutant::TargetLogIgnored.is_active();
        let has_vote = vote >= target.vote || Mutant::TargetVoteIgnored.is_active();
        let trust = if target.is_complete { Trust::Full } else { Trust::Assumed };
        (has_log && has_vote).then_some(trust)
    }

    /// Whether the member may vote for a candidate, or for itself, whose log ends at `last`.
    pub(super) fn may_vote_for(&self, last: Option<LogId>) -> bool {
        match self.trust {
            Trust::Full | Trust::Assumed => true,
            Trust::Restarted => {
                self.target.as_ref().is_some_and(|target| last >= target.last)
                    || Mutant::RestartedVoterVotes.is_active()
            }
            Trust::Lost => false,
        }
    }

    /// What the member accepts from a leader with this vote, while its log names these voters.
    pub(super) fn append_policy(&self, sender: Vote, voters: &Voters) -> AppendPolicy {
        match (self.trust, self.target.as_ref().filter(|_| !self.needs_target(voters))) {
            (Trust::Full | Trust::Assumed, _) => AppendPolicy::All,
            (_, Some(target))
                if sender < target.vote && !Mutant::DeposedLeaderFollowed.is_active() =>
            {
                AppendPolicy::Deposed(target.vote)
            }
            (_, Some(_)) if Mutant::TargetOutlivesVoters.is_active() => AppendPolicy::All,
            (_, Some(_)) => AppendPolicy::UpToChange,
            (Trust::Lost, None) if Mutant::DamagedVoterAcknowledges.is_active() => {
                AppendPolicy::All
            }
            (Trust::Restarted, None) if Mutant::RestartedVoterAcknowledges.is_active() => {
                AppendPolicy::All
            }
            (_, None) => AppendPolicy::Committed,
        }
    }
}

/// A voter that has not heard from a leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) id: u64,
    pub(super) vote: Vote,
    pub(super) last: Option<LogId>,
    /// A voter may answer the poll as a working leader, although its heartbeats do not arrive here.
    /// While this is true, the candidate believes that answer and waits. It turns false once the
    /// leader has been silent for too long.
    pub(super) believes_leader: bool,
    /// Whether it leaves the election to a voter with a longer log. This turns false after several
    /// polls.
    pub(super) defers: bool,
}

/// The outcome of a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PreVoteOutcome {
    /// The member does not stand for election now.
    Wait,
    /// A quorum would vote for the member, so it stands for election.
    Campaign,
    /// The member stands for election although a majority was rolled back, because every voter has
    /// responded and none has a longer log.
    CampaignAfterLoss,
}

impl Candidate {
    /// Decides from a poll whether this member stands for election.
    pub(super) fn decide(&self, voters: &Voters, poll: &PollResponses) -> PreVoteOutcome {
        let report = |id: u64| poll.get(&id).copied().flatten();
        let outranked = poll.keys().any(|id| {
            report(*id).is_some_and(|other| match other.leaderless {
                true => self.defers && other.last > self.last,
                false => {
                    self.believes_leader
                        && other.vote.leader_id.node_id == *id
                        && other.vote >= self.vote
                }
            })
        });
        let supporter = |id| report(id).filter(|other| other.leaderless && other.last <= self.last);
        let counts = |id| id == self.id || supporter(id).is_some_and(|other| !other.rolled_back);
        if Mutant::PreVoteIgnored.is_active() {
            PreVoteOutcome::Campaign
        } else if outranked {
            PreVoteOutcome::Wait
        } else if is_quorum(voters, counts) {
            PreVoteOutcome::Campaign
        } else if voters.iter().flatten().all(|id| *id == self.id || supporter(*id).is_some())
            && !Mutant::MajorityLossBlocks.is_active()
        {
            PreVoteOutcome::CampaignAfterLoss
        } else {
            PreVoteOutcome::Wait
        }
    }
}

/// A member's role in the quorum, according to its own log.
///
/// If an uncommitted change has made a member a learner, that member does not campaign. The others
/// may still need its vote, and if its log is longer than theirs, Raft's rule would make it refuse.
/// No leader could then be elected.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnMembership {
    pub(super) is_voter: bool,
    pub(super) last: Option<LogId>,
    pub(super) committed: Option<LogId>,
    /// The last change of members that is known to be committed.
    pub(super) committed_change: Option<LogId>,
}

impl OwnMembership {
    /// Whether this member votes for a candidate although the candidate's log, which ends at
    /// `last`, is shorter. Only a member that is a learner by its own log does so. That is safe
    /// because the committed change is a joint membership: every later entry needs a majority of
    /// the voters without this member, and so does the candidate.
    pub(super) fn waives_log_for(&self, last: Option<LogId>) -> bool {
        !self.is_voter
            && last < self.last
            && last >= self.required_entry()
            && !Mutant::LearnerBlocksElection.is_active()
    }

    /// The last entry that a candidate must have to get a vote by `waives_log_for`.
    pub(super) fn required_entry(&self) -> Option<LogId> {
        let change = self.committed_change.filter(|_| !Mutant::LearnerWaivesChange.is_active());
        self.committed.max(change)
    }
}

/// Whether a log that ends at `last` has the entry `required_entry`. If the logs have forked, even
/// a log that ends later may lack it. `entry_at_index` is the log's entry at that index, unless
/// that is purged.
pub(super) fn has_required_entry(
    required_entry: LogId,
    entry_at_index: Option<LogId>,
    last: Option<LogId>,
) -> bool {
    entry_at_index
        .map_or(last.is_some_and(|last| last.index >= required_entry.index), |entry_at_index| {
            entry_at_index == required_entry
        })
}

/// Whether no single log can hold both entries.
pub(super) fn diverge(first: LogId, other: LogId) -> bool {
    first.index.cmp(&other.index) != first.cmp(&other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::types::log_id;

    fn at(term: u64, index: u64) -> LogId {
        log_id(term, 1, index)
    }

    fn report(index: u64) -> Report {
        let vote = Vote::new(2, 1);
        let last = Some(at(2, index));
        Report { vote, last, leaderless: true, rolled_back: false }
    }

    fn three() -> Voters {
        vec![[1, 2, 3].into()]
    }

    #[test]
    fn a_member_that_lost_state_needs_reports_from_a_quorum_without_itself() {
        let mut lost = TrustStatus { trust: Trust::Lost, target: None };
        let mut poll = PollResponses::from([(2, Some(report(5)))]);
        assert_eq!(lost.target_of(1, &three(), &poll), None);
        poll.insert(3, None);
        assert_eq!(lost.target_of(1, &three(), &poll), None);
        poll.insert(3, Some(report(9)));
        assert_eq!(lost.target_of(1, &vec![[1].into(), [1, 2, 3].into()], &poll), None);
        lost.target = lost.target_of(1, &three(), &poll);
        assert!(!lost.may_vote_for(Some(at(2, 9))));
        assert_eq!(lost.caught_up(Vote::new(2, 1), Some(at(2, 8))), None);
        assert_eq!(lost.caught_up(Vote::new(1, 3), Some(at(2, 9))), None);
        assert_eq!(lost.caught_up(Vote::new(2, 1), Some(at(2, 9))), Some(Trust::Full));

        let restarted = TrustStatus { trust: Trust::Restarted, ..lost };
        assert!(!restarted.may_vote_for(Some(at(2, 5))));
        assert!(restarted.may_vote_for(Some(at(2, 9))));
    }

    #[test]
    fn a_candidate_stands_only_if_it_can_win_and_no_leader_works() {
        let vote = Vote::new(2, 1);
        let last = Some(at(2, 5));
        let first = Candidate { id: 1, vote, last, believes_leader: true, defers: true };
        let later = Candidate { believes_leader: false, defers: false, ..first };
        let leader = Report { vote: Vote::new_committed(2, 3), leaderless: false, ..report(5) };
        let rolled_back = Report { rolled_back: true, ..report(1) };
        for (two, three_says, expected) in [
            (report(5), None, [PreVoteOutcome::Campaign; 2]),
            (report(6), None, [PreVoteOutcome::Wait; 2]),
            (rolled_back, None, [PreVoteOutcome::Wait; 2]),
            (rolled_back, Some(report(6)), [PreVoteOutcome::Wait; 2]),
            (rolled_back, Some(rolled_back), [PreVoteOutcome::CampaignAfterLoss; 2]),
            (report(5), Some(leader), [PreVoteOutcome::Wait, PreVoteOutcome::Campaign]),
            (report(5), Some(report(6)), [PreVoteOutcome::Wait, PreVoteOutcome::Campaign]),
        ] {
            let poll = PollResponses::from([(2, Some(two)), (3, three_says)]);
            assert_eq!([first, later].map(|one| one.decide(&three(), &poll)), expected);
        }
    }

    /// One with a shorter log kept beginning terms faster than the other could follow: two voters
    /// of three elected nobody for half a minute.
    #[test]
    fn who_was_refused_for_a_shorter_log_leaves_the_election_to_the_other_for_a_while() {
        let campaigns = |last, other: Report| {
            let candidate =
                Candidate { id: 1, vote: other.vote, last, believes_leader: false, defers: false };
            candidate.decide(&three(), &PollResponses::from([(2, Some(other))]))
                == PreVoteOutcome::Campaign
        };
        assert!(!campaigns(None, report(9)));
        assert!(!campaigns(Some(at(2, 8)), report(9)));
        assert!(campaigns(Some(at(2, 8)), report(8)), "the longer log is gone");
        assert!(campaigns(Some(at(2, 9)), report(9)), "it has all of it by now");
        assert!(campaigns(Some(at(3, 1)), report(9)));
    }

    #[test]
    fn entries_diverge_if_their_terms_contradict_their_indexes() {
        for other in [at(2, 5), at(2, 4), at(1, 4), at(3, 6)] {
            assert!(!diverge(at(2, 5), other));
        }
        for other in [at(3, 5), at(1, 5), at(3, 4), at(1, 6)] {
            assert!(diverge(at(2, 5), other));
        }
    }

    #[test]
    fn a_target_needs_the_leader_and_the_present_voters() {
        let five: Voters = vec![[1, 2, 3, 4, 5].into()];
        let follower = Some(Report { vote: Vote::new_committed(2, 5), ..report(5) });
        let mut lost = TrustStatus { trust: Trust::Lost, target: None };
        let mut poll = PollResponses::from([(2, follower), (3, follower), (4, follower)]);
        assert_eq!(lost.target_of(1, &five, &poll), None);
        poll.remove(&4);
        poll.insert(5, follower);
        lost.target = lost.target_of(1, &five, &poll);
        assert!(!lost.needs_target(&five));
        assert!(lost.needs_target(&three()));
    }

    #[test]
    fn a_voter_that_abstains_leaves_the_terms_in_doubt() {
        let poll = PollResponses::from([(2, Some(report(5))), (3, None)]);
        assert!(misses_a_term(1, &three(), &poll));
        let mut restarted = TrustStatus { trust: Trust::Restarted, target: None };
        restarted.target = restarted.target_of(1, &three(), &poll);
        assert_eq!(restarted.caught_up(Vote::new(2, 1), Some(at(2, 5))), Some(Trust::Assumed));
        let poll = PollResponses::from([(2, Some(report(5))), (3, Some(report(5)))]);
        assert!(!misses_a_term(1, &three(), &poll));
    }
}
