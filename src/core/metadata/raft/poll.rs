//! The pre-vote: asks the other voters for their vote and log end, without changing either.
//!
//! A poll is a vote request for term 0, which no candidate sends. A member responds without waiting
//! for its disk, and sets `vote_granted` if it knows no working leader.
//!
//! A member whose storage is faulty abstains: it responds, but reports neither its vote nor its
//! log.

use super::super::peers::RaftCall;
use super::super::wire;
use super::rules::{self, PollResponses, Report};
use super::voter::Voter;
use crate::messages::consensus::{VoteRequest, VoteResponse};
use crate::messages::types::{LogId, NO_VOTE, Vote};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use purlin_base::env::spawn;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The pre-vote request, which asks a member for its vote and log end.
pub(super) fn request() -> VoteRequest {
    VoteRequest::new(NO_VOTE, None)
}

/// Asks whether a member would vote for a log that ends at `last`, although its own is longer. This
/// waives Raft's rule that a candidate's log must be as long as the voter's. The response names an
/// entry that the candidate must have. Like a poll, this is a vote request for term 0, and its node
/// id of 3 tells the two apart.
pub(super) fn waiver_request(last: Option<LogId>) -> VoteRequest {
    VoteRequest::new(Vote::new(0, 3), last)
}

/// The vote that marks an abstention. It is unambiguous, because no real vote of term 0 is
/// committed.
pub(super) fn abstention() -> Vote {
    Vote::new_committed(0, 0)
}

/// A member's response to a poll.
pub(super) fn response(
    is_faulty: bool,
    vote: Vote,
    last: Option<LogId>,
    knows_leader: bool,
) -> VoteResponse {
    match is_faulty {
        true => VoteResponse::new(abstention(), None, false),
        false => VoteResponse::new(vote, last, !knows_leader),
    }
}

/// The report in a response, or `None` for an abstention. `is_diverged` says that the member's log
/// is recorded as having forked from the cluster's. It then counts as abstaining, even before it
/// has noticed that itself. `is_rolled_back` tells whether it has lost entries that it once held.
pub(super) fn read(
    response: &VoteResponse,
    is_diverged: bool,
    is_rolled_back: impl FnOnce() -> bool,
) -> Option<Report> {
    (response.vote != abstention() && !is_diverged).then(|| Report {
        vote: response.vote,
        last: response.last_log_id,
        // A member that has only just voted clears `vote_granted` although it has no leader yet, so
        // an uncommitted vote also counts as leaderless.
        leaderless: response.vote_granted || !response.vote.committed,
        rolled_back: is_rolled_back(),
    })
}

impl Voter {
    /// This member's response to a poll.
    pub(super) fn report(&self) -> VoteResponse {
        response(
            self.is_faulty(),
            self.log().vote(),
            self.log().last(),
            self.knows_working_leader(),
        )
    }

    /// Polls the other voters. Once `is_sufficient` accepts the responses, it waits at most
    /// `linger` for the rest.
    pub(super) async fn poll(
        &self,
        linger: Duration,
        is_sufficient: impl Fn(&PollResponses) -> bool,
    ) -> PollResponses {
        let membership = self.membership();
        let mut calls = FuturesUnordered::new();
        for id in membership.voter_ids().filter(|id| *id != self.id) {
            if let Some(peer) = membership.membership().get_node(&id) {
                calls.push(self.query(id, &peer.rpc));
            }
        }
        let mut poll = PollResponses::new();
        let mut deadline = Instant::now() + self.timing().overdue();
        while let Ok(Some(response)) = timeout_at(deadline, calls.next()).await {
            poll.extend(response);
            if is_sufficient(&poll) {
                deadline = deadline.min(Instant::now() + linger);
            }
        }
        drop(calls);
        self.conflicts.mark_conflicting(self, &mut poll).await;
        poll
    }

    /// Sends a waiver request to each leaderless voter with a longer log. If the voter would vote
    /// for this member anyway, its report is changed to show a log as long as this member's, so
    /// that it counts as a likely vote.
    pub(super) async fn with_waivers(&self, mut poll: PollResponses) -> PollResponses {
        let last = self.log().last();
        let reports = poll.iter_mut().filter_map(|(id, report)| Some((*id, report.as_mut()?)));
        let longer = reports.filter(|(_, report)| report.leaderless && report.last > last);
        let querying = longer.map(async |(id, report)| {
            let waiver =
                self.probe(id, waiver_request(last)).await.filter(|response| response.vote_granted);
            let Some(required_entry) = waiver.and_then(|waiver| waiver.last_log_id) else { return };
            let log = self.log().clone();
            let local_entry =
                spawn::blocking("metadata history", move || log.id_at(required_entry.index)).await;
            if rules::has_required_entry(required_entry, local_entry.flatten(), last) {
                report.last = last;
            }
        });
        join_all(querying).await;
        poll
    }

    /// Sends a member a vote request for term 0.
    pub(super) async fn probe(&self, id: u64, request: VoteRequest) -> Option<VoteResponse> {
        let membership = self.membership();
        self.request_vote(id, &membership.membership().get_node(&id)?.rpc, request).await
    }

    async fn request_vote(
        &self,
        id: u64,
        address: &str,
        request: VoteRequest,
    ) -> Option<VoteResponse> {
        let within = self.timing().overdue();
        let call = self.network.call(id, address, RaftCall::Vote(wire::pack(&request)), within);
        wire::unpack(&timeout(within, call).await.ok()?.ok()?).ok()
    }

    /// Polls one member. Returns `None` if it does not respond, and otherwise its id and report.
    /// The report is `None` if it abstains.
    pub(super) async fn query(&self, id: u64, address: &str) -> Option<(u64, Option<Report>)> {
        // `held` is the highest committed index that the member is known to have had before this
        // poll. A response with less shows that it has lost entries.
        let held = self.log().progress().held(id);
        let response = self.request_vote(id, address, request()).await?;
        let is_rolled_back =
            || self.log().progress().detect_rollback(id, held, response.last_log_id);
        Some((id, read(&response, self.is_known_as_diverged(id), is_rolled_back)))
    }
}
