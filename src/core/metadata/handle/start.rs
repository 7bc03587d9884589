//! Starts this node's member of the metadata quorum, and its background tasks. The *group* is the
//! Raft group of that quorum, and the *engine* is openraft.

use super::channel::ControllerChannel;
use super::{Handle, Inner};
use crate::controller::proposer::Proposer;
use crate::controller::{self, ControllerClient};
use crate::limits::{METADATA_PROPOSAL_TIMEOUT_MS, METADATA_QUORUM_CHECK_MS};
use crate::publisher::Publisher;
use crate::raft::{self, Peer, Running};
use crate::session_lease::SessionLease;
use crate::state::State;
use crate::{Error, MetadataOptions, StartAs};
use futures::future::BoxFuture;
use purlin_base::env::spawn;
use purlin_base::ordered::Tree as _;
use purlin_rpc::Disconnected;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, broadcast};

/// Starts this node's Raft member on the current runtime. If it is the only voter, this returns
/// once the node is the controller and has applied every acknowledged entry.
///
/// # Errors
/// [`Error::Failed`] when what is on disk can't be read, or belongs to another cluster.
pub async fn start(options: MetadataOptions) -> Result<Handle, Error> {
    start_member(options, PausePolicy::Never).await
}

/// As [`start`], but the member [is paused](super::Migration::is_paused) if its state needs a
/// migration, or if `is_directory_old` says that its data directory does. The future is boxed so
/// that its code is compiled in this crate. An unboxed future is compiled in the crate that awaits
/// it.
pub fn start_node(
    options: MetadataOptions,
    is_directory_old: bool,
) -> BoxFuture<'static, Result<Handle, Error>> {
    let pause = if is_directory_old { PausePolicy::Always } else { PausePolicy::IfStateIsOld };
    Box::pin(start_member(options, pause))
}

/// When a member starts paused for a migration of its metadata. A paused member votes and
/// replicates, but does not act as the controller.
#[derive(Debug, Clone, Copy)]
enum PausePolicy {
    Never,
    IfStateIsOld,
    Always,
}

impl PausePolicy {
    fn applies_to(self, state: &State) -> bool {
        match self {
            Self::Never => false,
            // A state without nodes needs no migration, whatever its version: the cluster is new,
            // or its log has not been replayed yet.
            Self::IfStateIsOld => {
                state.metadata_version().needs_migration() && state.nodes().next().is_some()
            }
            Self::Always => true,
        }
    }
}

async fn start_member(options: MetadataOptions, pause: PausePolicy) -> Result<Handle, Error> {
    let failed = |error: String| Error::Failed(error);
    let publisher = Publisher::new(options.cluster_id);
    let node = raft::raft_id(options.node_id);
    let options = Arc::new(options);
    let opening = {
        let options = Arc::clone(&options);
        let publisher = Arc::clone(&publisher);
        tokio::task::spawn_blocking(move || raft::open(&options, publisher))
    };
    let member = opening.await.map_err(|error| failed(error.to_string()))?;
    let running = member.map_err(|error| failed(error.to_string()))?.run(&options).await;
    let running = running.map_err(failed)?;
    let raft = running.raft.clone();
    // A founder is the first node of a new cluster. It forms a group of one.
    let founder = options.start_as == StartAs::Founder;
    if founder && !raft.is_initialized().await.map_err(|error| failed(error.to_string()))? {
        let members = BTreeMap::of([(node, Peer { rpc: options.rpc.clone() })]);
        raft.initialize(members).await.map_err(|error| failed(error.to_string()))?;
    }
    let is_paused = pause.applies_to(publisher.image().state());
    let handle = Handle::new(&options, running, publisher, is_paused);
    track_controller(&handle.0.proposer);
    handle.0.voter.start(&handle.image()).await;
    handle.watch_disconnections(&options);
    handle.commit_queued_events();
    handle.lead_if_alone().await?;
    Ok(handle)
}

impl Handle {
    fn new(
        options: &MetadataOptions,
        running: Running,
        publisher: Arc<Publisher>,
        is_paused: bool,
    ) -> Self {
        let cluster_id = options.cluster_id;
        // A Raft leader that has lost its quorum stops acting as the controller after two session
        // timeouts, which is also when a broker counts as isolated.
        let quorum_ms_max = options.controller.session_timeout_ms.saturating_mul(2);
        let engine = running.raft.clone();
        let log = running.log();
        let proposer = Proposer::new(options, engine, log, publisher, quorum_ms_max);
        let proposer = Arc::new(if is_paused { proposer.paused() } else { proposer });
        let control_service = Arc::new(controller::Service::start(
            Arc::clone(&proposer),
            Arc::clone(&running.voter),
            Arc::clone(&running.contacts),
            Arc::clone(&options.clock),
            Arc::clone(&options.peers),
            options.controller,
        ));
        let controller_client = ControllerClient {
            proposer: Arc::clone(&proposer),
            service: Arc::clone(&control_service),
            peers: Arc::clone(&options.peers),
            contacts: Arc::clone(&running.contacts),
        };
        Self(Arc::new(Inner {
            proposer,
            channel: ControllerChannel::new(controller_client, Arc::clone(&running.voter)),
            raft_service: raft::Service::new(Arc::clone(&running.voter), cluster_id),
            voter: Arc::clone(&running.voter),
            control_service,
            contacts: Arc::clone(&running.contacts),
            lease: SessionLease::new(options.controller.session_timeout_ms),
            suspects: Arc::default(),
            clock: Arc::clone(&options.clock),
            running: Mutex::new(Some(running)),
        }))
    }

