//! This node as a broker of its cluster: its registration, its heartbeats, and its controlled
//! shutdown.
//!
//! Invariant: a heartbeat says `ready` only once every partition that the metadata put here is
//! open or noted as failed.

use super::peers::PoolPeers;
use super::seeds::SeedCheck;
use crate::Error;
use purlin_base::env::clock::Clock;
use purlin_base::env::coalesced_timer;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::{BrokerEpoch, NodeId};
use purlin_metadata::state::{RefusalKind, RegisterBroker};
use purlin_metadata::{BrokerHeartbeatResponse, Heartbeat};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// The timeout of one attempt to register. Refusals by other nodes are checked between attempts.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest heartbeat timeout. It leaves time for a long round trip, and for the controller to
/// confirm its own leadership.
const HEARTBEAT_TIMEOUT_MIN: Duration = Duration::from_millis(800);
/// The pause between two attempts to register.
const REGISTER_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long refusals by other nodes are retried before they count as final. A process that was just
/// killed keeps its node id until its connections are found dead.
const REFUSAL_RETRY_MAX: Duration = Duration::from_secs(5);

/// This node's status according to the controller.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RegistrationStatus {
    /// Whether the controller said, lately, that this node may lead.
    pub(crate) unfenced: bool,
    /// Whether this node may stop: it leads nothing that others could lead.
    pub(crate) may_stop: bool,
    /// Why this node must end: it was removed, or another process has its id.
    pub(crate) exit_reason: Option<ExitReason>,
}

/// Why this node must end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExitReason {
    /// The cluster has removed this node.
    Removed(String),
    /// The cluster refuses this node's data directory permanently, although it has not removed the
    /// node.
    Permanent(String),
    /// The cluster refuses this process, but may accept a later start.
    Temporary(String),
}

impl From<Error> for ExitReason {
    fn from(error: Error) -> Self {
        match error {
            Error::Removed(reason) => Self::Removed(reason),
            Error::NotAMember(reason) => Self::Permanent(reason),
            Error::NotRegistered(reason) => Self::Temporary(reason),
            other => Self::Temporary(other.to_string()),
        }
    }
}

impl From<ExitReason> for Error {
    fn from(exit_reason: ExitReason) -> Self {
        match exit_reason {
            ExitReason::Removed(reason) => Self::Removed(reason),
            ExitReason::Permanent(reason) => Self::NotAMember(reason),
            ExitReason::Temporary(reason) => Self::NotRegistered(reason),
        }
    }
}

/// This process as a broker.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) metadata: purlin_metadata::Handle,
    /// Calls other nodes, and remembers their failures and their refusals of this node.
    pub(crate) peers: Arc<PoolPeers>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The registration command. Each attempt sets its time again.
    pub(crate) registration: RegisterBroker,
    /// What this node knows about the clusters to which its configured seed nodes belong.
    pub(crate) seeds: SeedCheck,
    /// The broker epoch of the current registration, or -1 before the first.
    epoch: AtomicI64,
    /// Counts the controller's responses.
    responses: AtomicU64,
    /// Whether this node has opened its partitions and can serve.
    ready: AtomicBool,
    disk_healthy: AtomicBool,
    /// Whether heartbeats ask the controller for a controlled shutdown.
    is_stop_requested: AtomicBool,
    /// Makes the next heartbeat go out at once.
    heartbeat_now: Notify,
    status: watch::Sender<RegistrationStatus>,
}

impl Broker {
    pub(crate) fn new(
        metadata: purlin_metadata::Handle,
        peers: Arc<PoolPeers>,
        clock: Arc<dyn Clock>,
        registration: RegisterBroker,
    ) -> Self {
        Self {
            metadata,
            peers,
            clock,
            registration,
            seeds: SeedCheck::default(),
            epoch: AtomicI64::new(-1),
            responses: AtomicU64::new(0),
            ready: AtomicBool::new(false),
            disk_healthy: AtomicBool::new(true),
            is_stop_requested: AtomicBool::new(false),
            heartbeat_now: Notify::new(),
            status: watch::Sender::new(RegistrationStatus::default()),
        }
    }

