//! Whom a voter hears before it stands for election after a start (decision 021).
//!
//! A replaced voter does not know that it was replaced, and a rolled-back one has forgotten it.
//! Together they look like a quorum. Only the other nodes can tell them otherwise.

use super::super::peers::RaftCall;
use super::super::wire;
use super::rules::Survey;
use super::types::{LogId, Vote};
use super::voter::Voter;
use crate::limits::recovery::WAIT_FOR_WITNESS_MS;
use crate::types::mutant::Planted;
use futures::future::join_all;
use openraft::raft::{VoteRequest, VoteResponse};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Lasts until this process has led, or has caught up with a leader.
#[derive(Debug, Default)]
pub(super) struct ColdStart {
    is_over: AtomicBool,
    /// When a quorum first supported this voter.
    since: OnceLock<Instant>,
    awaited: Mutex<Vec<u64>>,
}

/// A vote request for term 0, which older releases reject. It is granted once the cold start is over.
pub(super) fn request() -> VoteRequest<u64> {
    VoteRequest::new(Vote::new(0, 1), None)
}

impl ColdStart {
    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// The members that an election waits for.
    pub(super) fn awaited(&self) -> Vec<u64> {
        let awaited = self.awaited.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_over() { Vec::new() } else { awaited.clone() }
    }

    /// Whether `voter`, which has a quorum in `survey`, may stand.
    pub(super) async fn permits(&self, voter: &Voter, survey: &Survey) -> bool {
        let waited = self.since.get_or_init(Instant::now).elapsed();
        if self.is_over()
            || waited >= Duration::from_millis(WAIT_FOR_WITNESS_MS)
            || Planted::ColdStartUnchecked.is_active()
        {
            return true;
        }
        let awaited = hear_all(voter, survey.clone()).await;
        let mut known = self.awaited.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != awaited && !awaited.is_empty() {
            purlin_base::info!(nodes = ?awaited, "waiting for nodes that may have newer metadata");
        }
        *known = awaited;
        known.is_empty()
    }
}

async fn hear_all(voter: &Voter, mut survey: Survey) -> Vec<u64> {
    let (membership, within) = (voter.membership(), voter.timing().overdue());
    let voters: BTreeSet<u64> = membership.voter_ids().filter(|id| *id != voter.id).collect();
    let mut learners: BTreeSet<u64> = membership.membership().learner_ids().collect();
    let address = |id: u64| membership.membership().get_node(&id).map_or("", |peer| &peer.rpc);
    let is_warm = async |id: u64| {
        let call = RaftCall::Vote(wire::pack(&request()));
        let payload = voter.network.call(id, address(id), call, within).await.ok();
        let response: Option<VoteResponse<u64>> = payload.and_then(|it| wire::unpack(&it).ok());
        response.is_some_and(|response| response.vote_granted)
    };
    // A voter that has kept running knows of any replacement, and so does one of all voters.
    if learners.is_empty()
        || voters.iter().all(|id| survey.contains_key(id))
        || join_all(survey.keys().copied().map(is_warm)).await.contains(&true)
    {
        learners.clear();
    }
    let calls = learners.iter().copied().map(|id| timeout(within, voter.ask(id, address(id))));
    survey.extend(join_all(calls).await.into_iter().flatten().flatten());
    awaited(&voters, &learners, &survey, voter.log().last())
}

/// The members with a longer log. Without any, the silent ones, if a learner is among them.
fn awaited(
    voters: &BTreeSet<u64>,
    learners: &BTreeSet<u64>,
    survey: &Survey,
    last: Option<LogId>,
) -> Vec<u64> {
    let ahead = survey.iter().filter(|(_, report)| report.is_some_and(|it| it.last > last));
    let ahead: Vec<u64> = ahead.map(|(id, _)| *id).collect();
    let is_silent = |id: &u64| !survey.contains_key(id);
    if ahead.is_empty() && learners.iter().any(is_silent) {
        return voters.union(learners).copied().filter(is_silent).collect();
    }
    ahead
}
