//! The interface through which the rest of the node reads and changes the metadata.
//!
//! Its methods work on any node: they forward to the controller where that is needed. A proposal
//! returns only once its entry is applied here, so the caller finds its change in the next image.
//!
//! An *image* is the applied metadata at one Raft index. The *group* is the metadata's Raft group,
//! and the *engine* is the Raft implementation that runs this node's member. A broker's *session*
//! is the time after a heartbeat for which the controller does not fence it.

mod channel;
mod events;
mod handover;
mod migration;
mod rebalance;
mod serve;
mod start;

pub use handover::HandoverClient;
pub use migration::{Migration, query_version};
pub use rebalance::RebalanceClient;
pub use start::{start, start_node};

use super::controller::proposer::{self, Proposer};
use super::image::Image;
use super::publisher::Subscription;
use super::raft::{self, Running, Voter};
use super::session_lease::SessionLease;
use super::state::bounds::AdvanceBounds;
use super::state::links::Links;
use super::state::recovery::LogReports;
use super::state::{Command, Refusal, RegisterBroker, Response, bucket, mirror};
use super::suspicion::SuspectedNodes;
use super::{Error, controller};
use crate::controller::{
    Admission, Admitted, BrokerHeartbeatResponse, ControlCall, ControlResponse, Heartbeat, Quorum,
};
use crate::limits::{CONTROL_CALL_MS_MAX, METADATA_PROPOSAL_TIMEOUT_MS, REGISTRATION_MS_MAX};
use channel::{ControllerChannel, unexpected_response};
use purlin_base::env::clock::Clock;
use purlin_base::types::{BrokerEpoch, NodeId};
use purlin_security::access::{Change, DecoyKey};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long a node tries to tell the controller that it has applied entries which the cluster has
/// lost, before it gives up its start.
const DIVERGENCE_REPORT_MS_MAX: u64 = 30_000;

/// The metadata group, as seen from this node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Handle(Arc<Inner>);

struct Inner {
    /// This node's Raft member, with the checks that every proposal passes.
    proposer: Arc<Proposer>,
    /// Sends calls to the controller, whichever node that is.
    channel: ControllerChannel,
    /// Serves the Raft calls of other nodes.
    raft_service: raft::Service,
    /// The member's state outside the engine, such as whether it is recovering or has failed.
    voter: Arc<Voter>,
    /// Serves the calls that nodes send to the controller.
    control_service: Arc<controller::Service>,
    /// What is known of the other members from their calls and responses.
    contacts: Arc<raft::Contacts>,
    /// When the controller last told this node that it is not fenced.
    lease: SessionLease,
    /// The nodes whose connections have just broken.
    suspects: Arc<SuspectedNodes>,
    clock: Arc<dyn Clock>,
    /// The running Raft member, until the shutdown takes it.
    running: Mutex<Option<Running>>,
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metadata").field("node_id", &self.proposer.node_id).finish_non_exhaustive()
    }
}

/// The status of the metadata group, for health checks and tools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// This node.
    pub node_id: NodeId,
    /// Who leads the group, if known.
    pub controller: Option<NodeId>,
    /// Raft's term.
    pub term: u64,
    /// The nodes that vote.
    pub voters: Vec<NodeId>,
    /// Whether a joint consensus is in progress. A commit then needs a majority of both the new and
    /// the old voters, so it may depend on a single node if that was the only old voter.
    pub is_changing_voters: bool,
    /// The nodes that replicate without voting.
    pub learners: Vec<NodeId>,
    /// Index of the last entry in the log here.
    pub last_log_index: Option<u64>,
    /// Index of the last entry applied here.
    pub last_applied_index: Option<u64>,
    /// Index that the newest snapshot reaches.
    pub snapshot_index: Option<u64>,
    /// Why this node's member has stopped working, if it has.
    pub failure: Option<String>,
}

/// Storage faults of the metadata quorum. All of them clear by themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Faults {
    /// The age of this node's metadata write, if it should have finished.
    pub sync_overdue: Option<Duration>,
    /// A metadata write waits for disk space or a file descriptor.
    pub disk_full: bool,
    /// This node lost metadata, and does not vote until it has caught up.
    pub recovering: bool,
    /// Other nodes that restarted with less metadata than they had acknowledged.
    pub rolled_back: Vec<NodeId>,
}

