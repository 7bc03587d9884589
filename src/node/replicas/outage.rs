//! Detects that no controller responds, switches read-only mode, and records the high watermarks
//! that the mode relies on after a restart. In read-only mode, a node without a metadata quorum
//! serves the records that it knows to be committed. A node's *lease* is the time for which it
//! knows that the controller has not fenced it.

use super::reconcile::{Reconciler, WatermarkFile};
use crate::membership::broker::Broker;
use futures::future::join_all;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_broker::kafka::{Outage, ReadOnly};
use purlin_broker::limits::read_only::CHECK_MS;
use purlin_metadata::Peers as _;
use purlin_rpc::ProbeResponse;
use purlin_settings::broker::READS_WITHOUT_QUORUM_ENABLE;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::sleep;

/// Milliseconds that a write may wait for followers once the node's lease has ended.
const LEASELESS_WAIT_MS_MAX: i64 = 300;

/// Milliseconds between two probes of the other nodes while no controller responds.
const PROBE_INTERVAL_MS: u64 = 500;

/// The fewest milliseconds between two writes of the high watermarks.
const WATERMARK_WRITE_INTERVAL_MS_MIN: u64 = 100;

/// The longest pause between two writes of the high watermarks is
/// `partitions / PARTITIONS_PER_SECOND_OF_PAUSE` seconds, and at least one second.
const PARTITIONS_PER_SECOND_OF_PAUSE: u64 = 10_000;

/// Knows whether this node has a quorum, and which nodes are up while it has none.
#[derive(Debug)]
pub(crate) struct QuorumMonitor {
    metadata: purlin_metadata::Handle,
    broker: Arc<Broker>,
    reconciler: Arc<Reconciler>,
    /// How long no controller has responded. The time is summed from the checks that have run, so
    /// that a paused process does not take its own pause for an outage.
    silent_ms: AtomicU64,
    /// The other nodes that responded to the last probe.
    reachable: watch::Sender<BTreeSet<NodeId>>,
    /// The node's read-only mode, which this monitor switches on and off.
    pub(crate) read_only: Arc<ReadOnly>,
    /// Whether the client port accepts connections. Once set, it is never cleared.
    pub(crate) accepts_clients: watch::Sender<bool>,
}

impl QuorumMonitor {
    pub(crate) fn new(broker: Arc<Broker>, reconciler: Arc<Reconciler>) -> Self {
        Self {
            metadata: broker.metadata.clone(),
            broker,
            reconciler,
            silent_ms: AtomicU64::default(),
            reachable: watch::Sender::default(),
            read_only: Arc::default(),
            accepts_clients: watch::Sender::default(),
        }
    }

    /// Whether the controller has been silent for one and a half sessions. A node counts as
    /// isolated after two, and by then read-only mode must be prepared.
    fn is_controller_silent(&self) -> bool {
        let session_ms = self.reconciler.config.session_timeout_ms();
        self.silent_ms.load(Ordering::Relaxed) >= session_ms.saturating_add(session_ms / 2)
    }

    /// Whether the controller has been silent for a few heartbeats.
    fn has_missed_heartbeats(&self) -> bool {
        let session_ms = self.reconciler.config.session_timeout_ms();
        self.silent_ms.load(Ordering::Relaxed) >= session_ms / 10 * 3
    }

    /// Whether this node has lost its lease because others cannot connect to it. Other nodes still
    /// respond to its calls, but the controller cannot replicate the metadata to it, so its clients
    /// must be sent elsewhere as if it had no quorum.
    pub(crate) fn is_locked_out(&self) -> bool {
        self.metadata.may_be_fenced() && !self.metadata.links().locked_out.is_empty()
    }

    /// Whether this node has lost its quorum, or has not found it since it started.
    pub(crate) fn is_without_quorum(&self) -> bool {
        self.is_controller_silent() && self.metadata.is_isolated()
    }

    /// Waits until this node is without a quorum.
    pub(crate) async fn quorum_lost(&self) {
        while !self.is_without_quorum() {
            coalesced_timer::sleep(Duration::from_millis(CHECK_MS)).await;
        }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.is_without_quorum()
            && READS_WITHOUT_QUORUM_ENABLE.get(&self.reconciler.config)
            && *self.accepts_clients.borrow()
    }

    /// Whether most voters are up, so that the quorum is not lost.
    pub(crate) fn reaches_most_voters(&self) -> bool {
        let voters = self.metadata.status().voters;
        2 * voters.iter().filter(|id| self.is_alive(**id)).count() > voters.len()
    }

