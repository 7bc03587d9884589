//! Whom a voter hears before it stands for election after a start (decision 021).
//!
//! A replaced voter does not know that it was replaced, and a rolled-back one has forgotten it.
//! Together they look like a quorum. Only the other nodes can tell them otherwise.

use super::super::peers::RaftCall;
use super::super::wire;
use super::rules::Survey;
use super::types::Vote;
use super::voter::Voter;
use crate::limits::recovery::{WAIT_FOR_VOTER_MS, WAIT_FOR_WITNESS_MS};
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
    audience: OnceLock<Audience>,
    /// The nodes that served when this one stopped.
    serving: OnceLock<BTreeSet<u64>>,
}

/// The values of [`COLD_START`](crate::metadata::state::configs::COLD_START).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Audience {
    Majority,
    #[default]
    Known,
    All,
}

/// The members that could know of a replacement.
#[derive(Debug, Default)]
struct Hearing {
    /// Voters with a longer log.
    longer: Vec<u64>,
    /// Whether a learner has a change of members that this voter lacks.
    is_contradicted: bool,
    /// Whether the group went on with a silent voter, and without one of those present.
    is_staggered: bool,
    silent_voters: Vec<u64>,
    silent_learners: Vec<u64>,
}

impl Hearing {
    fn awaited(self, audience: Audience, waited: Duration) -> Vec<u64> {
        if self.is_contradicted || (audience == Audience::All && !self.silent_voters.is_empty()) {
            [self.silent_voters, self.silent_learners].concat()
        } else if waited >= Duration::from_millis(WAIT_FOR_WITNESS_MS) {
            Vec::new()
        } else if self.silent_learners.is_empty()
            && (!self.is_staggered || waited >= Duration::from_millis(WAIT_FOR_VOTER_MS))
        {
            self.longer
        } else {
            [self.silent_voters, self.silent_learners].concat()
        }
    }
}

/// A vote request for term 0, which older releases reject. It is granted once the cold start is
/// over, and the response names the last change of members.
pub(super) fn request() -> VoteRequest<u64> {
    VoteRequest::new(Vote::new(0, 1), None)
}

impl ColdStart {
    pub(super) fn configure(&self, setting: &str) {
        self.audience.get_or_init(|| match setting.trim().to_ascii_lowercase().as_str() {
            "majority" => Audience::Majority,
            "all" => Audience::All,
            _ => Audience::Known,
        });
    }

    pub(super) fn remember_serving(&self, nodes: impl Iterator<Item = u64>) {
        self.serving.get_or_init(|| nodes.collect());
    }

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
        let audience = self.audience.get().copied().unwrap_or_default();
        if self.is_over()
            || audience == Audience::Majority
            || Planted::ColdStartUnchecked.is_active()
        {
            return true;
        }
        let awaited = hear(voter, survey).await.awaited(audience, waited);
        let mut known = self.awaited.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != awaited && !awaited.is_empty() {
            purlin_base::info!(nodes = ?awaited, "waiting for nodes that may have newer metadata");
        }
        *known = awaited;
        known.is_empty()
    }
}

async fn hear(voter: &Voter, survey: &Survey) -> Hearing {
    let (membership, last, within) =
        (voter.membership(), voter.log().last(), voter.timing().overdue());
    let ask = async |id: u64| {
        let address = &membership.membership().get_node(&id)?.rpc;
        let call = voter.network.call(id, address, RaftCall::Vote(wire::pack(&request())), within);
        wire::unpack::<VoteResponse<u64>>(&timeout(within, call).await.ok()?.ok()?).ok()
    };
    let longer = survey.iter().filter(|(_, report)| report.is_some_and(|it| it.last > last));
    let longer = longer.map(|(id, _)| *id).collect();
    let silent_voters: Vec<u64> =
        membership.voter_ids().filter(|id| *id != voter.id && !survey.contains_key(id)).collect();
    // One of all voters knows of any replacement, and so does one that has kept running.
    if silent_voters.is_empty()
        || join_all(survey.keys().copied().map(&ask))
            .await
            .iter()
            .flatten()
            .any(|it| it.vote_granted)
    {
        return Hearing { longer, ..Hearing::default() };
    }
    let learners: Vec<u64> = membership.membership().learner_ids().collect();
    let responses = join_all(learners.iter().copied().map(&ask)).await;
    let is_contradicted = responses.iter().flatten().any(|it| it.last_log_id > last);
    let silent = learners.iter().zip(&responses).filter(|(_, response)| response.is_none());
    let applied = voter.raft.data_metrics().borrow().last_applied;
    let served = |id: &u64| voter.cold_start.serving.get().is_some_and(|all| all.contains(id));
    let one_left_early = !survey.keys().chain([&voter.id]).all(served)
        || survey.values().flatten().any(|report| report.last < applied);
    Hearing {
        longer,
        is_contradicted,
        is_staggered: one_left_early && silent_voters.iter().any(served),
        silent_voters,
        silent_learners: silent.map(|(id, _)| *id).collect(),
    }
}