    /// Reports each lost connection to this node's Raft voter and to the controller service, since
    /// the Raft leader or a broker may have died.
    fn watch_disconnections(&self, options: &MetadataOptions) {
        let Some(mut disconnections) = options.peers.disconnections() else { return };
        let voter = Arc::clone(&self.0.voter);
        let service = Arc::clone(&self.0.control_service);
        let suspects = Arc::clone(&self.0.suspects);
        let clock = Arc::clone(&self.0.clock);
        // This channel is watched only because it closes when the engine ends, which ends the task.
        let mut roles = self.0.proposer.raft.role_changes();
        spawn::spawn("metadata suspicions", async move {
            loop {
                let event = tokio::select! {
                    changed = roles.changed() => match changed {
                        Ok(()) => continue,
                        Err(_) => return,
                    },
                    event = disconnections.recv() => event,
                };
                match event {
                    Ok(Disconnected { node, incarnation, .. }) => {
                        suspects.raise(node, clock.monotonic_ms());
                        service.suspect(node, incarnation);
                        voter.suspect(node);
                    }
                    // Missed events only delay the detection until a session or an election timeout
                    // ends.
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return,
                }
            }
        });
    }

    /// In a group of one there is nobody to wait for: stand for election at once, and wait until
    /// the log is applied up to its end.
    async fn lead_if_alone(&self) -> Result<(), Error> {
        let failed = |error: String| Error::Failed(error);
        let raft = &self.0.proposer.raft;
        let local_id = raft::raft_id(self.0.proposer.node_id);
        // This reads openraft's state directly, because its metrics may predate its start.
        let voters = raft
            .with_raft_state(|state| {
                state.membership_state.effective().membership().voter_ids().collect::<Vec<u64>>()
            })
            .await
            .map_err(|error| failed(error.to_string()))?;
        // A member that is recovering lost metadata does not stand, even if it seems to be the only
        // voter: it may be replaying old entries from the time when it was alone.
        if voters != [local_id] || self.0.voter.is_recovering() {
            return Ok(());
        }
        // A node that has just founded the group leads already, and ignores this trigger.
        raft.trigger().elect(false).await.map_err(|error| failed(error.to_string()))?;
        let last = self.0.proposer.log.last().map(|log_id| log_id.index);
        let timeout = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        raft.wait(Some(timeout))
            .metrics(
                |metrics| {
                    // An entry of the leader's own term commits all that came before it.
                    let own_term = |id: &raft::LogId| {
                        id.leader_id.term == metrics.current_term && Some(id.index) >= last
                    };
                    metrics.current_leader == Some(local_id)
                        && metrics.last_applied.as_ref().is_some_and(own_term)
                },
                "leading, and everything applied",
            )
            .await
            .map_err(|error| failed(error.to_string()))?;
        if self.0.proposer.is_paused() {
            return Ok(());
        }
        // Only `track_controller` sets the image's controller, so wait until it has.
        let mut changes = self.subscribe();
        let reported = async {
            while self.image().controller() != Some(self.0.proposer.node_id) {
                if changes.next().await.is_none() {
                    break;
                }
            }
        };
        tokio::time::timeout(timeout, reported)
            .await
            .map_err(|_| Error::Timeout(METADATA_PROPOSAL_TIMEOUT_MS))
    }
}

/// Keeps the image's controller up to date until the engine ends.
fn track_controller(proposer: &Arc<Proposer>) {
    let mut roles = proposer.raft.role_changes();
    let proposer = Arc::clone(proposer);
    spawn::spawn("metadata-controller", async move {
        loop {
            proposer.publisher.set_controller(proposer.controller());
            // The loop also polls, because openraft signals nothing when a leader loses its quorum.
            let poll_interval = Duration::from_millis(METADATA_QUORUM_CHECK_MS);
            if let Ok(Err(_)) = tokio::time::timeout(poll_interval, roles.changed()).await {
                return;
            }
        }
    });
}
