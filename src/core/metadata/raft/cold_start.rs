//! Decides whether a voter may stand for election during its cold start (decision 021). That is the
//! phase before it has led or caught up with a leader.
//!
//! An absent member may have newer metadata, such as a change of voters. The voter therefore asks
//! the other members first, and may have to wait for some. `vote_check` has the rules.

use super::clean_stop::CleanStop;
use super::log_store::LogView;
use super::rules::PollResponses;
use super::vote_check::{ColdStartQuorum, Learner, Responses, TermSkip};
use super::voter::Voter;
use crate::messages::consensus::VoteRequest;
use crate::messages::types::Vote;
use futures::future::join_all;
use purlin_base::env::rng;
use purlin_base::env::running::RunningInstant;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::TimestampMs;
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The phase from a process's start until it has led, or has caught up with a leader.
#[derive(Debug, Default)]
pub(super) struct ColdStart {
    is_over: AtomicBool,
    /// When a quorum first supported this voter.
    first_supported_at: OnceLock<RunningInstant>,
    /// The members that the last election attempt had to wait for.
    awaited: Mutex<Vec<u64>>,
    /// Which members must respond before an election (`purlin.metadata.cold.start.quorum`).
    required_quorum: OnceLock<ColdStartQuorum>,
    /// The nodes that were alive according to the metadata that the previous run left on disk.
    serving: OnceLock<BTreeSet<u64>>,
    /// How the previous run ended, if cleanly.
    stop: Option<CleanStop>,
    /// The term from which this process last stood for election.
    last_candidacy_term: Mutex<Option<u64>>,
}

/// The probe that asks whether a member's cold start is over. It is sent as a vote request for term
/// 0, which can elect nobody. A granted vote means yes. The response also has the log id of the
/// receiver's last change of members.
pub(super) fn request() -> VoteRequest {
    VoteRequest::new(Vote::new(0, 1), None)
}

/// The probe that asks whether a member is in a cold start that follows a clean stop. It too is
/// sent as a vote request for term 0, and a granted vote means yes.
pub(super) fn clean_stop_probe() -> VoteRequest {
    VoteRequest::new(Vote::new(0, 2), None)
}

impl ColdStart {
    /// Begins a cold start. `stop` is the record of the previous run's clean stop, if there was
    /// one.
    pub(super) fn after(stop: Option<CleanStop>) -> Self {
        Self { stop, ..Self::default() }
    }

    /// The record of the previous clean stop, until the cold start is over.
    pub(super) fn stop(&self) -> Option<CleanStop> {
        self.stop.filter(|_| !self.is_over())
    }

    /// Notes a candidacy, and returns the term that the candidate skips to, if any. If this
    /// member's files are an old copy, it may have forgotten terms that an absent member still
    /// knows, and skipping keeps it from using one of them again: see [`TermSkip`]. `misses_a_term`
    /// says that some voter has not reported its term.
    pub(super) fn fresh_term(
        &self,
        local_id: u64,
        vote: Vote,
        misses_a_term: bool,
        now: TimestampMs,
    ) -> Option<u64> {
        let mut last_candidacy_term = self.last_candidacy_term.lock();
        let skip = TermSkip {
            local_id,
            vote,
            is_cold: !self.is_over(),
            misses_a_term,
            stop: self.stop,
            last_candidacy_term: *last_candidacy_term,
        };
        let fresh = skip.fresh_term(now, u64::from(rng::positive_i32().unsigned_abs()));
        *last_candidacy_term = fresh.or(Some(vote.leader_id.term));
        fresh
    }

    /// The record to write if the member stops cleanly now.
    pub(super) fn next_stop(&self, log: &LogView, now: TimestampMs) -> Option<CleanStop> {
        CleanStop::next(self.stop, !self.is_over(), log.vote(), log.last(), now)
    }

    /// Takes the value of `purlin.metadata.cold.start.quorum`. Only the first call has an effect.
    pub(super) fn configure(&self, setting: &str) {
        self.required_quorum.get_or_init(|| match setting.trim().to_ascii_lowercase().as_str() {
            "majority" => ColdStartQuorum::Majority,
            "all" => ColdStartQuorum::All,
            _ => ColdStartQuorum::Known,
        });
    }

