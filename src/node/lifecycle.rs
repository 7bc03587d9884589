//! The handle of a running node, and the order in which it stops.

pub(crate) mod founding;
pub(crate) mod start;

use super::Error;
use super::background::maintenance::NodeNotices;
use super::data_dir::DataDir;
use super::endpoints::http::Gateway;
use super::extensions::Extensions;
use super::membership::broker::Broker;
use super::replicas::handover::{self, Upload};
use super::replicas::outage::QuorumMonitor;
use super::replicas::reconcile::Reconciler;
use super::tasks::Task;
use super::vitals::{Phase, Vitals};
use crate::limits::{PARTITION_OPENERS_MAX, STOP_MS_MAX};
use purlin_base::env::shutdown::{Shutdown, Trigger};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{ClusterId, NodeId};
use purlin_broker::kafka::ClientSockets;
use purlin_storage::checkpoint;
use purlin_tiering::limits::{CHECK_INTERVAL_MS, FLUSH_MS_MAX};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;

/// A stopping node keeps voting for at least this long. Other nodes that stop at the same time need
/// its vote to commit their last uploads to the bucket (the object store for tiering and backups).
const FLUSH_LINGER_MS: u64 = 2_000;

/// How long threads that wait for a disk may hold up the end of the process.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a stop checks whether logs are still being opened.
const OPENING_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The components of a running node, apart from its runtimes.
#[derive(Debug)]
pub(super) struct Parts {
    /// Opens, configures and deletes this node's partitions as the metadata says.
    pub(super) reconciler: Arc<Reconciler>,
    /// Passes the partitions' notifications to the controller, fetchers and checkpoint task.
    pub(super) notices: Arc<NodeNotices>,
    pub(super) metadata: purlin_metadata::Handle,
    pub(super) broker: Arc<Broker>,
    /// The node-wide state that health probes read.
    pub(super) vitals: Arc<Vitals>,
    /// Knows whether this node has a metadata quorum.
    pub(super) quorum: Arc<QuorumMonitor>,
    pub(super) http: Arc<Gateway>,
    /// The services beyond Kafka's core, such as tiered storage.
    pub(super) extensions: Extensions,
    pub(super) registry_address: Option<SocketAddr>,
    /// The sockets of the Kafka clients' connections.
    pub(super) sockets: Arc<ClientSockets>,
    /// Ends the background tasks, which wait on `stop_background`.
    pub(super) background: Trigger,
    pub(super) stop_background: Shutdown,
    /// The background tasks.
    pub(super) tasks: Vec<Task>,
}

/// A node that serves. Dropping it without [`RunningNode::stop`] is like a kill.
pub struct RunningNode {
    dir: DataDir,
    /// The bound address for Kafka clients.
    kafka: SocketAddr,
    /// The bound address for other nodes.
    rpc: SocketAddr,
    /// The bound address for probes and metrics.
    admin: SocketAddr,
    /// The runtime that serves the metadata, other nodes and probes.
    control: Runtime,
    /// The runtime that serves clients.
    data: Runtime,
    parts: Parts,
    /// Tells the client port to drain and close its connections.
    stop_clients: Trigger,
    /// The task of the client port, which serves Kafka clients.
    client_port_task: Task,
}

impl fmt::Debug for RunningNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RunningNode").field(&self.ready_line()).finish()
    }
}

/// The handlers of SIGTERM and SIGINT. Once they exist, these signals no longer end the process.
#[derive(Debug)]
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Installs the handlers. It must be called within a runtime.
    pub(super) fn listen() -> Result<Self, Error> {
        let refused = |error| Error::System { what: "signal handlers", error };
        let terminate = signal(SignalKind::terminate()).map_err(refused)?;
        let interrupt = signal(SignalKind::interrupt()).map_err(refused)?;
        purlin_base::env::signals::take_over();
        Ok(Self { terminate, interrupt })
    }

    /// Waits for the next SIGTERM or SIGINT, and returns its name.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

