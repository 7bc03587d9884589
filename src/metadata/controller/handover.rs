//! Has leaders drain their logs before a planned change takes their partitions away.
//!
//! Nothing of a handover is stored. If its controller fails or its proposal is dropped, the leaders'
//! seals expire.
//!
//! Invariant: unless the time runs out, a proposal is written only once every transfer that it makes is
//! drained, and no other planned change is written between that check and its commit.

use super::super::peers::Peers;
use super::super::proposer::Proposer;
use super::super::publisher::Publisher;
use super::super::state::handover::{self, Transfer};
use super::super::state::proposal::Proposal;
use super::super::{Handle, wire};
use super::LocalNode;
use super::messages::{ControlAnswer, ControlCall};
use super::validator::while_leading;
use crate::env::spawn;
use crate::limits::recovery::BATCH_PARTITIONS_MAX;
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS};
use crate::rpc::Alive;
use crate::types::{BrokerEpoch, NodeId};
use futures::future::{BoxFuture, join, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};

/// For leaders that do not respond. One that does gives up on its successor a little sooner.
const HANDOVER_MAX: Duration = Duration::from_secs(6);
const CALL_TIMEOUT: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX);
/// How long a leader waits within one call, first for its metadata and then for its successors.
const CALL_WAIT: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX / 4);
/// Writes are paused meanwhile, so this adds to their gap.
const POLL: Duration = Duration::from_millis(1);

/// Both sides of the calls that drain leaders.
#[derive(Debug)]
pub(in crate::metadata) struct Handovers {
    node_id: NodeId,
    publisher: Arc<Publisher>,
    peers: Arc<dyn Peers>,
    local: OnceLock<Arc<dyn LocalNode>>,
    /// Held from a proposal's last check until its commit, but not while leaders drain.
    turn: Mutex<()>,
    /// How many entries each successor's partitions are known to follow.
    taken_up: std::sync::Mutex<BTreeMap<NodeId, Arc<Mutex<u64>>>>,
}

impl Handovers {
    pub(in crate::metadata) fn new(
        node_id: NodeId,
        publisher: Arc<Publisher>,
        peers: Arc<dyn Peers>,
    ) -> Self {
        let (local, turn, taken_up) = Default::default();
        Self { node_id, publisher, peers, local, turn, taken_up }
    }

    pub(super) fn attach(&self, local: Arc<dyn LocalNode>) {
        let _ = self.local.set(local);
    }

