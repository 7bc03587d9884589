//! Drains partition leaders before a planned leader change, so that no `acks=1` record is lost. A
//! leader *drains* by sealing its log, which pauses writes, until its successor has caught up. A
//! *transfer* is the change of one partition's leader. One proposal can cause many transfers, and a
//! *handover* drains all of their leaders. [`Preparation`] decides which leaders to ask, and this
//! module makes the calls.
//!
//! A handover stores nothing until its Raft entry is written. If the controller fails or the
//! proposal is dropped before that, the seals expire and the leaders take writes again.
//!
//! A dry run applies a proposal to a copy of the state, to find the transfers that it causes.
//! Invariant: no other planned change is written between a proposal's last dry run and its commit.

use super::super::controller::proposer::{HandoverMode, ProposalResult, Proposer};
use super::super::peers::Peers;
use super::super::publisher::Publisher;
use super::super::state::handover::preparation::{
    APPROACH_MS, FORCED_MS, HandoverRequest, LeaderCall, Next, Preparation, Readiness,
};
use super::super::state::handover::stop::Collection;
use super::super::state::proposal::Proposal;
use super::super::state::{
    Command, ElectLeaders, ElectionKind, ElectionResult, RefusalKind, Response, State,
};
use super::super::{Error, wire};
use super::LocalNode;
use super::fencing_reasons::STOP_REASON;
use super::validator::while_leading;
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS};
use crate::messages::control::{ControlCall, ControlResponse};
use crate::state::events::Cause;
use crate::state::handover::{ApprovedTransfers, DueTransfers, PlannedChange, Transfer};
use futures::future::{join, join_all};
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::types::{BrokerEpoch, NodeId, PartitionIndex};
use purlin_rpc::ProbeResponse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

/// The time limit of `Handovers::prepare`, including its waits for the commit lock.
const PREPARE_TIMEOUT: Duration =
    Duration::from_millis(APPROACH_MS + FORCED_MS + CONTROL_CALL_MS_MAX);
/// For this long, a preferred election is tried again for the leaders that did not move.
const ELECTION_RETRY_PERIOD: Duration = Duration::from_secs(5);
/// The pause before another attempt to move the remaining leaders.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(500);
/// Leaders that cannot be moved cause one warning in this many attempts.
const ATTEMPTS_PER_WARNING: usize = 60;
const CALL_TIMEOUT: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX);
/// How long a leader waits within one call, first for its metadata and then for its successors.
pub(crate) const CALL_WAIT: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX / 4);
/// How often a drain is checked. Writes are paused meanwhile, so the interval adds to their pause.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Sends and serves the calls that drain partition leaders.
#[derive(Debug)]
pub(crate) struct Handovers {
    node_id: NodeId,
    publisher: Arc<Publisher>,
    peers: Arc<dyn Peers>,
    /// This node's replicas, once `attach` has provided them.
    local: OnceLock<Arc<dyn LocalNode>>,
    /// Held from a proposal's last check until its commit, but not while leaders drain.
    commit_lock: Mutex<()>,
    /// For each successor, the number of metadata entries that it is known to have applied to its
    /// replicas.
    reconciled: purlin_base::env::sync::Mutex<BTreeMap<NodeId, Arc<Mutex<u64>>>>,
}

impl Handovers {
    pub(crate) fn new(node_id: NodeId, publisher: Arc<Publisher>, peers: Arc<dyn Peers>) -> Self {
        let (local, commit_lock, reconciled) = Default::default();
        Self { node_id, publisher, peers, local, commit_lock, reconciled }
    }

    /// Provides access to this node's replicas, so that it can serve handover calls as a leader.
    pub(crate) fn attach(&self, local: Arc<dyn LocalNode>) {
        let _ = self.local.set(local);
    }