impl RunningNode {
    pub(super) fn new(
        dir: DataDir,
        [kafka, rpc, admin]: [SocketAddr; 3],
        control: Runtime,
        data: Runtime,
        parts: Parts,
        stop_clients: Trigger,
        client_port_task: Task,
    ) -> Self {
        Self { dir, kafka, rpc, admin, control, data, parts, stop_clients, client_port_task }
    }

    /// The line for stdout: `ready kafka=… rpc=… admin=… node=… cluster=…`, with the addresses
    /// that were really bound. With those ports, `http=…` and `schema-registry=…` follow.
    #[must_use]
    pub fn ready_line(&self) -> String {
        let registry = self.registry_address().map(|address| format!(" schema-registry={address}"));
        let http = self.http_address().map(|address| format!(" http={address}"));
        self.basic_ready_line() + &http.unwrap_or_default() + &registry.unwrap_or_default()
    }

    /// The bound address of the schema registry.
    pub fn registry_address(&self) -> Option<SocketAddr> {
        self.parts.registry_address
    }

    /// The bound address of the HTTP port.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.parts.http.address()
    }

    /// [`Self::ready_line`] without the optional ports.
    pub fn basic_ready_line(&self) -> String {
        format!(
            "ready kafka={} rpc={} admin={} node={} cluster={}",
            self.kafka,
            self.rpc,
            self.admin,
            self.node_id(),
            self.cluster_id()
        )
    }

    /// The node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.dir.identity().node_id
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.dir.identity().cluster_id
    }

    /// The bound address for Kafka clients.
    #[must_use]
    pub fn kafka_address(&self) -> SocketAddr {
        self.kafka
    }

    /// The bound address for other nodes.
    #[must_use]
    pub fn rpc_address(&self) -> SocketAddr {
        self.rpc
    }

    /// The bound address for probes and metrics.
    #[must_use]
    pub fn admin_address(&self) -> SocketAddr {
        self.admin
    }

    /// Blocks until a signal comes or the node can no longer serve, then stops cleanly. A second
    /// signal ends the process at once.
    ///
    /// # Errors
    /// When something could not be flushed or closed, or the node failed by itself.
    pub fn wait(mut self, mut signals: Signals) -> Result<(), Error> {
        let failed = self.control.block_on(async {
            tokio::select! {
                name = signals.next() => {
                    purlin_base::info!(signal = name, "stopping");
                    None
                }
                error = self.parts.broker.ended() => Some(error),
                what = first_to_end(&mut self.client_port_task, &mut self.parts.tasks) => {
                    Some(Error::Unclean(format!("the {what} ended by itself")))
                }
            }
        });
        {
            let _runtime_guard = self.control.enter();
            spawn::spawn("second signal", async move {
                let name = signals.next().await;
                purlin_base::warn!(
                    signal = name,
                    "a second signal: ending at once, without the clean mark"
                );
                std::process::exit(1);
            });
        }
        let stopped = self.stop();
        match failed {
            Some(error) => Err(error),
            None => stopped,
        }
    }

    /// Ends the node as a kill would: nothing is handed over, flushed or waited for. This is for
    /// nodes whose data is discarded.
    pub fn abandon(self) {
        let Self { control, data, dir, .. } = self;
        data.shutdown_background();
        control.shutdown_background();
        drop(dir);
    }

    /// Drains connections, flushes and closes every log, and writes the clean-shutdown mark.
    ///
    /// # Errors
    /// When something could not be flushed or closed; the next start then recovers.
    pub fn stop(self) -> Result<(), Error> {
        let Self { dir, control, data, parts, stop_clients, client_port_task, .. } = self;
        let has_served = parts.vitals.is_serving();
        let can_hand_over = has_served && !parts.quorum.is_without_quorum();
        parts.vitals.enter(Phase::Stopping);
        // A removed node skips the handover: it leads nothing, and would serve stale metadata
        // meanwhile.
        let is_member = parts.broker.status().borrow().exit_reason.is_none();
        let should_upload = can_hand_over && is_member;
        let leaving = leave(&parts, has_served && is_member, should_upload);
        // The HTTP port's requests in progress need everything that is stopped below.
        let (flush_deadline, ()) =
            control.block_on(async { tokio::join!(leaving, parts.http.stop()) });
        control.block_on(parts.metadata.handover().resign());
        stop_clients.begin();
        let timeout = Duration::from_millis(STOP_MS_MAX);
        control.block_on(async {
            if !client_port_task.is_finished()
                && tokio::time::timeout(timeout, client_port_task).await.is_err()
            {
                purlin_base::warn!("clients were still connected after {STOP_MS_MAX} ms");
            }
            if let Some(flush_deadline) = flush_deadline
                && parts.metadata.image().state().broker_count() == 1
            {
                // Clients may have produced more records since the upload in `leave`. A cluster's
                // only node uploads those now, because no other node takes over and does it.
                let _ =
                    tokio::time::timeout_at(flush_deadline, parts.extensions.catalog.flush()).await;
            }
            parts.background.begin();
            for task in parts.tasks {
                if !task.is_finished() {
                    // A task that hangs must not keep the logs from being closed.
                    let _ = tokio::time::timeout(RUNTIME_STOP_TIMEOUT, task).await;
                }
            }
        });
        parts.reconciler.fetchers.stop();
        let can_stop_cleanly = control.block_on(await_open_logs(&parts.reconciler));
        // This saves which records the node has acknowledged as a leader, but not yet committed. If
        // the next leader lacks them, this node keeps a copy when it later truncates its log.
        parts.reconciler.record_promised();
        let mut failures = close_logs(&parts.reconciler);
        if let Err(error) = control.block_on(parts.metadata.shutdown()) {
            failures.push(format!("metadata: {error}"));
        }
        if failures.is_empty() && can_stop_cleanly {
            parts.reconciler.record_clean_stop();
            let disk = &parts.reconciler.disk;
            if let Err(error) = checkpoint::write_clean_shutdown(disk, &parts.reconciler.logs_dir) {
                failures.push(error.to_string());
            }
        }
        data.shutdown_timeout(RUNTIME_STOP_TIMEOUT);
        control.shutdown_timeout(RUNTIME_STOP_TIMEOUT);
        // Only now may another process take the directory.
        drop(dir);
        if failures.is_empty() {
            purlin_base::info!("stopped cleanly");
            Ok(())
        } else {
            Err(Error::Unclean(failures.join("; ")))
        }
    }
}

