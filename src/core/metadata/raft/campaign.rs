//! Starts elections, in place of openraft's timer.
//!
//! That timer never backs off, and knows nothing of slow disks or rolled-back voters. Here a voter
//! polls the others first (a pre-vote), and its timeouts grow with the time that its disk takes to
//! sync, and with every election that produced no leader.
//!
//! After a member has heard from its leader, it votes for nobody else for a time, which is the
//! lease. A rolled-back voter has restarted with less than it had acknowledged.

use super::rules::{self, Candidate, PollResponses, PreVoteOutcome};
use super::voter::Voter;
use crate::limits::quorum::POLL_PAUSE_MS;
use purlin_base::env::{coalesced_timer, rng};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Milliseconds that an election waits beyond the lease after the leader disconnected. This allows
/// for timer granularity, and for members that heard the leader a little later.
const DISCONNECT_MARGIN_MS: u64 = 20;
/// Milliseconds between the elections of two members that lost the same leader. This is about what
/// one election takes, including the syncs of its votes.
const ELECTION_STAGGER_MS: u64 = 100;
/// For this many lease durations, a follower starts no election against a leader that responds to
/// polls but sends no appends.
const BUSY_LEADER_LEASES: u32 = 12;
/// The most times that an election timeout doubles.
const ELECTION_DOUBLINGS_MAX: u32 = 4;
/// The number of polls for which a voter leaves the election to another voter with a longer log.
const DEFERRALS_MAX: u32 = 3;

/// The base time for a poll and for the pause between polls, before any backoff.
const POLL_PAUSE: Duration = Duration::from_millis(POLL_PAUSE_MS);

/// Attempts since this member last knew a working leader.
#[derive(Debug, Default)]
struct Attempts {
    /// The number of pre-votes.
    polls: u32,
    /// The number of elections that this member has started.
    elections: u32,
}

fn with_backoff(base: Duration, attempts: u32) -> Duration {
    base * (1 << attempts.min(ELECTION_DOUBLINGS_MAX))
}

impl Voter {
    /// Stands for election whenever no leader works.
    pub(super) async fn campaign(&self) {
        let mut attempts = Attempts::default();
        // A release ends the lease of a leader that has resigned, so this member may stand sooner.
        let mut release_changes = self.raft.release_changes();
        loop {
            let remaining = self.time_until_election(attempts.elections);
            if remaining == Some(Duration::ZERO) {
                self.poll_and_maybe_stand(&mut attempts).await;
                continue;
            }
            if self.leads() {
                // `cold_start` holds the extra checks for the first election after this member's
                // start.
                self.cold_start.end();
            }
            if self.log().vote().committed {
                attempts = Attempts::default();
            }
            // The interval is short enough to notice a disconnection before the lease ends.
            let check_interval = self.timing().lease() / 4;
            let pause = remaining
                .filter(|remaining| *remaining <= check_interval)
                .map_or_else(|| coalesced_timer::sleep(check_interval), sleep);
            tokio::select! {
                () = pause => {}
                _ = release_changes.changed() => {}
            }
        }
    }

    /// The time until this member may start an election, or `None` if it is not eligible.
    fn time_until_election(&self, elections: u32) -> Option<Duration> {
        let vote = self.log().vote();
        let timing = self.timing();
        if self.leads() || self.is_faulty() || !self.trust_status().may_vote_for(self.log().last())
        {
            return None;
        }
        let leader = vote.committed.then_some(vote.leader_id.node_id);
        let membership = self.membership();
        let mut candidates = membership.voter_ids().filter(|id| Some(*id) != leader);
        let rank = candidates.position(|id| id == self.id)? as u64;
        if self.is_successor() {
            return Some(Duration::ZERO);
        }
        let leader_contact = *self.leader_contact();
        let election = Duration::from_millis(timing.election_ms_min);
        let silence = match (vote.committed, leader_contact.disconnected) {
            (true, true) => timing.lease() + Duration::from_millis(DISCONNECT_MARGIN_MS),
            (true, false) => timing.lease() + election,
            (false, _) => with_backoff(election, elections),
        };
        // Voters with faster disks go first.
        let stagger = Duration::from_millis(ELECTION_STAGGER_MS * rank)
            + 2 * self.log().activity().write_time();
        Some((silence + stagger).saturating_sub(leader_contact.at.elapsed()))
    }