impl Handle {
    /// The newest applied metadata.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.0.proposer.publisher.image()
    }

    /// Subscribes to each new image, with what changed in it.
    #[must_use]
    pub fn subscribe(&self) -> Subscription {
        self.0.proposer.publisher.subscribe()
    }

    /// Proposes a command, on whichever node, and waits until it is committed and applied on this
    /// one, so that [`Self::image`] shows it.
    ///
    /// # Errors
    /// See [`Error`]: the command has certainly not been applied, or its outcome is unknown.
    /// Refusals of single items are part of the response.
    pub async fn propose(&self, command: Command) -> Result<Response, Error> {
        self.propose_within(command, Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS)).await
    }

    /// As [`Self::propose`], with the timeout `within`.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_within(
        &self,
        command: Command,
        within: Duration,
    ) -> Result<Response, Error> {
        proposer::check_size(&command)?;
        let sets_features = matches!(command, Command::UpdateFeatures(_));
        let earlier_version = sets_features.then(|| self.image().state().metadata_version());
        let response = self.0.channel.commit(ControlCall::Propose(command), within).await?;
        if let Some(earlier_version) = earlier_version {
            self.record_upgrade(earlier_version);
        }
        Ok(response)
    }

    /// As [`Self::propose`], for validated configs of groups and client metrics. Each update is a
    /// compare-and-set of a resource's configs. A retry is safe, because it is refused as a
    /// conflict if the first attempt has changed them.
    pub async fn set_named_configs(
        &self,
        updates: Vec<super::state::configs::named::NamedUpdate>,
    ) -> Result<Vec<Result<(), Refusal>>, Error> {
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        let deadline = Instant::now() + within;
        proposer::check_size(&updates)?;
        match self.0.channel.send_request(ControlCall::SetNamedConfigs(updates), within).await? {
            ControlResponse::Proposed {
                response: Response::AlterConfigs(results),
                applied_count,
            } => {
                self.0.channel.wait_applied(applied_count, deadline).await?;
                Ok(results)
            }
            other => Err(unexpected_response(&other)),
        }
    }

    /// Tells the controller that this node has applied entries which the cluster has lost, if that
    /// is so. Returns whether the controller recorded it.
    pub fn report_divergence(&self) -> futures::future::BoxFuture<'_, bool> {
        Box::pin(async move {
            let within = Duration::from_millis(DIVERGENCE_REPORT_MS_MAX);
            self.0.voter.divergence().is_some() && self.0.channel.send_divergence(within).await
        })
    }

    /// Records that this node's partition replicas reflect the image with `applied_count` entries.
    pub fn set_reconciled(&self, applied_count: u64) {
        self.0.proposer.publisher.set_reconciled(applied_count);
    }

    /// If this node's replicas do not reflect its image yet, returns when they fell behind or last
    /// made progress.
    pub fn partitions_behind_since(&self) -> Option<Instant> {
        self.0.proposer.publisher.behind_since()
    }

    /// Waits until this node's replicas reflect its current image. There is no timeout.
    pub async fn wait_partitions_caught_up(&self) {
        self.0.proposer.publisher.wait_reconciled(0).await;
    }

    /// Waits until another node's replicas reflect `applied_count` entries. Returns false if that
    /// node does not confirm it in time.
    pub async fn wait_reconciled(
        &self,
        node: NodeId,
        applied_count: u64,
        within: Duration,
    ) -> bool {
        self.0.channel.query_reconciled(node, applied_count, within).await
    }

    /// The status of the group, as this node's member sees it.
    #[must_use]
    pub fn status(&self) -> Status {
        let metrics = self.0.proposer.raft.report();
        let membership = metrics.membership_config.membership();
        Status {
            node_id: self.0.proposer.node_id,
            controller: self.0.proposer.controller(),
            term: metrics.current_term,
            voters: membership.voter_ids().map(raft::node_id).collect(),
            is_changing_voters: membership.get_joint_config().len() > 1,
            learners: membership.non_write_voter_ids().map(raft::node_id).collect(),
            last_log_index: metrics.last_log_index,
            last_applied_index: metrics.last_applied.map(|log_id| log_id.index),
            snapshot_index: metrics.snapshot.map(|log_id| log_id.index),
            failure: self.0.voter.failure(),
        }
    }

    /// The storage faults that this node knows of in the quorum.
    pub fn faults(&self) -> Faults {
        Faults {
            sync_overdue: self.0.proposer.log.overdue(),
            disk_full: self.0.proposer.log.waits_for_disk_space(),
            recovering: self.0.voter.is_recovering(),
            rolled_back: self.0.voter.rolled_back(),
        }
    }

    /// Passes the value of `purlin.metadata.cold.start.quorum` to this node's voter. It must be
    /// called before the node serves its peers.
    pub fn configure_cold_start(&self, setting: &str) {
        self.0.voter.configure_cold_start(setting);
    }

    /// After a start, this voter holds no election until it has heard from nodes that may have
    /// newer metadata. Returns the nodes for which it still waits.
    pub fn awaited(&self) -> Vec<NodeId> {
        self.0.voter.awaited()
    }

    /// The voters whose applied entries conflicted with this node's log when it last asked them.
    pub fn conflicting_voters(&self) -> Vec<NodeId> {
        self.0.voter.conflicting_voters()
    }

    /// Asks the controller to describe the group.
    ///
    /// # Errors
    /// See [`Error`]; nothing is changed by it.
    pub async fn quorum(&self) -> Result<Quorum, Error> {
        match self
            .0
            .channel
            .send_request(ControlCall::Quorum, Duration::from_millis(CONTROL_CALL_MS_MAX))
            .await?
        {
            ControlResponse::Quorum(quorum) => Ok(quorum),
            other => Err(unexpected_response(&other)),
        }
    }

    /// Waits until the image has everything that was committed before this call, and returns it. If
    /// that fails or takes longer than `within`, the image is returned as it is.
    pub async fn current_image(&self, within: Duration) -> Arc<Image> {
        let catch_up = async {
            if let Ok(quorum) = self.quorum().await {
                self.0.proposer.publisher.wait_applied(quorum.high_watermark).await;
            }
        };
        let _ = tokio::time::timeout(within, catch_up).await;
        self.image()
    }

    /// Whether this node's state equals the controller's after the same entries. Returns `None` if
    /// the two cannot be compared now.
    pub async fn matches_controller(&self) -> Option<bool> {
        let before = self.image();
        let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
        let response = self.0.channel.send_request(ControlCall::Digest, within).await.ok()?;
        let ControlResponse::Digest { applied_count, digest } = response else { return None };
        self.0.channel.wait_applied(applied_count, Instant::now() + within).await.ok()?;
        let image = [before, self.image()]
            .into_iter()
            .find(|candidate| candidate.applied_count() == applied_count)?;
        Some(image.digest().await.ok()? == digest)
    }

    /// Sends this broker's heartbeat to the controller, which responds whether it is fenced.
    ///
    /// # Errors
    /// See [`Error`]; the next heartbeat comes anyway.
    pub async fn heartbeat(&self, heartbeat: Heartbeat) -> Result<BrokerHeartbeatResponse, Error> {
        let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
        let sent_ms = self.0.clock.elapsed_ms();
        let proposer = &self.0.proposer;
        let is_local_call = proposer.controller() == Some(proposer.node_id);
        let leaving = heartbeat.wants_shutdown;
        match self.0.channel.send_request(ControlCall::Heartbeat(heartbeat), within).await? {
            ControlResponse::Heartbeat(response) => {
                let fenced =
                    !matches!(response, BrokerHeartbeatResponse::Known { fenced: false, .. });
                // This node has answered its own heartbeat as the controller. If its process was
                // paused, a new controller may have fenced it meanwhile. It therefore renews its
                // own session only once a quorum confirms that it still leads.
                if !fenced && is_local_call {
                    proposer.confirm_leadership(Duration::ZERO, within).await?;
                }
                // `may_stop` without a request to stop means that the controller has demoted this
                // node for a bad disk. If the image does not show that yet, the heartbeat counts as
                // fenced, so that the node does not go on naming itself as leader.
                let stale =
                    matches!(response, BrokerHeartbeatResponse::Known { may_stop: true, .. })
                        && !leaving
                        && self.image().state().is_active(proposer.node_id);
                // This node may have become the controller during the call.
                let is_controller =
                    is_local_call || proposer.controller() == Some(proposer.node_id);
                let start_ms = match is_controller && self.0.voter.has_other_voters() {
                    true => self.0.lease.own_session_start(sent_ms),
                    false => sent_ms,
                };
                self.0.lease.note_heartbeat(start_ms, fenced || stale);
                Ok(response)
            }
            other => Err(unexpected_response(&other)),
        }
    }

    /// The nodes whose connections have just broken. The controller is probing them, so the
    /// partitions that they lead may move in a moment.
    #[must_use]
    pub fn suspected_nodes(&self) -> BTreeSet<NodeId> {
        self.0.suspects.of(self.0.clock.monotonic_ms())
    }

    /// Waits until more than `applied_count` entries are applied. Returns false if that takes
    /// longer than `within`.
    pub async fn wait_applied_beyond(&self, applied_count: u64, within: Duration) -> bool {
        let applied = self.0.proposer.publisher.wait_applied(applied_count + 1);
        tokio::time::timeout(within, applied).await.is_ok()
    }

    /// Whether the controller has not confirmed this node for so long that others may lead its
    /// partitions by now. The node must then not name itself as their leader to clients.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.0.lease.is_lost(self.0.clock.elapsed_ms())
    }

    /// Whether the controller has ever told this process that it is not fenced. The controller does
    /// so only once the node's metadata has caught up. Until then its metadata may be older than
    /// what an earlier process showed to clients.
    pub fn has_caught_up(&self) -> bool {
        self.0.lease.was_ever_confirmed()
    }

    /// Whether the controller may have fenced this node, because it has not confirmed it for nearly
    /// a session. This is stricter than [`Self::is_isolated`], for responses that must not be
    /// stale.
    #[must_use]
    pub fn may_be_fenced(&self) -> bool {
        self.0.lease.may_have_expired(self.0.clock.elapsed_ms())
    }

    /// Registers a broker, and returns once the registration is applied on this node. The
    /// controller refuses it if another live process has the same node id. The call may be repeated
    /// after any error, because the same incarnation keeps its epoch.
    ///
    /// # Errors
    /// See [`Error`]; the inner result is the controller's own refusal.
    pub async fn register(
        &self,
        registration: RegisterBroker,
    ) -> Result<Result<BrokerEpoch, Refusal>, Error> {
        let within = Duration::from_millis(REGISTRATION_MS_MAX);
        let deadline = Instant::now() + within;
        match self.0.channel.send_request(ControlCall::Register(registration), within).await? {
            ControlResponse::Registered { outcome: Err(refusal), applied_count } => {
                // A removed node may get no more entries, and must still return the refusal.
                let notice = Duration::from_millis(crate::limits::quorum::REMOVAL_NOTICE_MS_MAX);
                let _ = self.0.channel.wait_applied(applied_count, Instant::now() + notice).await;
                Ok(Err(refusal))
            }
            ControlResponse::Registered { outcome, applied_count } => {
                self.0.channel.wait_applied(applied_count, deadline).await?;
                Ok(outcome)
            }
            other => Err(unexpected_response(&other)),
        }
    }

    /// Asks the controller to give a new node an id, and to add it to the group. The call may be
    /// repeated after any error, because the same directory keeps its id.
    ///
    /// # Errors
    /// See [`Error`]; the inner result is the refusal, which names a remedy.
    pub async fn admit(&self, admission: Admission) -> Result<Result<Admitted, Refusal>, Error> {
        let within = Duration::from_millis(REGISTRATION_MS_MAX);
        match self.0.channel.send_request(ControlCall::Admit(admission), within).await? {
            ControlResponse::Admitted(outcome) => Ok(outcome),
            other => Err(unexpected_response(&other)),
        }
    }

    /// Whether this node belongs to the group: its log, which is durable, names it as voter or
    /// learner. A joiner becomes a member when the controller has reached it; from then on its
    /// directory must not be initialised again ([`super::StartAs::Member`]).
    #[must_use]
    pub fn is_member(&self) -> bool {
        let local_id = raft::raft_id(self.0.proposer.node_id);
        self.0.proposer.raft.membership().get_node(&local_id).is_some()
    }

    /// Waits until [`Self::is_member`].
    ///
    /// # Errors
    /// [`Error::Timeout`], and [`Error::Stopped`] when the engine ended meanwhile.
    pub async fn wait_member(&self, within: Duration) -> Result<(), Error> {
        let mut roles = self.0.proposer.raft.role_changes();
        let member = async {
            while !self.is_member() {
                roles.changed().await.map_err(|_| Error::Stopped)?;
            }
            Ok(())
        };
        let timed_out = || Error::Timeout(u64::try_from(within.as_millis()).unwrap_or(u64::MAX));
        tokio::time::timeout(within, member).await.map_err(|_| timed_out())?
    }

    /// Makes a snapshot now, rather than when the log has grown; returns once it has begun.
    ///
    /// # Errors
    /// [`Error::Failed`] when the group does not work any more.
    pub async fn trigger_snapshot(&self) -> Result<(), Error> {
        let result = self.0.proposer.raft.trigger().snapshot().await;
        result.map_err(|error| Error::Failed(error.to_string()))
    }

    /// Stops this node's member, after a checkpoint that makes the next start fast. A second call
    /// is harmless.
    ///
    /// # Errors
    /// [`Error::Failed`] when something could not be written; the next start then takes longer.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.0.proposer.stop();
        let Some(running) = self.0.running.lock().await.take() else { return Ok(()) };
        let written = running.checkpoint().await;
        let clean_stop_writer = running.clean_stop_writer(self.image().state().metadata_version());
        let stopped = self.0.proposer.raft.shutdown().await;
        let clean_stop_writer = clean_stop_writer.filter(|_| written.is_ok() && stopped.is_ok());
        let threads = running.threads.clone();
        drop(running);
        self.0.proposer.publisher.close();
        // The engine has ended, and with it the other ends of the threads' queues.
        let finish = move || {
            threads.join();
            if let Some(write) = clean_stop_writer {
                write();
            }
        };
        let joined = tokio::task::spawn_blocking(finish).await;
        written.map_err(|error| Error::Failed(error.to_string()))?;
        stopped.map_err(|error| Error::Failed(error.to_string()))?;
        joined.map_err(|error| Error::Failed(error.to_string()))
    }

    /// Commits validated changes of ACLs, users or quotas as one entry, and waits until it is
    /// applied here. Without changes, it only brings this node's image up to date.
    pub async fn alter_access(&self, mut changes: Vec<Change>) -> Result<(), Error> {
        let image = self.image();
        let sets_password =
            changes.iter().any(|change| matches!(change, Change::SetCredential { .. }));
        // The decoy key is the secret from which SCRAM makes up salts for unknown users.
        if sets_password && image.state().access().decoy_key().is_none() {
            changes.push(Change::SetDecoyKey(Some(DecoyKey::generate())));
        }
        proposer::check_size(&changes)?;
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        self.0.channel.commit(ControlCall::AlterAccess(changes), within).await.map(drop)
    }

    /// Whether a restart may have undone a change of ACLs or users: the log holds one that this
    /// process has not applied yet. Until it has, the image may allow what was revoked.
    pub fn has_outdated_access(&self) -> bool {
        !self.has_caught_up() && !self.0.proposer.publisher.has_applied_access()
    }

    /// Commits a change of a mirror, and waits until it is applied here.
    pub async fn change_mirror(&self, change: mirror::Change) -> Result<(), Error> {
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        self.0.channel.commit(ControlCall::Mirror(change), within).await.map(drop)
    }

    /// Commits a change of the metadata about the object storage bucket, and waits until it is
    /// applied here.
    pub async fn change_bucket(&self, change: bucket::Change) -> Result<(), Error> {
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        self.0.channel.commit(ControlCall::Bucket(change), within).await.map(drop)
    }

    /// Commits the log start offsets and compaction horizons that partition leaders have decided
    /// on, and waits until they are applied here. The image then shows which of them took effect.
    pub async fn advance_bounds(
        &self,
        commands: Vec<AdvanceBounds>,
        deadline: Instant,
    ) -> Result<(), Error> {
        for command in commands {
            let within = deadline.saturating_duration_since(Instant::now());
            self.0.channel.commit(ControlCall::AdvanceBounds(command), within).await?;
        }
        Ok(())
    }

    /// Records which nodes can connect to each other (the links), by which the controller moves
    /// leaders and fences nodes. A controller resigns if most voters cannot connect to it: its own
    /// appends still reach them, so they would never elect another controller.
    pub fn set_links(&self, links: Links) {
        let is_lost = |id: &u64| {
            links.locked_out.contains(&raft::node_id(*id))
                && self.0.contacts.is_missed(raft::node_id(*id))
        };
        let membership = self.0.proposer.raft.membership();
        let lost = membership.voter_ids().filter(is_lost);
        let voters = membership.voter_ids();
        self.0.voter.set_cut_off(2 * lost.count() > voters.count());
        self.0.contacts.set_links(links);
    }

    /// The state of the links between nodes, as `set_links` last recorded it.
    pub fn links(&self) -> Arc<Links> {
        self.0.contacts.links()
    }

    /// Sends this node's reports on leaderless partitions to the controller.
    pub async fn report_logs(&self, reports: LogReports) -> Result<(), Error> {
        let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
        self.0.channel.send_request(ControlCall::ReportLogs(reports), within).await.map(drop)
    }
}