/// Moves this node's leaderships to other nodes, and then uploads the remaining records to the
/// bucket. This runs before clients are disconnected, so that they have new leaders to go to.
/// Returns the deadline for uploads, if this node has a bucket.
async fn leave(parts: &Parts, may_lead: bool, should_upload: bool) -> Option<Instant> {
    let image = parts.metadata.image();
    let uses_bucket = parts.extensions.tiering.bucket().is_some()
        || image.topics().any(|topic| image.uses_bucket(topic));
    let upload = watch::Sender::new(if should_upload && uses_bucket {
        Upload::Held
    } else {
        Upload::Finished
    });
    let hand_over = async {
        if Mutant::UploadBeforeHandover.is_active() {
            handover::allow_last_upload(&upload);
            let _ = upload.subscribe().wait_for(|stage| *stage == Upload::Finished).await;
        }
        if may_lead {
            handover::leave(&parts.broker, &parts.reconciler, &parts.quorum, &upload).await;
            handover::redirect_producers(&parts.broker, &parts.quorum, &parts.sockets).await;
        }
        handover::allow_last_upload(&upload);
    };
    let save = async {
        let stage = *upload.subscribe().wait_for(|stage| *stage != Upload::Held).await.ok()?;
        let deadline = Instant::now() + Duration::from_millis(FLUSH_MS_MAX);
        let has_bucket = stage == Upload::Running && await_bucket(parts, deadline).await;
        if has_bucket {
            flush_to_bucket(parts, deadline).await;
        }
        upload.send_replace(Upload::Finished);
        has_bucket.then_some(deadline)
    };
    tokio::join!(hand_over, save).1
}