    /// Drains the leaders that `proposal` replaces. Returns the transfers that may go ahead, and
    /// the guard of `commit_lock`, which the caller keeps until the commit.
    pub(crate) async fn prepare(
        &self,
        proposer: &Proposer,
        proposal: &Proposal,
    ) -> Option<(ApprovedTransfers, MutexGuard<'_, ()>)> {
        (proposal.may_transfer() && self.publisher.image().state().can_hand_over()).then_some(())?;
        let began = Instant::now();
        let mut preparation = Preparation::default();
        let prepare = async {
            loop {
                let commit_lock = self.commit_lock.lock().await;
                let log_end = proposer.log.last().map_or(0, |last| last.index + 1);
                self.publisher.wait_applied(log_end).await;
                let image = self.publisher.image();
                let change = PlannedChange(proposal.clone());
                let base_image = Arc::clone(&image);
                let dry_run =
                    move || change.dry_run(base_image.state(), base_image.applied_count());
                let due = spawn::blocking("leader transfers", dry_run).await?;
                match preparation.next(elapsed_ms(began), image.state(), &due) {
                    Next::Query(leader_calls) => {
                        // The lock is released while the leaders drain. The state, and with it the
                        // successors, may change meanwhile, so the loop repeats the dry run.
                        drop(commit_lock);
                        self.call_leaders(&mut preparation, began, &leader_calls).await;
                    }
                    Next::Write(approved_transfers) => {
                        warn_of_undrained(&preparation, &due);
                        return Some((approved_transfers, commit_lock));
                    }
                }
            }
        };
        timeout(PREPARE_TIMEOUT, while_leading(proposer, prepare)).await.ok()?.ok()?
    }

    async fn call_leaders(
        &self,
        preparation: &mut Preparation,
        began: Instant,
        leader_calls: &[LeaderCall],
    ) {
        let mut calls = Vec::new();
        for leader_call in leader_calls {
            calls.push(self.call_leader(leader_call));
        }
        for (leader_call, responses) in leader_calls.iter().zip(join_all(calls).await) {
            for (transfer, response) in leader_call.transfers.iter().zip(responses) {
                preparation.record_response(
                    elapsed_ms(began),
                    leader_call.request,
                    *transfer,
                    response,
                );
            }
        }
    }

    /// Returns one response for each transfer, or none if the leader did not respond.
    async fn call_leader(&self, leader_call: &LeaderCall) -> Vec<Readiness> {
        let LeaderCall { leader, request, transfers } = leader_call;
        let image = self.publisher.image();
        let applied_count = image.applied_count();
        let Some(broker) = image.broker(*leader) else { return Vec::new() };
        if *leader == self.node_id {
            return self.serve(applied_count, *request, transfers).await;
        }
        // `Approach` asks whether the successor is close, without pausing writes. `Drain` seals the
        // log. `Collect` is a drain on behalf of a successor that is about to stop.
        let call = match (*request, transfers.clone()) {
            (HandoverRequest::Approach, transfers) => {
                ControlCall::Approach { applied_count, transfers }
            }
            (HandoverRequest::Drain, transfers) => {
                ControlCall::HandOver { applied_count, transfers }
            }
            (HandoverRequest::Collect(registration), transfers) => {
                ControlCall::Collect { applied_count, registration, transfers }
            }
        };
        let calling = self.peers.control(*leader, &broker.rpc, wire::pack(&call), CALL_TIMEOUT);
        match calling.await.and_then(|payload| wire::unpack(&payload)) {
            Ok(ControlResponse::Approaching(responses)) => responses,
            Ok(ControlResponse::HandingOver(pending)) => {
                let mut pending_transfers = BTreeSet::new();
                pending_transfers.extend(pending);
                let response = |transfer: &Transfer| {
                    if pending_transfers.contains(transfer) {
                        Readiness::Pending
                    } else {
                        Readiness::Ready
                    }
                };
                transfers.iter().map(response).collect()
            }
            _ if matches!(self.peers.probe(&broker.rpc).await, ProbeResponse::Refused) => {
                vec![Readiness::Unready; transfers.len()]
            }
            _ => {
                sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
                Vec::new()
            }
        }
    }

