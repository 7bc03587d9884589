//! Whom a voter hears before it stands for election after a start (decision 021).
//!
//! A replaced voter does not know that it was replaced, and a rolled-back one has forgotten it.
//! Together they look like a quorum. Only the other nodes can tell them otherwise.
//! A quorum of voters that stopped cleanly has forgotten nothing, and need not wait for them.

use super::super::peers::RaftCall;
use super::super::wire;
use super::clean_stop::CleanStop;
use super::log_store::LogView;
use super::rules::{self, Survey};
use super::types::Vote;
use super::voter::Voter;
use crate::env::rng;
use crate::env::running::RunningInstant;
use crate::env::sync::Mutex;
use crate::limits::quorum::RANDOM_TERMS_MAX;
use crate::limits::recovery::{WAIT_FOR_VOTER_MS, WAIT_FOR_WITNESS_MS};
use crate::types::TimestampMs;
use crate::types::mutant::Planted;
use futures::future::join_all;
use openraft::raft::{VoteRequest, VoteResponse};
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// Lasts until this process has led, or has caught up with a leader.
#[derive(Debug, Default)]
pub(super) struct ColdStart {
    is_over: AtomicBool,
    /// When a quorum first supported this voter.
    since: OnceLock<RunningInstant>,
    awaited: Mutex<Vec<u64>>,
    audience: OnceLock<Audience>,
    /// The nodes that served when this one stopped.
    serving: OnceLock<BTreeSet<u64>>,
    /// How the previous run ended, if cleanly.
    stop: Option<CleanStop>,
    random_term: OnceLock<u64>,
}

/// The values of `purlin.metadata.cold.start.quorum`.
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
    /// Whether a quorum stopped cleanly, and no later run of its voters is known.
    is_clean: bool,
    silent_voters: Vec<u64>,
    silent_learners: Vec<u64>,
}

impl Hearing {
    fn awaited(self, audience: Audience, waited: Duration) -> Vec<u64> {
        if self.is_contradicted || (audience == Audience::All && !self.silent_voters.is_empty()) {
            [self.silent_voters, self.silent_learners].concat()
        } else if waited >= Duration::from_millis(WAIT_FOR_WITNESS_MS) {
            Vec::new()
        } else if self.is_clean
            || (self.silent_learners.is_empty()
                && (!self.is_staggered || waited >= Duration::from_millis(WAIT_FOR_VOTER_MS)))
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

/// Another such request. It is granted during a cold start that follows a clean stop.
pub(super) fn stop_request() -> VoteRequest<u64> {
    VoteRequest::new(Vote::new(0, 2), None)
}

impl ColdStart {
    pub(super) fn after(stop: Option<CleanStop>) -> Self {
        Self { stop, ..Self::default() }
    }

    /// The clean stop before this cold start, while that lasts.
    pub(super) fn stop(&self) -> Option<CleanStop> {
        self.stop.filter(|_| !self.is_over())
    }

    /// The term to go on from while a member is absent. If this directory is an old copy, the absent
    /// member may know a run with the same terms and leaders, whose entries Raft would take for these.
    pub(super) fn fresh_term(&self, present: u64, now: TimestampMs) -> Option<u64> {
        let random = || present + u64::from(rng::positive_i32().unsigned_abs()) % RANDOM_TERMS_MAX;
        (!self.is_over()).then(|| match self.stop {
            Some(stop) => stop.fresh_term(now),
            None => *self.random_term.get_or_init(random),
        })
    }

    /// What a clean stop records now. A run that has met no leader knows no more than the one
    /// before it, or else a restart would turn any old copy into a trusted one.
    pub(super) fn next_stop(&self, log: &LogView, now: TimestampMs) -> Option<CleanStop> {
        match self.is_over() {
            true => Some(CleanStop::of(log, now)),
            false => self.stop.map(|stop| stop.carried_to(log)),
        }
    }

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
        let awaited = self.awaited.lock();
        if self.is_over() { Vec::new() } else { awaited.clone() }
    }

    /// Whether `voter`, which has a quorum in `survey`, may stand.
    pub(super) async fn permits(&self, voter: &Voter, survey: &Survey) -> bool {
        let waited = self.since.get_or_init(RunningInstant::now).elapsed();
        let audience = self.audience.get().copied().unwrap_or_default();
        if self.is_over()
            || audience == Audience::Majority
            || Planted::ColdStartUnchecked.is_active()
        {
            return true;
        }
        let awaited = hear(voter, survey).await.awaited(audience, waited);
        let mut known = self.awaited.lock();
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
    let send = async |id: u64, request: VoteRequest<u64>| {
        let address = &membership.membership().get_node(&id)?.rpc;
        let call = voter.network.call(id, address, RaftCall::Vote(wire::pack(&request)), within);
        wire::unpack::<VoteResponse<u64>>(&timeout(within, call).await.ok()?.ok()?).ok()
    };
    let ask = |id: u64| send(id, request());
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
    let learners = membership.membership().learner_ids();
    let learners: Vec<u64> = learners.filter(|id| !voter.is_known_as_diverged(*id)).collect();
    let responses = join_all(learners.iter().copied().map(&ask)).await;
    let is_contradicted = responses.iter().flatten().any(|it| it.last_log_id > last);
    let silent = learners.iter().zip(&responses).filter(|(_, response)| response.is_none());
    let applied = voter.raft.data_metrics().borrow().last_applied;
    let served = |id: &u64| voter.cold_start.serving.get().is_some_and(|all| all.contains(id));
    let one_left_early = !survey.keys().chain([&voter.id]).all(served)
        || survey.values().flatten().any(|report| report.last < applied);
    let mut clean = BTreeSet::new();
    if voter.cold_start.stop().is_some() {
        clean.insert(voter.id);
        for (id, report) in survey {
            if report.is_some_and(|it| !it.rolled_back)
                && send(*id, stop_request()).await.is_some_and(|it| it.vote_granted)
            {
                clean.insert(*id);
            }
        }
    }
    Hearing {
        longer,
        is_clean: rules::is_quorum(&voter.voters(), |id| clean.contains(&id)),
        is_contradicted,
        is_staggered: one_left_early && silent_voters.iter().any(served),
        silent_voters,
        silent_learners: silent.map(|(id, _)| *id).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clean_stops_end_only_the_waits_that_rest_on_silence() {
        let hearing = |is_clean| Hearing {
            is_clean,
            is_staggered: true,
            silent_voters: vec![2],
            silent_learners: vec![4],
            ..Hearing::default()
        };
        for (hearing, audience, awaited) in [
            (hearing(true), Audience::Known, &[][..]),
            (hearing(false), Audience::Known, &[2_u64, 4]),
            (hearing(true), Audience::All, &[2, 4]),
            (Hearing { is_contradicted: true, ..hearing(true) }, Audience::Known, &[2, 4]),
            (Hearing { longer: vec![3], ..hearing(true) }, Audience::Known, &[3]),
        ] {
            assert_eq!(hearing.awaited(audience, Duration::ZERO), awaited);
        }
    }
}
