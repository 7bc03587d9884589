//! The controller's task that moves replicas to even out the nodes.
//!
//! [`Driver`] decides. This module collects the replicas' sizes for it, and proposes its steps.

mod healer;

use super::super::controller::proposer::{ProposalResult, Proposer};
use super::super::peers::Peers;
use super::super::raft::Contacts;
use super::super::state::State;
use super::super::state::handover::preparation::{HandoverRequest, Readiness};
use super::super::state::proposal::Extension;
use super::super::state::rebalance::{
    Action, Change, Driver, LinkPause, Plan, Sizes, is_rebuilding,
};
use super::super::{Error, Image, wire};
use crate::limits::rebalance::STEP_MS;
use crate::limits::{CONTROL_CALL_MS_MAX, METADATA_PROPOSAL_TIMEOUT_MS};
use crate::messages::control::{ControlCall, ControlResponse, ReplicaSizes};
use crate::state::configs::{StaticConfigs, defaults};
use crate::state::handover::Transfer;
use purlin_admin_api::rebalance::{HealingStatus, Query, Reply};
use purlin_base::env::running::RunningInstant;
use purlin_base::env::sync::Mutex;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::types::{BrokerEpoch, NodeId, Offset, TopicPartition};
use purlin_settings::broker::REBALANCE_AUTO_ENABLE;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::timeout;

const CALL_TIMEOUT: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX);
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);

/// Access to this node's replicas and settings, which live in crates above this one.
pub trait LocalNode: Send + Sync + fmt::Debug {
    /// The size of each replica on this node. The call may wait for the disk.
    fn replica_sizes(&self) -> ReplicaSizes;

    /// The high watermark of this node's replica, if it has one. The call may wait for the disk.
    fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset>;

    /// Serves one step of a planned leader change, and says whether the successor is ready. Returns
    /// `None` if this node does not have the replica. Never blocks.
    fn hand_over(&self, request: HandoverRequest, transfer: &Transfer) -> Option<Readiness>;

    /// Records that another node is stopping on purpose, under this broker epoch. The call may wait
    /// for the disk.
    fn note_stop(&self, node: NodeId, epoch: BrokerEpoch, image: &dyn Fn() -> Arc<Image>);

    /// The node's static configs, including changes from reloads.
    fn statics(&self) -> Arc<StaticConfigs>;
}

/// Feeds a [`Driver`] and proposes what it decides.
#[derive(Debug)]
pub(crate) struct Rebalancer {
    /// This node's Raft member, through which the steps are proposed.
    proposer: Arc<Proposer>,
    peers: Arc<dyn Peers>,
    /// What is known of the other nodes, including which network links are broken.
    contacts: Arc<Contacts>,
    /// This node's replicas and settings, once `attach` has been called.
    node: OnceLock<Arc<dyn LocalNode>>,
    /// The status of self-healing after its latest step. It is current only on the controller.
    /// Self-healing replaces dead nodes, relieves full disks and spreads replicas over racks.
    healing: Mutex<HealingStatus>,
}

impl Rebalancer {
    pub(super) fn new(
        proposer: Arc<Proposer>,
        peers: Arc<dyn Peers>,
        contacts: Arc<Contacts>,
    ) -> Arc<Self> {
        Arc::new(Self {
            proposer,
            peers,
            contacts,
            node: OnceLock::new(),
            healing: Mutex::default(),
        })
    }

    /// Runs rebalancing and self-healing for one term of this controller, until it is aborted.
    pub(super) async fn drive(self: Arc<Self>) {
        tokio::join!(self.rebalance(), self.heal());
    }

    async fn rebalance(&self) {
        let began = RunningInstant::now();
        let mut driver = Driver::default();
        let mut pause = LinkPause::default();
        loop {
            coalesced_timer::sleep(Duration::from_millis(STEP_MS)).await;
            // No step is taken before `attach`, because the node's own settings are not known yet.
            if self.node.get().is_none() {
                continue;
            }
            let image = self.proposer.publisher.image();
            let now_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            // An automatic rebalance pauses for a while after a network link between nodes breaks.
            if pause.holds(now_ms, image.state(), &self.contacts.links()) {
                continue;
            }
            let automatic =
                image.state().rebalancing().starts_on_join(self.auto_enable_setting(image.state()))
                    && !is_rebuilding(&self.healing.lock().down);
            match driver.next(now_ms, image.state(), automatic) {
                Action::Wait => {}
                Action::Plan => {
                    if let Some(plan) = self.compute_from_sizes(Plan::new).await {
                        driver.planned(
                            plan.avoiding_broken_links(&self.contacts.links(), image.state()),
                        );
                    }
                }
                Action::Propose(change) => {
                    if let Err(error) = self.propose(change).await {
                        purlin_base::info!(%error, "a rebalance step was not committed; planning again");
                        driver = Driver::default();
                    }
                }
            }
        }
    }

    /// Commits one change of the rebalancing, and logs it if a rebalance began or changed its
    /// state.
    pub(super) async fn propose(&self, change: Change) -> Result<ProposalResult, Error> {
        let status = || self.proposer.publisher.image().state().rebalance_status(None);
        let before = status();
        let written = self.proposer.write(Extension::Rebalance(change), PROPOSAL_TIMEOUT).await?;
        let applied = self.proposer.publisher.wait_applied(written.applied_count);
        let _ = timeout(CALL_TIMEOUT, applied).await;
        let after = status();
        if (after.run, after.state) != (before.run, before.state) {
            purlin_base::info!(
                run = after.run, state = ?after.state, automatic = after.automatic,
                partitions = after.done.partitions, bytes = after.done.bytes, "rebalance"
            );
        }
        Ok(written)
    }