    /// Serves a handover call on the leader's side, for the partitions that this node leads after
    /// `applied_count` entries. It waits briefly for those that are not drained yet.
    pub(super) async fn serve(
        &self,
        applied_count: u64,
        request: HandoverRequest,
        transfers: &[Transfer],
    ) -> Vec<Readiness> {
        let Some(local) = self.local.get() else { return vec![Readiness::Ready; transfers.len()] };
        // This first waits for the node to open its replicas. Until then a missing replica counts
        // as pending, because it cannot be sealed and may begin to lead a moment later.
        let is_current =
            timeout(CALL_WAIT, self.publisher.wait_reconciled(applied_count)).await.is_ok();
        let if_absent = if is_current { Readiness::Ready } else { Readiness::Pending };
        let mut responses = vec![Readiness::Pending; transfers.len()];
        let poll = async {
            loop {
                for (transfer, response) in transfers.iter().zip(&mut responses) {
                    if *response == Readiness::Pending {
                        *response = local.hand_over(request, transfer).unwrap_or(if_absent);
                    }
                }
                if !responses.contains(&Readiness::Pending) {
                    break;
                }
                sleep(DRAIN_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(CALL_WAIT, poll).await;
        responses
    }

    /// Tells the running nodes that this one stops on purpose. That is needed if no controller has
    /// confirmed the stop, because the metadata then shows it as a crash. Leaders would go on
    /// acknowledging records that this node lacks, although it may be elected after its clean stop.
    async fn announce_stop(&self) {
        let image = self.publisher.image();
        let Some(local_broker) = image.broker(self.node_id) else { return };
        let call = ControlCall::Stopping(local_broker.id, local_broker.epoch);
        let mut calls = Vec::new();
        for peer in image.brokers().filter(|peer| peer.id != local_broker.id && !peer.fenced) {
            calls.push(self.peers.control(peer.id, &peer.rpc, wire::pack(&call), CALL_TIMEOUT));
        }
        // Errors are ignored, because a peer that does not respond has failed or has stopped too.
        join_all(calls).await;
    }

    /// Records another node's announcement that it stops on purpose.
    pub(super) async fn note_stop(&self, node: NodeId, epoch: BrokerEpoch) {
        let Some(local) = self.local.get().cloned() else { return };
        let publisher = Arc::clone(&self.publisher);
        let note = move || local.note_stop(node, epoch, &|| publisher.image());
        spawn::blocking("stop of a peer", note).await;
    }

    /// The number of metadata entries that `node` is known to have applied to its replicas. All
    /// callers share one counter for each node.
    pub(crate) fn reconciled_count_of(&self, node: NodeId) -> Arc<Mutex<u64>> {
        let mut counts = self.reconciled.lock();
        Arc::clone(counts.entry(node).or_default())
    }

    /// Lets this node's replicas catch up before it stops, by draining their leaders. This node may
    /// have to succeed those leaders when the cluster starts again, and then needs their last
    /// records. It takes at most `collection.within_ms`.
    pub(crate) async fn collect_last_records(&self, collection: Collection) {
        let Collection { transfers, within_ms, must_announce } = collection;
        let announce = async {
            if must_announce {
                self.announce_stop().await;
            }
        };
        let drain = async {
            let began = Instant::now();
            let due = DueTransfers { optional: Vec::new(), forced: transfers };
            let mut preparation = Preparation::collecting(within_ms);
            loop {
                let next =
                    preparation.next(elapsed_ms(began), self.publisher.image().state(), &due);
                let Next::Query(leader_calls) = next else { break };
                self.call_leaders(&mut preparation, began, &leader_calls).await;
            }
        };
        let _ = timeout(Duration::from_millis(within_ms), join(announce, drain)).await;
    }
}

fn elapsed_ms(began: Instant) -> u64 {
    u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX)
}

fn warn_of_undrained(preparation: &Preparation, due: &DueTransfers) {
    let partitions = preparation.undrained(&due.forced);
    if partitions > 0 {
        purlin_base::warn!(
            partitions,
            "leaders did not hand over in time; the last records written with acks=1 may be lost"
        );
    }
}

/// Holds a preferred election. The partitions that are ready get their leaders at once, and the
/// others are tried again for a while.
pub(super) async fn elect_preferred(
    proposer: &Proposer,
    elect: ElectLeaders,
    within: Duration,
) -> Result<ProposalResult, Error> {
    let began = Instant::now();
    let mut written = proposer.write(Command::ElectLeaders(elect), within).await?;
    while let Response::ElectLeaders(results) = &mut written.response {
        let unmoved = settle_results_and_list_retries(proposer.publisher.image().state(), results);
        if unmoved.is_empty() {
            break;
        }
        if began.elapsed() >= ELECTION_RETRY_PERIOD {
            let partitions = unmoved.len();
            purlin_base::warn!(
                partitions,
                "leaders stay, because their preferred replicas are behind"
            );
            break;
        }
        sleep(ATTEMPT_PAUSE).await;
        let elect = ElectLeaders { kind: ElectionKind::Preferred, partitions: Some(unmoved) };
        // Whatever happens to this attempt, the caller must learn the results of the earlier ones.
        let Ok(ProposalResult { applied_count, .. }) =
            proposer.write(Command::ElectLeaders(elect), within).await
        else {
            break;
        };
        let _ = timeout(CALL_TIMEOUT, proposer.publisher.wait_applied(applied_count)).await;
        written.applied_count = applied_count;
    }
    Ok(written)
}

/// Goes through the elections that were refused because the preferred replica was not available. If
/// that replica leads by now, the result is changed to a success. Returns those of the other
/// partitions that are worth another attempt.
fn settle_results_and_list_retries(
    state: &State,
    results: &mut [ElectionResult],
) -> Vec<(String, PartitionIndex)> {
    let mut unmoved = Vec::new();
    for ElectionResult { topic, partition, outcome } in results {
        let kind = outcome.as_ref().err().map(|refusal| refusal.kind);
        if kind != Some(RefusalKind::PreferredLeaderNotAvailable) {
            continue;
        }
        let current = state.topic_by_name(topic).and_then(|topic| topic.partition(*partition));
        if current.is_some_and(|current| current.leader == current.replicas.first().copied()) {
            *outcome = Ok(());
        } else {
            unmoved.push((topic.clone(), *partition));
        }
    }
    state.retain_electable(&mut unmoved);
    unmoved
}

/// A node's drain or a reassignment leaves a leader in place if its successor is not ready. This
/// task moves such leaders once their successors are ready. It runs for one term of this
/// controller, until it is aborted.
pub(super) async fn retry_postponed(proposer: Arc<Proposer>) {
    let mut attempt = 0;
    let mut applied_count_without_work = None;
    loop {
        coalesced_timer::sleep(ATTEMPT_PAUSE).await;
        let image = proposer.publisher.image();
        let applied_count = Some(image.applied_count());
        if applied_count_without_work == applied_count {
            continue;
        }
        let find = move || PlannedChange::postponed(image.state(), attempt);
        let Some(PlannedChange(proposal)) =
            spawn::blocking("postponed moves", find).await.flatten()
        else {
            applied_count_without_work = applied_count;
            attempt = 0;
            continue;
        };
        attempt += 1;
        match proposer.handovers.prepare(&proposer, &proposal).await {
            Some((approved_transfers, _commit_lock)) if !approved_transfers.is_empty() => {
                let commit = proposer.commit(
                    proposal,
                    HandoverMode::Immediate(approved_transfers),
                    CALL_TIMEOUT,
                );
                if let Err(error) = commit.await {
                    purlin_base::info!(%error, "leaders were not moved; trying again");
                }
            }
            _ if attempt % ATTEMPTS_PER_WARNING == 1 => {
                purlin_base::warn!("a drain or a reassignment waits for followers that are behind");
            }
            _ => {}
        }
    }
}

/// Makes the transfers that a stopping leader asks for.
pub(super) async fn pass_on(
    proposer: &Proposer,
    transfers: &[Transfer],
) -> Result<ProposalResult, Error> {
    let (change, approved_transfers) =
        PlannedChange::for_stopping_leader(proposer.publisher.image().state(), transfers);
    let stopping = transfers.first().map(|transfer| (transfer.leader, STOP_REASON.to_owned()));
    let mode = HandoverMode::Immediate(approved_transfers);
    Cause::of_nodes(Vec::from_iter(stopping))
        .scope(proposer.commit(change.0, mode, CALL_TIMEOUT))
        .await
}