/// Waits for logs that a start is still opening, and returns whether the stop can be clean. Without
/// the wait, a stop soon after a start could not write the clean-shutdown mark again, and the next
/// start would have to recover intact logs.
async fn await_open_logs(reconciler: &Reconciler) -> bool {
    let deadline = Instant::now() + Duration::from_millis(STOP_MS_MAX);
    let mut was_opening = false;
    while Instant::now() < deadline {
        if let Some(can_stop_cleanly) =
            reconciler.can_stop_cleanly(std::mem::replace(&mut was_opening, true))
        {
            return can_stop_cleanly;
        }
        tokio::time::sleep(OPENING_POLL_INTERVAL).await;
    }
    purlin_base::warn!("partitions are still being opened; the next start recovers them");
    false
}

/// Whether this node can write to a bucket. Soon after its start, it may still be finding out.
async fn await_bucket(parts: &Parts, deadline: Instant) -> bool {
    let image = parts.metadata.image();
    let is_needed = image.topics().any(|topic| image.uses_bucket(topic));
    while is_needed && parts.extensions.tiering.bucket().is_none() {
        let status = parts.extensions.tiering.status();
        let url = image.tier_settings(parts.broker.node_id(), &parts.reconciler.statics()).url;
        let is_unusable = url.is_none() || status.problem.is_some() || status.fenced.is_some();
        if is_unusable || parts.quorum.is_without_quorum() || Instant::now() >= deadline {
            purlin_base::warn!("stopping without a last upload: the bucket cannot be used");
            break;
        }
        tokio::time::sleep(Duration::from_millis(CHECK_INTERVAL_MS / 10)).await;
    }
    parts.extensions.tiering.bucket().is_some()
}

/// Uploads the data that a restore from the bucket would otherwise lack. This runs while the node
/// still votes and is in sync.
async fn flush_to_bucket(parts: &Parts, deadline: Instant) {
    let image = parts.metadata.image();
    let is_needed =
        image.state().broker_count() > 1 && image.topics().any(|topic| image.uses_bucket(topic));
    let linger =
        tokio::time::sleep(Duration::from_millis(if is_needed { FLUSH_LINGER_MS } else { 0 }));
    let flushed = async {
        parts.extensions.catalog.flush().await;
        linger.await;
    };
    tokio::select! {
        () = flushed => return,
        () = parts.quorum.quorum_lost() => {}
        () = tokio::time::sleep_until(deadline) => {}
    }
    purlin_base::warn!("stopping before all records are in the bucket");
}

/// Waits for the first task that ends although nobody asked it to.
async fn first_to_end(client_port_task: &mut Task, tasks: &mut [Task]) -> &'static str {
    let others = futures::future::select_all(tasks.iter_mut());
    tokio::select! {
        _ = client_port_task => "client port",
        _ = others => "background work",
    }
}

/// Closes every log, writes the checkpoints, and names what did not work.
fn close_logs(reconciler: &Reconciler) -> Vec<String> {
    let closed = Mutex::new((BTreeMap::new(), Vec::new()));
    let partitions = reconciler.table.all();
    spawn::in_parallel("close partition", PARTITION_OPENERS_MAX, partitions, |partition| {
        let name = partition.topic_partition().clone();
        let before = partition.checkpoints().checkpoint();
        let result = partition.close();
        let mut guard = closed.lock();
        match result {
            Ok(Some(checkpoint)) => {
                guard.0.insert(name, checkpoint);
            }
            Ok(None) => {}
            Err(error) => {
                guard.1.push(format!("{name}: {error}"));
                // The checkpoint from before the failure stays valid, because it covers only
                // durable records.
                if let Some(before) = before {
                    guard.0.insert(name, before);
                }
            }
        }
    });
    let (checkpoints, mut failures) = closed.into_inner();
    if let Err(error) = reconciler.shared.clear_wal() {
        failures.push(error.to_string());
    }
    if let Err(error) = reconciler.save_checkpoints(&checkpoints) {
        failures.push(error.to_string());
    }
    if reconciler.not_yet_open_count() > 0 {
        // The clean-shutdown mark would claim that their logs are intact too.
        failures
            .push(format!("{} partitions could not be opened", reconciler.not_yet_open_count()));
    }
    failures
}