    /// Polls the other voters, and stands for election if their responses allow it.
    async fn poll_and_maybe_stand(&self, attempts: &mut Attempts) {
        let began = Instant::now();
        let voters = self.voters();
        let enough = |poll: &PollResponses| {
            rules::is_quorum(&voters, |id| id == self.id || poll.contains_key(&id))
        };
        let poll = self.poll(with_backoff(POLL_PAUSE, attempts.polls), enough).await;
        let round_trip = began.elapsed();
        // For the pre-vote, a voter with a longer log may waive its objection to this candidate.
        // `cold_start` gets the responses without waivers. The first election after a start thus
        // still waits for the longer log, which may hold entries that a rollback has lost.
        let poll_with_waivers = self.with_waivers(poll.clone()).await;
        let silence = self.leader_contact().at.elapsed();
        let candidate = Candidate {
            id: self.id,
            vote: self.log().vote(),
            last: self.log().last(),
            believes_leader: silence < self.timing().lease() * BUSY_LEADER_LEASES,
            defers: attempts.polls < DEFERRALS_MAX,
        };
        attempts.polls = attempts.polls.saturating_add(1);
        let outcome = candidate.decide(&voters, &poll_with_waivers);
        let is_due = || self.time_until_election(attempts.elections) == Some(Duration::ZERO);
        let campaigns =
            outcome != PreVoteOutcome::Wait && self.cold_start.permits(self, &poll, is_due).await;
        // No election starts while this member writes to its log, because that write is a vote for
        // another candidate or an entry from a leader.
        let busy = self.log().activity().wrote_within(Duration::ZERO);
        if !campaigns || busy || !is_due() {
            return sleep(
                with_backoff(POLL_PAUSE, attempts.polls - 1).min(self.timing().lease() / 2),
            )
            .await;
        }
        let after_loss = outcome == PreVoteOutcome::CampaignAfterLoss;
        if after_loss {
            purlin_base::error!(
                "a majority of the metadata voters was rolled back; continuing from the longest \
                 log, which may lack committed changes"
            );
        }
        self.network.flags.count_rolled_back.store(after_loss, Ordering::Relaxed);
        self.start_election(&candidate, &poll).await;
        self.await_leader(round_trip, attempts.elections).await;
        attempts.elections = attempts.elections.saturating_add(1);
    }

    /// Returns once the candidate's own vote is durable. Errors mean that openraft has stopped.
    async fn start_election(&self, candidate: &Candidate, poll: &PollResponses) {
        if self.is_successor() {
            purlin_base::info!("the controller hands over to this node; standing for election");
        } else {
            purlin_base::info!("no controller responds; standing for election");
        }
        if let Some(highest) = rules::vote_to_adopt(candidate.vote, poll) {
            self.raft.raise_own_vote(highest).await;
        }
        // Terms are skipped if necessary, so that a rolled-back member does not reuse one.
        self.skip_terms(rules::misses_a_term(self.id, &self.voters(), poll)).await;
        let _ = self.raft.trigger().elect(false).await;
        let _ = self.raft.with_raft_state(|_| ()).await;
    }

    /// Waits for the election's outcome; the random limit resolves split votes.
    async fn await_leader(&self, round_trip: Duration, elections: u32) {
        let timing = self.timing();
        let spread = timing.election_ms_max - timing.election_ms_min;
        let random_timeout_ms =
            timing.election_ms_min + u64::from(rng::positive_i32().unsigned_abs()) % spread;
        let limit = with_backoff(Duration::from_millis(random_timeout_ms), elections)
            + round_trip
            + 2 * self.log().activity().write_time();
        let elected = async {
            while !self.log().vote().committed {
                sleep(POLL_PAUSE).await;
            }
        };
        let _ = timeout(limit, elected).await;
    }
}
