//! The background work of a simulated process, one step at a time, and its health findings.

use super::super::background::{defaults, history};
use super::super::membership::clock::CheckedClock;
use super::super::monitoring::health;
use super::super::replicas::commits;
use super::super::replicas::reconcile::Reconciler;
use super::{Host, Outbox};
use purlin_admin_api::health::Impact;
use purlin_base::env::clock::Clock as _;
use purlin_base::types::{NodeId, TimestampMs};
use purlin_broker::handles::Core;
use purlin_metadata::state::bounds::AdvanceBounds;
use purlin_metadata::{Command, Image};
use purlin_replication::partition::{Error, Partition};
use purlin_storage::IntegrityStats;
use purlin_storage::compact::CompactionStats;
use std::sync::Arc;

/// One health finding.
#[derive(Debug, Clone)]
pub struct HealthFinding {
    /// The finding's stable name.
    pub code: String,
    /// Whether it says that nothing is wrong now.
    pub is_notice: bool,
    /// The cause and the next step.
    pub message: String,
}

/// The parts of a simulated node process (a `Host`) that its background tasks need. It keeps the
/// metadata from the time of its creation, even if the host applies newer metadata.
#[derive(Debug)]
pub struct Upkeep {
    /// Keeps the node's partitions in line with the metadata.
    reconciler: Arc<Reconciler<Outbox>>,
    image: Arc<Image>,
    /// The node's clock, with the results of comparing it with other nodes' clocks.
    clock: Arc<CheckedClock>,
}

impl Host {
    /// Starts background work with the current metadata.
    #[must_use]
    pub fn upkeep(&self) -> Upkeep {
        let reconciler = Arc::clone(&self.reconciler);
        let image = Arc::clone(&self.image);
        Upkeep { reconciler, image, clock: Arc::clone(&self.clock) }
    }
}

impl Upkeep {
    /// The command that records this node's default settings in the metadata, or `None` if the
    /// metadata has them already.
    #[must_use]
    pub fn publication(&self) -> Option<Command> {
        defaults::publication(&self.reconciler, &self.image)
    }

    /// Compares this node's clock with the clock of each node that is due for a comparison. `read`
    /// returns a node's time, or `None` if the node is unreachable.
    pub fn compare_clocks(&self, read: &dyn Fn(NodeId) -> Option<TimestampMs>) {
        for node in self.clock.due(&self.image, self.reconciler.node) {
            if let Some(time) = read(node) {
                self.clock.record(node, time, self.clock.monotonic_ms());
            }
        }
    }

    /// This node's wall-clock time, or `None` until it has compared its clock with another node's.
    pub fn time(&self) -> Option<TimestampMs> {
        let now = self.clock.now();
        self.clock.expiry_time(now).map(|_| now)
    }

    /// One retention pass. Returns the new log start offsets to propose to the controller.
    /// `has_lease` says that the node's broker session is certain to be valid.
    #[must_use]
    pub fn retain(&self, has_lease: bool) -> Vec<AdvanceBounds> {
        history::retain(&self.reconciler, &self.image, has_lease, None)
    }

    /// The high watermarks that this node's leaders want the controller to record. A leader
    /// proposes one when it has committed records of older epochs. It shows that high watermark to
    /// clients only once the metadata has it.
    pub fn commits(&self) -> Vec<AdvanceBounds> {
        commits::withheld(self.reconciler.table.active(), &self.image)
    }

    /// The compaction horizons to propose to the controller before the log cleaner runs. A horizon
    /// is the offset below which tombstones and transaction markers may be dropped.
    #[must_use]
    pub fn horizons(&self) -> Vec<AdvanceBounds> {
        history::horizons(&self.reconciler.table, &self.image)
    }

    /// One round of the cleaner, if the partition is due. `pace` is called between its steps.
    ///
    /// # Errors
    /// Those of the disk, and corruption.
    pub fn compact(
        &self,
        partition: &Partition,
        keys_bytes_max: usize,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<CompactionStats>, Error> {
        if partition.compaction().due()?.is_none() {
            return Ok(None);
        }
        partition.compaction().compact_below(
            None,
            keys_bytes_max,
            history::expiry(&self.image, partition),
            pace,
        )
    }

    /// Recounts the damaged data in the quarantine directory, and syncs the file `durable-offsets`,
    /// without the entries of partitions that this node no longer has.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn sync_evidence(&self) -> Result<(), purlin_storage::Error> {
        let shared = &self.reconciler.shared;
        let Core { table, node, .. } = &*self.reconciler.core;
        self.reconciler.free_preallocated_space();
        shared.refresh_quarantine()?;
        shared.sync_durable_offsets(|topic, index| {
            let partition_state =
                self.image.topic_by_id(topic).and_then(|topic| topic.partition(index));
            partition_state.is_some_and(|partition_state| partition_state.replicas.contains(node))
                || table.by_id(topic, index).is_some()
        })
    }

    /// The counters of the scrub, which is the background check of stored data, and of repairs.
    #[must_use]
    pub fn integrity(&self) -> IntegrityStats {
        self.reconciler.shared.integrity()
    }

    /// What health reports about this node's replicas, defaults and clock.
    #[must_use]
    pub fn symptoms(&self) -> Vec<HealthFinding> {
        let findings = health::partitions::storage(&self.reconciler).into_iter();
        let findings =
            findings.chain(health::expiry::findings(&self.reconciler, &self.image, &self.clock));
        let symptoms = findings.map(|finding| HealthFinding {
            code: finding.code,
            is_notice: finding.impact == Impact::Notice,
            message: finding.message,
        });
        symptoms.collect()
    }
}
