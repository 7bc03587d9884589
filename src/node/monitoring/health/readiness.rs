//! The findings about the node as a whole, which decide whether it is ready. A *finding* is one
//! health problem, with a code and a message.

use crate::membership::broker::Broker;
use crate::replicas::outage::QuorumMonitor;
use crate::replicas::reconcile::Reconciler;
use crate::vitals::{DiskFault, Vitals};
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_base::env::descriptors::Shares;
use purlin_base::types::BrokerEpoch;
use purlin_broker::kafka::Metrics;
use purlin_settings::broker::METADATA_COLD_START_QUORUM;
use std::sync::Arc;

/// The finding of a node that is starting or stopping.
pub(crate) fn not_serving(message: &str) -> Finding {
    codes::NOT_SERVING.finding(message)
}

/// What readiness depends on. Reading it takes no partition lock, so HTTP health probes respond
/// while a disk hangs.
#[derive(Debug)]
pub(crate) struct Readiness {
    /// Whether the node is starting or serving, and the condition of its disk and metadata.
    pub(crate) vitals: Arc<Vitals>,
    pub(crate) metadata: purlin_metadata::Handle,
    /// The task that opens and closes this node's partitions as the metadata says.
    pub(crate) reconciler: Arc<Reconciler>,
    /// This node's registration and session with the controller.
    pub(crate) broker: Arc<Broker>,
    /// Knows whether this node has a metadata quorum.
    pub(crate) quorum: Arc<QuorumMonitor>,
    /// The metrics of the Kafka listeners, which count the open connections.
    pub(crate) kafka: Arc<Metrics>,
}

impl Readiness {
    /// The findings about the node as a whole, which alone decide readiness. Never blocks.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let is_registered = self.broker.epoch() != BrokerEpoch::NONE;
        if !self.vitals.is_serving() {
            findings.push(not_serving(match (self.vitals.is_starting(), is_registered) {
                (true, false) => "starting: waiting for a controller to register this node",
                (true, true) => "starting: opening partitions and catching up with the metadata",
                (false, _) => "stopping",
            }));
        }
        let mut add = |code: codes::Code, message: &str| findings.push(code.finding(message));
        let conditions = *self.vitals.conditions.lock();
        match conditions.disk {
            Some(DiskFault::Hung) => add(
                codes::DISK_HUNG,
                "a disk operation exceeded purlin.disk.timeout.ms; check the device",
            ),
            Some(DiskFault::Full) => add(
                codes::DISK_FULL,
                "the disk is full; delete topics, shorten retention, or enlarge it",
            ),
            None => {}
        }
        if let (None, Some(ms)) = (conditions.disk, conditions.slow_sync_ms) {
            add(
                codes::DISK_SLOW,
                &format!(
                    "its syncs take {ms} ms, so it is avoided where faster nodes suffice; check the device"
                ),
            );
        }
        if self.reconciler.shared.wal_stats().is_unread {
            add(
                codes::WAL_UNREADABLE,
                "it cannot read its write-ahead log, so no replica opens; the node's log names the file",
            );
        }
        // A node is "locked out" if the quorum responds to it, but other nodes cannot connect to
        // it.
        let status = self.broker.status().borrow().clone();
        if let Some(reason) = self.metadata.status().failure {
            let message = format!("the metadata quorum member failed: {reason}; restart the node");
            add(codes::METADATA_FAILED, &message);
        } else if self.quorum.is_without_quorum() && !self.quorum.is_locked_out() {
            add(codes::NO_CONTROLLER, &self.no_quorum_message());
        } else if !is_registered {
            // Nothing is added, because the `not_serving` finding above already gives the reason.
        } else if !status.unfenced {
            add(codes::FENCED, "fenced by the controller");
        } else if self.metadata.is_isolated() {
            add(codes::NO_CONTROLLER, "no controller has confirmed this node's session");
        }
        if self.quorum.is_read_only() {
            let message =
                "read-only: serving the records known to be committed; newer ones may exist";
            add(codes::READ_ONLY, message);
        }
        let faults = self.metadata.faults();
        if conditions.disk.is_none() && (faults.sync_overdue.is_some() || faults.disk_full) {
            let message = "a metadata write is blocked; check disk latency, free space and the open file limit";
            add(codes::METADATA_WRITE_BLOCKED, message);
        }
        if faults.recovering {
            let message =
                "it lost metadata and does not vote until it has caught up; start all voters";
            add(codes::METADATA_RECOVERING, message);
        }
        if !faults.rolled_back.is_empty() {
            let nodes: Vec<String> =
                faults.rolled_back.iter().map(|id| format!("node {id}")).collect();
            let message =
                format!("{} returned with older metadata and must catch up", nodes.join(", "));
            add(codes::PEER_ROLLED_BACK, &message);
        }
        // This is the share of the process's file descriptors that client connections may use.
        let descriptors = Shares::current().clients();
        let image = self.metadata.image();
        let statics = self.reconciler.statics();
        let configs = image.config_layers(None, self.reconciler.node, &statics);
        let limit = descriptors.min(configs.connection_limits().0);
        if Metrics::get(&self.kafka.connections_open) >= limit as u64 {
            let message = format!(
                "new clients are refused at {limit} connections; raise max.connections or the open file limit"
            );
            add(codes::CONNECTIONS_EXHAUSTED, &message);
        }
        let applied = self.metadata.image().applied_count();
        if conditions.stalled_at == Some(applied) {
            let message = format!(
                "metadata is stalled after {applied} entries; check the node's disk, network, release and log"
            );
            add(codes::METADATA_STALLED, &message);
        }
        // A metadata mismatch is reported without making this node unready, because the controller
        // may be the one that is wrong.
        if conditions.diverged {
            add(
                codes::METADATA_MISMATCH,
                "its metadata digest differs from the controller's; see docs/operating/UPGRADING.md",
            );
        }
        findings
    }

    /// Why no controller responds, as far as this node can tell.
    fn no_quorum_message(&self) -> String {
        if let Some(other) = self.metadata.conflicting_voters().first() {
            return format!(
                "no controller responds; this node and node {other} hold different histories; start the \
             other voters, or see \"A forked history\" in docs/operating/RECOVERY.md"
            );
        }
        let awaited: Vec<_> =
            self.metadata.awaited().iter().map(|id| format!("node {id}")).collect();
        if !awaited.is_empty() {
            return format!(
                "no controller responds; the quorum waits for {}, which may have newer metadata; start them, \
             or accept the risk: start the voters once with --set {METADATA_COLD_START_QUORUM}=majority",
                awaited.join(" and ")
            );
        }
        let tried = match self.broker.peers.tried() {
            tried if tried.is_empty() => tried,
            tried => format!(" ({tried})"),
        };
        if self.quorum.reaches_most_voters() {
            return format!(
                "no controller responds{tried}; waiting for the quorum: most voters are running; if \
             this lasts, check their disks and the network, and start any that are down"
            );
        }
        // The message names the voters, because the operator cannot look them up: `purlin node
        // list` needs a controller.
        let voters: Vec<_> =
            self.metadata.status().voters.iter().map(|id| format!("node {id}")).collect();
        let voters =
            if voters.is_empty() { String::new() } else { format!(" ({})", voters.join(", ")) };
        format!(
            "no controller responds{tried}; waiting for the quorum: start a majority of the \
         voters{voters} and check the network between them, or run `purlin node recover` if they \
         are lost for good"
        )
    }
}