    pub(super) fn remember_alive_nodes(&self, nodes: impl Iterator<Item = u64>) {
        self.serving.get_or_init(|| nodes.collect_tree());
    }

    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// The members that an election waits for.
    pub(super) fn awaited(&self) -> Vec<u64> {
        let awaited = self.awaited.lock();
        if self.is_over() { Vec::new() } else { awaited.clone() }
    }

    /// Whether `voter` may stand for election, once its pre-vote `poll` has a quorum. `is_due`
    /// tells whether the election is still needed after the other members were asked.
    pub(super) async fn permits(
        &self,
        voter: &Voter,
        poll: &PollResponses,
        is_due: impl Fn() -> bool,
    ) -> bool {
        let waited = self.first_supported_at.get_or_init(RunningInstant::now).elapsed();
        let required_quorum = self.required_quorum.get().copied().unwrap_or_default();
        if !required_quorum.requires_poll(!self.is_over()) {
            return true;
        }
        let awaited = poll_members(voter, poll, required_quorum, waited).await;
        // The responses are discarded if the election is no longer due. A candidate that has won
        // meanwhile ends the others' cold starts, so they no longer report their clean stops and
        // would seem to have crashed.
        if !is_due() {
            return false;
        }
        let mut last_awaited = self.awaited.lock();
        if *last_awaited != awaited && !awaited.is_empty() {
            purlin_base::info!(nodes = ?awaited, "waiting for nodes that may have newer metadata");
        }
        *last_awaited = awaited;
        last_awaited.is_empty()
    }
}

/// Asks only as many members as the rules need, and returns those to wait for.
async fn poll_members(
    voter: &Voter,
    poll: &PollResponses,
    required_quorum: ColdStartQuorum,
    waited: Duration,
) -> Vec<u64> {
    let membership = voter.membership();
    let last = voter.log().last();
    let query = |id: u64| voter.probe(id, request());
    let applied = voter.raft.last_applied();
    let mut member_responses = Responses {
        local_id: voter.id,
        last,
        applied,
        change: *membership.log_id(),
        voters: membership.membership().get_joint_config(),
        poll,
        serving: voter.cold_start.serving.get_or_init(BTreeSet::new),
        has_running_voter: false,
        learners: Vec::new(),
        silent_learners: Vec::new(),
        stopped_cleanly: BTreeSet::new(),
    };
    // A voter that was replaced, and one whose disk was rolled back to before that replacement, can
    // together look like a quorum. That is ruled out if all voters responded, or if one of them has
    // kept running, which this probe asks.
    if member_responses.may_miss_replacement() {
        let responses = join_all(poll.keys().copied().map(&query)).await;
        member_responses.has_running_voter =
            responses.iter().flatten().any(|response| response.vote_granted);
    }
    if !member_responses.may_miss_replacement() {
        return member_responses.awaited(required_quorum, waited);
    }
    let learners = membership.membership().non_write_voter_ids();
    let learners: Vec<u64> = learners.filter(|id| !voter.is_known_as_diverged(*id)).collect();
    let query_learner = async |id: u64| {
        let change = query(id).await?.last_log_id;
        Some(Learner { change, last: voter.probe(id, super::poll::request()).await?.last_log_id })
    };
    let responses = join_all(learners.iter().copied().map(&query_learner)).await;
    for (id, response) in learners.into_iter().zip(responses) {
        match response {
            Some(learner) => member_responses.learners.push(learner),
            None => member_responses.silent_learners.push(id),
        }
    }
    if voter.cold_start.stop().is_some() {
        member_responses.stopped_cleanly.insert(voter.id);
        for id in poll.keys() {
            if voter
                .probe(*id, clean_stop_probe())
                .await
                .is_some_and(|response| response.vote_granted)
            {
                member_responses.stopped_cleanly.insert(*id);
            }
        }
    }
    member_responses.awaited(required_quorum, waited)
}