    /// The configured value of the setting that enables automatic rebalances, or `None` if it is
    /// not set.
    fn auto_enable_setting(&self, state: &State) -> Option<bool> {
        let statics = self.statics();
        REBALANCE_AUTO_ENABLE.given(&defaults::layers(state, self.proposer.node_id, &statics))
    }

    fn statics(&self) -> Arc<StaticConfigs> {
        self.node.get().map(|node| node.statics()).unwrap_or_default()
    }

    pub(super) async fn local_sizes(&self) -> Option<ReplicaSizes> {
        let node = Arc::clone(self.node.get()?);
        let sizes = spawn::blocking("replica sizes", move || node.replica_sizes());
        timeout(CALL_TIMEOUT, sizes).await.ok()?
    }

    /// The high watermarks of this node's replicas. The list is empty while the node is starting or
    /// its disk is slow.
    pub(super) async fn local_high_watermarks(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Vec<Option<Offset>> {
        let Some(node) = self.node.get().cloned() else { return Vec::new() };
        let read =
            move || partitions.iter().map(|partition| node.high_watermark(partition)).collect();
        let watermarks = timeout(CALL_TIMEOUT, spawn::blocking("high watermarks", read)).await;
        watermarks.ok().flatten().unwrap_or_default()
    }

    async fn sizes_on(&self, node: NodeId, address: &str) -> Option<ReplicaSizes> {
        if node == self.proposer.node_id {
            return self.local_sizes().await;
        }
        let call = wire::pack(&ControlCall::ReplicaSizes);
        match wire::unpack(&self.peers.control(node, address, call, CALL_TIMEOUT).await.ok()?) {
            Ok(ControlResponse::ReplicaSizes(sizes)) => sizes,
            _ => None,
        }
    }

    /// Asks every unfenced broker for its replicas' sizes. That includes brokers that were demoted
    /// for a bad disk, which may hold a partition's only replica. An active broker that gives no
    /// sizes is reported as `None`, and an inactive one as an empty list.
    async fn size_reports(&self) -> Vec<Option<ReplicaSizes>> {
        let image = self.proposer.publisher.image();
        let mut calls = Vec::new();
        for broker in image.state().brokers().filter(|broker| !broker.fenced) {
            calls.push(async move {
                let report = self.sizes_on(broker.id, &broker.rpc).await;
                report.or_else(|| (!broker.is_active()).then(Vec::new))
            });
        }
        futures::future::join_all(calls).await
    }

    /// Collects the sizes, then runs `work` off the async threads.
    async fn compute_from_sizes<T: Send + 'static>(
        &self,
        work: fn(&State, &Sizes) -> T,
    ) -> Option<T> {
        let reports = self.size_reports().await;
        let image = self.proposer.publisher.image();
        spawn::blocking("rebalance plan", move || {
            let mut sizes = Sizes::default();
            reports.into_iter().for_each(|report| sizes.add(report));
            work(image.state(), &sizes)
        })
        .await
    }

    /// Gives the task access to this node's replicas and settings. It takes no step before that.
    pub(crate) fn attach(&self, node: Arc<dyn LocalNode>) {
        let _ = self.node.set(node);
    }

    /// The high watermarks of partitions on another node, in order; none if it does not respond.
    pub(crate) async fn high_watermarks_on(
        &self,
        node: NodeId,
        partitions: Vec<TopicPartition>,
    ) -> Vec<Option<Offset>> {
        let Some(address) =
            self.proposer.publisher.image().broker(node).map(|broker| broker.rpc.clone())
        else {
            return Vec::new();
        };
        let call = wire::pack(&ControlCall::HighWatermarks(partitions));
        let response = self.peers.control(node, &address, call, CALL_TIMEOUT).await;
        match response.as_ref().map(wire::unpack) {
            Ok(Ok(ControlResponse::HighWatermarks(watermarks))) => watermarks,
            _ => Vec::new(),
        }
    }

    /// Responds to a tool's query from this node's metadata.
    pub(crate) async fn query(&self, query: Query) -> Reply {
        let image = self.proposer.publisher.image();
        let state = image.state();
        match query {
            Query::Status => {
                let mut status = state.rebalance_status(self.auto_enable_setting(state));
                status.healing = self.healing_status();
                Reply::Status(status)
            }
            // A pin keeps a partition from being moved automatically. A soft pin stops only
            // rebalancing, and a hard pin stops other automatic moves too.
            Query::Pins { topic } => {
                let pins = state.topic_by_name(&topic).into_iter().flat_map(|topic| topic.pinned());
                Reply::Pins(pins.map(|index| index.0).collect())
            }
            Query::SoftPins { topic } => {
                let topic = state.topic_by_name(&topic).into_iter();
                let pins = topic
                    .flat_map(|topic| topic.pinned().filter(|index| !topic.is_hard_pinned(*index)));
                Reply::Pins(pins.map(|index| index.0).collect())
            }
            Query::Plan => {
                let preview = |state: &State, sizes: &Sizes| {
                    Reply::Plan(Plan::new(state, sizes).preview(state, sizes))
                };
                let reply = self.compute_from_sizes(preview).await;
                reply.unwrap_or_else(|| Reply::Refused("planning failed; see the log".to_owned()))
            }
        }
    }
}