    /// This node's id.
    pub(crate) fn node_id(&self) -> NodeId {
        self.registration.node_id
    }

    /// The broker epoch of the current registration.
    pub(crate) fn epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// A number that changes whenever a controller responds.
    pub(crate) fn responses(&self) -> u64 {
        self.responses.load(Ordering::Relaxed)
    }

    /// Subscribes to this node's status according to the controller.
    pub(crate) fn status(&self) -> watch::Receiver<RegistrationStatus> {
        self.status.subscribe()
    }

    /// Records that this node must end. The first reason is kept.
    pub(crate) fn require_exit(&self, reason: ExitReason) {
        self.status.send_if_modified(|status| {
            let first = status.exit_reason.is_none();
            status.exit_reason.get_or_insert(reason);
            first
        });
    }

    /// Announces this start of the node, and retries until a controller responds or `limit` is over.
    pub(crate) async fn register(&self, limit: Option<Duration>) -> Result<BrokerEpoch, Error> {
        let begun = Instant::now();
        let mut reported_at = Instant::now();
        let mut last;
        loop {
            let command = RegisterBroker { now: self.clock.now(), ..self.registration.clone() };
            let registering = self.metadata.register(command);
            let response = tokio::time::timeout(REGISTER_TIMEOUT, registering).await;
            let timed_out = || purlin_metadata::Error::Timeout(REGISTER_TIMEOUT.as_millis() as u64);
            if matches!(response, Ok(Ok(_))) {
                self.responses.fetch_add(1, Ordering::Relaxed);
            }
            match response.unwrap_or_else(|_| Err(timed_out())) {
                Ok(Ok(epoch)) => {
                    self.epoch.store(epoch.0, Ordering::Release);
                    return Ok(epoch);
                }
                Ok(Err(refusal)) => {
                    let is_duplicate = refusal.kind == RefusalKind::DuplicateBroker;
                    if is_duplicate {
                        self.peers.note_duplicate(&refusal.message);
                    }
                    // A refusal as a duplicate is retried for a while, because the previous process
                    // with this node id may only just have died.
                    let is_transient = is_duplicate && begun.elapsed() < REFUSAL_RETRY_MAX;
                    if !is_transient {
                        return Err(match refusal.kind {
                            RefusalKind::BrokerNotRegistered if refusal.is_removal() => {
                                Error::Removed(refusal.message)
                            }
                            RefusalKind::BrokerNotRegistered => Error::NotAMember(refusal.message),
                            _ => Error::NotRegistered(refusal.message),
                        });
                    }
                    last = refusal.message;
                }
                Err(
                    error @ (purlin_metadata::Error::Stopped | purlin_metadata::Error::Failed(_)),
                ) => {
                    self.metadata.report_divergence().await;
                    return Err(Error::Metadata(error.to_string()));
                }
                Err(error) => last = error.to_string(),
            }
            if let Some(exit_reason) = self.status.borrow().exit_reason.clone() {
                return Err(exit_reason.into());
            }
            if let Some(refusal) = self.peers.refusal()
                && begun.elapsed() >= REFUSAL_RETRY_MAX
            {
                return Err(refusal.into());
            }
            if limit.is_some_and(|limit| begun.elapsed() >= limit) {
                return Err(self.no_controller(last, begun.elapsed()));
            }
            if reported_at.elapsed() > Duration::from_secs(5) {
                reported_at = Instant::now();
                purlin_base::info!(
                    last,
                    tried = self.peers.tried(),
                    "waiting for the metadata quorum"
                );
            }
            tokio::time::sleep(REGISTER_RETRY_PAUSE).await;
        }
    }

    /// Makes the error for a registration that timed out. `last` is the last attempt's failure.
    fn no_controller(&self, last: String, waited: Duration) -> Error {
        let tried = match self.peers.tried() {
            tried if tried.is_empty() => last,
            tried => format!("{last} ({tried})"),
        };
        Error::NoController { tried, waited_s: waited.as_secs() }
    }

    /// Makes heartbeats report that this node has opened its partitions and can serve.
    pub(crate) fn set_ready(&self) {
        self.ready.store(true, Ordering::Release);
        self.heartbeat_now.notify_one();
    }