    /// Whether a node is up. Without a quorum the metadata is outdated, so probes decide.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        if self.is_without_quorum() {
            node == self.broker.node_id() || self.reachable.borrow().contains(&node)
        } else {
            self.metadata.image().is_alive(node)
        }
    }
}

/// Tracks the controller's silence and switches read-only mode, until the shutdown.
pub(crate) async fn monitor(quorum: Arc<QuorumMonitor>, mut shutdown: Shutdown) {
    tokio::select! {
        () = shutdown.wait() => {}
        () = measure_silence(&quorum) => {}
        () = probe(&quorum) => {}
        () = switch_read_only(&quorum) => {}
        () = release_stalled_requests(&quorum) => {}
    }
}

async fn measure_silence(quorum: &QuorumMonitor) {
    let mut responses = quorum.broker.responses();
    loop {
        sleep(Duration::from_millis(CHECK_MS)).await;
        let is_silent = std::mem::replace(&mut responses, quorum.broker.responses()) == responses;
        if is_silent || quorum.is_locked_out() {
            quorum.silent_ms.fetch_add(CHECK_MS, Ordering::Relaxed);
        } else {
            quorum.silent_ms.store(0, Ordering::Relaxed);
        }
    }
}

/// Probes the other nodes while the controller is silent. It starts before read-only mode does, so
/// that the mode's first responses already know which nodes are up.
async fn probe(quorum: &QuorumMonitor) {
    let session_ms = quorum.reconciler.config.session_timeout_ms();
    loop {
        if quorum.silent_ms.load(Ordering::Relaxed) < session_ms {
            coalesced_timer::sleep(Duration::from_millis(CHECK_MS)).await;
            continue;
        }
        let image = quorum.metadata.image();
        let others = image.brokers().filter(|broker| broker.id != quorum.broker.node_id());
        let probes = others.map(|broker| async {
            let is_up = matches!(
                quorum.broker.peers.probe(&broker.rpc).await,
                ProbeResponse::Responds(identity)
                    if identity.cluster_id == image.cluster_id() && identity.node_id == broker.id
            );
            is_up.then_some(broker.id)
        });
        let reachable = join_all(probes).await.into_iter().flatten().collect_tree();
        quorum.reachable.send_replace(reachable);
        sleep(Duration::from_millis(PROBE_INTERVAL_MS)).await;
    }
}

/// Keeps read-only mode up to date. If the node has started without a quorum, this also opens its
/// partitions for reading and lets clients in.
async fn switch_read_only(quorum: &QuorumMonitor) {
    let mut was_lost = false;
    let mut seen_alive = BTreeSet::new();
    loop {
        coalesced_timer::sleep(Duration::from_millis(CHECK_MS)).await;
        let is_lost = quorum.is_without_quorum();
        match (std::mem::replace(&mut was_lost, is_lost), is_lost) {
            (false, true) => purlin_base::warn!("no controller responds; waiting for the quorum"),
            (true, false) => purlin_base::info!("a controller responds again"),
            _ => {}
        }
        let image = quorum.metadata.image();
        // A fenced node counts as an outage only if it was seen alive before, because a joining
        // node is fenced too, but has no clients yet.
        seen_alive.extend(image.brokers_alive().map(|broker| broker.id));
        if is_lost || image.brokers().any(|broker| broker.fenced && seen_alive.contains(&broker.id))
        {
            quorum.reconciler.table.rejected().note_outage(quorum.reconciler.clock.monotonic_ms());
        }
        if !READS_WITHOUT_QUORUM_ENABLE.get(&quorum.reconciler.config) {
            continue;
        }
        // A node that never registered does not open for reading, because it holds no partitions.
        let has_served = image.broker(quorum.broker.node_id()).is_some();
        // A node also stays closed if its metadata version needs a migration. Only a quorum can
        // migrate it, and no client may read the metadata before that.
        let is_current = !image.state().metadata_version().needs_migration();
        let is_due = is_lost && has_served && is_current && !*quorum.accepts_clients.borrow();
        // A node whose metadata has failed stays closed, because it may hold another history than
        // the cluster.
        let opens = is_due && quorum.metadata.status().failure.is_none();
        if opens {
            let reconciler = Arc::clone(&quorum.reconciler);
            spawn::blocking("open partition", move || reconciler.open_for_reading(&image)).await;
        }
        quorum.read_only.set(current_outage(quorum), !is_lost && quorum.has_missed_heartbeats());
        if opens {
            quorum.accepts_clients.send_replace(true);
        }
    }
}