    /// Drains the leaders that `proposal` replaces. The caller keeps the guard until the commit.
    pub(in crate::metadata) async fn prepare(
        &self,
        proposer: &Proposer,
        proposal: &Proposal,
    ) -> Option<MutexGuard<'_, ()>> {
        (proposal.may_transfer() && self.publisher.image().state().hands_over()).then_some(())?;
        let (mut drained, mut due) = (BTreeSet::new(), Vec::new());
        let prepare = async {
            loop {
                let turn = self.turn.lock().await;
                let log_end = proposer.log.last().map_or(0, |last| last.index + 1);
                self.publisher.wait_applied(log_end).await;
                let (image, proposal) = (self.publisher.image(), proposal.clone());
                let rehearse = move || proposal.transfers(image.state(), image.applied_count());
                due = spawn::blocking("leader transfers", rehearse).await?;
                due.retain(|transfer| drained.insert(*transfer));
                if due.is_empty() {
                    return Some(turn);
                }
                // The state may change meanwhile, and with it the successors.
                drop(turn);
                self.drain(&mut due).await;
                due.clear();
            }
        };
        let prepared = timeout(HANDOVER_MAX, while_leading(proposer, prepare)).await;
        if prepared.is_err() && !due.is_empty() {
            purlin_base::warn!(
                partitions = due.len(),
                "leaders did not hand over in time; the last records written with acks=1 may be lost"
            );
        }
        prepared.ok()?.ok()?
    }

    async fn drain(&self, transfers: &mut [Transfer]) {
        transfers.sort_unstable();
        let mut calls = Vec::new();
        for of_leader in transfers.chunk_by(|one, other| one.leader == other.leader) {
            for batch in of_leader.chunks(BATCH_PARTITIONS_MAX) {
                calls.push(self.drain_leader(batch.to_vec()));
            }
        }
        join_all(calls).await;
    }

    /// Asks the one leader of `pending` until it has drained them all, or is gone.
    async fn drain_leader(&self, mut pending: Vec<Transfer>) {
        while let Some(leader) = pending.first().map(|transfer| transfer.leader) {
            let image = self.publisher.image();
            let applied_count = image.applied_count();
            let Some(broker) = image.broker(leader).filter(|broker| !broker.fenced) else { return };
            // A fenced successor fetches no more, and another will be chosen.
            pending.retain(|transfer| image.is_alive(transfer.successor));
            if leader == self.node_id {
                pending = self.serve(applied_count, pending).await;
                continue;
            }
            let call = ControlCall::HandOver { applied_count, transfers: pending.clone() };
            let calling = self.peers.control(leader, &broker.rpc, wire::pack(&call), CALL_TIMEOUT);
            let response = calling.await.and_then(|payload| wire::unpack(&payload));
            if let Ok(ControlAnswer::HandingOver(rest)) = response {
                pending = rest;
            } else if matches!(self.peers.probe(&broker.rpc).await, Alive::Refused) {
                return;
            } else {
                sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
            }
        }
    }

    /// Seals partitions that this node leads after so many entries. Returns those not yet drained.
    pub(super) async fn serve(&self, applied_count: u64, mut rest: Vec<Transfer>) -> Vec<Transfer> {
        let Some(local) = self.local.get() else { return Vec::new() };
        // A partition that is not open yet could not be sealed.
        let _ = timeout(CALL_WAIT, self.publisher.wait_taken_up(applied_count)).await;
        let drain = async {
            loop {
                rest.retain(|transfer| !local.hand_over(transfer));
                if rest.is_empty() {
                    break;
                }
                sleep(POLL).await;
            }
        };
        let _ = timeout(CALL_WAIT, drain).await;
        rest
    }

    /// Tells the running nodes that this one stops, which the metadata will show as a failure.
    async fn announce_stop(&self) {
        let image = self.publisher.image();
        let Some(own) = image.broker(self.node_id) else { return };
        let call = ControlCall::Stopping(own.id, own.epoch);
        let mut calls = Vec::new();
        for peer in image.brokers().filter(|peer| peer.id != own.id && !peer.fenced) {
            calls.push(self.peers.control(peer.id, &peer.rpc, wire::pack(&call), CALL_TIMEOUT));
        }
        // A peer that does not respond has failed, or has stopped too.
        join_all(calls).await;
    }

    pub(super) async fn note_stop(&self, node: NodeId, epoch: BrokerEpoch) {
        let Some(local) = self.local.get().cloned() else { return };
        let publisher = Arc::clone(&self.publisher);
        let note = move || local.note_stop(node, epoch, &|| publisher.image());
        spawn::blocking("stop of a peer", note).await;
    }

    fn taken_up_by(&self, node: NodeId) -> Arc<Mutex<u64>> {
        let mut all = self.taken_up.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(node).or_default())
    }
}

impl Handle {
    /// If the quorum ends with this node's stop, has the remaining leaders drain to it. They can no
    /// longer hand over, and this node may be elected in their absence when the cluster starts again.
    /// The same goes for a leader that this stop leaves in the minority, and for all leaders unless the
    /// controller has confirmed the stop.
    #[doc(hidden)]
    pub fn collect_last_records(&self, is_confirmed: bool) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let handovers = self.control_service().handovers();
            let (own, mut changes) = (handovers.node_id, self.subscribe());
            // The controller's permission to stop runs ahead of the ISRs that result from it.
            let left = async {
                while changes.next().await.is_some_and(|(image, _)| image.state().is_active(own)) {}
            };
            let has_left = is_confirmed && timeout(CALL_TIMEOUT, left).await.is_ok();
            let (image, voters) = (self.image(), self.status().voters);
            let state = image.state();
            let staying = voters.iter().filter(|id| **id != own && state.is_active(**id)).count();
            if state.hands_over() {
                let mut transfers = handover::towards(state, own);
                if has_left && 2 * staying > voters.len() {
                    transfers.retain(|it| state.is_left_in_minority(it.topic_id, it.partition));
                }
                let announce = async {
                    if !has_left {
                        handovers.announce_stop().await;
                    }
                };
                let _ =
                    timeout(HANDOVER_MAX, join(announce, handovers.drain(&mut transfers))).await;
            }
        })
    }

    /// As [`Self::wait_taken_up`], for the many writes that wait for one successor: they share a call.
    #[doc(hidden)]
    pub fn wait_for_successor(&self, node: NodeId, applied_count: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let known = self.control_service().handovers().taken_up_by(node);
            let mut known = known.lock().await;
            if *known < applied_count && self.wait_taken_up(node, applied_count, CALL_WAIT).await {
                *known = applied_count;
            }
        })
    }
}