    /// Reports the condition of the disk. The controller demotes a broker with a bad one.
    pub(crate) fn set_disk_healthy(&self, healthy: bool) {
        self.disk_healthy.store(healthy, Ordering::Release);
        self.heartbeat_now.notify_one();
    }

    /// Waits until the controller lets this node lead.
    pub(crate) async fn unfenced(&self) {
        // The sender lives as long as `self`.
        let _ = self.status().wait_for(|current| current.unfenced).await;
    }

    /// Waits until this node must end, and returns why.
    pub(crate) async fn ended(&self) -> Error {
        let mut status = self.status();
        let exit_reason = status.wait_for(|current| current.exit_reason.is_some()).await;
        let unknown = || ExitReason::Temporary("its heartbeats ended".to_owned());
        exit_reason
            .ok()
            .and_then(|current| current.exit_reason.clone())
            .unwrap_or_else(unknown)
            .into()
    }

    /// Sends heartbeats to the controller, until the shutdown.
    pub(crate) async fn send_heartbeats(
        self: Arc<Self>,
        interval: Duration,
        mut shutdown: Shutdown,
    ) {
        // A heartbeat times out after four intervals, because so late a response is not worth
        // waiting for.
        let timeout = interval.saturating_mul(4).max(HEARTBEAT_TIMEOUT_MIN);
        loop {
            let response =
                tokio::time::timeout(timeout, self.metadata.heartbeat(self.build_heartbeat()))
                    .await;
            if matches!(response, Ok(Ok(_))) {
                self.responses.fetch_add(1, Ordering::Relaxed);
            }
            match response {
                Ok(Ok(BrokerHeartbeatResponse::Known { fenced, may_stop })) => {
                    self.status.send_if_modified(|status| {
                        let next = RegistrationStatus {
                            unfenced: !fenced,
                            may_stop,
                            exit_reason: status.exit_reason.clone(),
                        };
                        let changed = *status != next;
                        if status.unfenced && fenced {
                            purlin_base::warn!("the controller fenced this node");
                        }
                        *status = next;
                        changed
                    });
                }
                Ok(Ok(BrokerHeartbeatResponse::RegisterAgain)) => {
                    purlin_base::info!("the controller does not know this registration; again");
                    tokio::select! {
                        () = shutdown.wait() => return,
                        result = self.register(None) => if let Err(error) = result {
                            self.require_exit(error.into());
                        },
                    }
                }
                // If this node's metadata has diverged from the cluster's, the node exits as soon
                // as it has reported that to the cluster.
                Ok(Err(purlin_metadata::Error::Failed(reason))) => tokio::select! {
                    () = shutdown.wait() => return,
                    is_reported = self.metadata.report_divergence() => if is_reported {
                        self.require_exit(ExitReason::Temporary(reason));
                        return shutdown.wait().await;
                    },
                },
                Ok(Err(error)) => purlin_base::debug!(%error, "a heartbeat failed"),
                Err(_) => purlin_base::debug!("a heartbeat timed out"),
            }
            tokio::select! {
                () = shutdown.wait() => return,
                () = coalesced_timer::sleep(interval) => {}
                () = self.heartbeat_now.notified() => {}
            }
        }
    }

    fn build_heartbeat(&self) -> Heartbeat {
        // A node with a bad disk reports that it is not `ready`, so that the controller demotes it.
        // A fenced node does not report its bad disk, because the controller would then never
        // unfence it, and it may hold the only copy of a partition.
        let is_disk_usable =
            self.disk_healthy.load(Ordering::Acquire) || !self.status.borrow().unfenced;
        Heartbeat {
            node_id: self.registration.node_id,
            broker_epoch: self.epoch(),
            incarnation: self.registration.incarnation,
            applied_count: self.metadata.image().applied_count(),
            ready: is_disk_usable && self.ready.load(Ordering::Acquire),
            wants_shutdown: self.is_stop_requested.load(Ordering::Acquire),
        }
    }

    /// Asks the controller from now on to move away what this node leads.
    pub(crate) fn request_stop(&self) {
        self.is_stop_requested.store(true, Ordering::Release);
        self.heartbeat_now.notify_one();
    }
}