/// Releases requests that wait for followers while this node has no lease. Another node may lead
/// its partitions without this one knowing, and the requests would then wait until their own
/// timeout.
async fn release_stalled_requests(quorum: &QuorumMonitor) {
    loop {
        coalesced_timer::sleep(Duration::from_millis(CHECK_MS)).await;
        if quorum.metadata.may_be_fenced() && quorum.metadata.has_caught_up() {
            let table = Arc::clone(&quorum.reconciler.table);
            let began = Instant::now();
            let release = move || {
                table.active().iter().for_each(|partition| {
                    partition.health().release_stalled(LEASELESS_WAIT_MS_MAX)
                });
            };
            spawn::blocking("lease", release).await;
            // The pause is 20 times as long as the pass took, up to a second, so that a node with
            // many partitions does not spend its time on these passes.
            sleep((began.elapsed() * 20).min(Duration::from_secs(1))).await;
        }
    }
}

/// The current outage, if any: the controller does not respond, or the other node of a two-node
/// cluster is down.
fn current_outage(quorum: &QuorumMonitor) -> Option<Outage> {
    if quorum.is_controller_silent() {
        return Some(Outage::NoQuorum {
            reachable: quorum.reachable.borrow().clone(),
            endpoints: quorum.broker.registration.endpoints.clone(),
        });
    }
    let image = quorum.metadata.image();
    let is_alone = image.brokers_alive().map(|broker| broker.id).eq([quorum.broker.node_id()]);
    (image.state().broker_count() == 2 && is_alone).then_some(Outage::PeerDown)
}

/// Records the high watermarks whenever they change, until the shutdown. Losing the quorum records
/// them at once, and also writes the checkpoints, which are durable.
pub(crate) async fn record_watermarks(quorum: Arc<QuorumMonitor>, mut shutdown: Shutdown) {
    let period = Duration::from_millis(WATERMARK_WRITE_INTERVAL_MS_MIN);
    let mut file = WatermarkFile::default();
    let mut backoff = WriteBackoff::default();
    let mut was_lost = false;
    while crate::tasks::next_round(period, &mut shutdown).await {
        let is_lost = quorum.is_without_quorum();
        let checkpoint = !std::mem::replace(&mut was_lost, is_lost) && is_lost;
        if !checkpoint && file.is_current(&quorum.reconciler) {
            backoff = WriteBackoff::default();
            continue;
        }
        if !backoff.count_round_and_check_due(quorum.reconciler.table.len() as u64) && !checkpoint {
            continue;
        }
        let reconciler = Arc::clone(&quorum.reconciler);
        let record = move || {
            let content = file.refresh(&reconciler);
            if let Some(Err(error)) = content.map(|bytes| file.write(&reconciler, &bytes)) {
                purlin_base::debug!(%error, "high watermarks not recorded");
            }
            if checkpoint {
                reconciler.write_checkpoints();
            }
            file
        };
        file = spawn::blocking("high watermarks", record).await.unwrap_or_default();
    }
}

/// Doubles the pause between two writes of the high watermarks for as long as partitions are
/// active. It counts rounds of [`WATERMARK_WRITE_INTERVAL_MS_MIN`].
#[derive(Debug, Default)]
struct WriteBackoff {
    /// The number of rounds to wait before the next write.
    pause_rounds: u64,
    /// The number of rounds since the last write.
    waited_rounds: u64,
}

impl WriteBackoff {
    fn count_round_and_check_due(&mut self, partitions: u64) -> bool {
        self.waited_rounds += 1;
        if self.waited_rounds < self.pause_rounds {
            return false;
        }
        let pause_max = (partitions / PARTITIONS_PER_SECOND_OF_PAUSE).max(1) * 1_000
            / WATERMARK_WRITE_INTERVAL_MS_MIN;
        *self = Self { pause_rounds: (2 * self.waited_rounds).min(pause_max), waited_rounds: 0 };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_write_is_recorded_at_once_and_steady_ones_once_a_second() {
        let due = |partitions| {
            let mut pace = WriteBackoff::default();
            Vec::from_iter((1..=50).filter(|_| pace.count_round_and_check_due(partitions)))
        };
        assert_eq!(due(6), [1, 3, 7, 15, 25, 35, 45]);
        assert_eq!(due(30_000), [1, 3, 7, 15, 31]);
    }
}
