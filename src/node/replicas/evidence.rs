//! This node's part in recovery elections, in which the controller picks a leader for a leaderless
//! partition by comparing its replicas' logs. The node reports each such log, and how far it can be
//! trusted. That depends on the replica's *provenance*: whether it has lost or discarded records,
//! or stopped cleanly.

use crate::membership::broker::Broker;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{BrokerEpoch, NodeId, PartitionId};
use purlin_metadata::limits::CONTROL_RETRY_MS;
use purlin_metadata::limits::recovery::{BATCH_PARTITIONS_MAX, REPEAT_MS};
use purlin_metadata::state::recovery::{Inspection, LogReport, LogReports, Provenance, Trust};
use purlin_replication::partition::{Partition, Table};
use purlin_storage::{CorruptRange, CorruptionKind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// What has happened to this node's replicas that their logs cannot show, such as a loss of records
/// or a clean stop.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    replicas: Mutex<Replicas>,
    /// Wakes the task that sends the reports.
    wake: Notify,
}

/// What is known of each replica on this node.
#[derive(Debug, Default)]
struct Replicas {
    provenance: BTreeMap<PartitionId, Provenance>,
    /// The partitions that are in a recovery election, and whose logs are therefore reported.
    electing: BTreeSet<PartitionId>,
    /// The replicas that may have discarded records. This index exists because every change of the
    /// metadata has to check whether there are any.
    suspect: BTreeSet<PartitionId>,
    /// Whether a replica that had lost records is in sync again. The checkpoint file may still list
    /// that replica as incomplete, so it is out of date.
    caught_up: bool,
}

impl Replicas {
    fn of(&self, partition_id: PartitionId) -> Provenance {
        self.provenance.get(&partition_id).copied().unwrap_or_default()
    }

    fn update(&mut self, partition_id: PartitionId, event: fn(&mut Provenance)) {
        let provenance = self.provenance.entry(partition_id).or_default();
        event(provenance);
        if provenance.is_suspect() {
            self.suspect.insert(partition_id);
        } else {
            self.suspect.remove(&partition_id);
        }
    }
}

impl Evidence {
    /// Notes that a replica lacks records that were durable.
    pub(crate) fn lost(&self, partition_id: PartitionId) {
        self.replicas.lock().update(partition_id, Provenance::note_loss);
    }

    /// Notes that a replica may have discarded records.
    pub(crate) fn suspect(&self, partition_id: PartitionId) {
        self.replicas.lock().update(partition_id, Provenance::note_discard);
    }

    /// Notes that a replica is unchanged since a clean stop.
    pub(crate) fn stopped(&self, partition_id: PartitionId) {
        self.replicas.lock().update(partition_id, Provenance::note_clean_stop);
    }

    /// Whether a clean stop now would prove that the replica is complete.
    pub(crate) fn would_clean_stop_prove_complete(&self, partition_id: PartitionId) -> bool {
        self.replicas.lock().of(partition_id).is_clean_stop_proof()
    }

    /// Whether any replica may have discarded records.
    pub(crate) fn has_suspects(&self) -> bool {
        !self.replicas.lock().suspect.is_empty()
    }

    /// Whether the replica has lost records, and has not been in sync since.
    pub(crate) fn is_incomplete(&self, partition_id: PartitionId) -> bool {
        self.replicas.lock().of(partition_id).trust() == Trust::Incomplete
    }

    /// Records what the metadata now says about a replica: whether it is in sync, and whether its
    /// partition is in a recovery election.
    pub(crate) fn assigned(&self, partition_id: PartitionId, in_sync: bool, electing: bool) {
        let mut replicas = self.replicas.lock();
        if in_sync {
            let was_incomplete = replicas.of(partition_id).trust() == Trust::Incomplete;
            replicas.caught_up |= was_incomplete;
            replicas.update(partition_id, Provenance::note_in_sync);
        }
        if electing {
            replicas.electing.insert(partition_id);
        } else {
            replicas.electing.remove(&partition_id);
        }
    }

    pub(crate) fn forget(&self, partition_id: PartitionId) {
        let mut replicas = self.replicas.lock();
        replicas.provenance.remove(&partition_id);
        replicas.suspect.remove(&partition_id);
        replicas.electing.remove(&partition_id);
    }

    /// Whether an incomplete replica has caught up since the last call.
    pub(crate) fn take_caught_up(&self) -> bool {
        std::mem::take(&mut self.replicas.lock().caught_up)
    }

    /// Whether any replica's partition is in a recovery election.
    fn has_recovery_election(&self) -> bool {
        !self.replicas.lock().electing.is_empty()
    }

    /// Wakes the reporting task, if any partition is in a recovery election.
    pub(crate) fn report_soon(&self) {
        if self.has_recovery_election() {
            self.wake.notify_one();
        }
    }

    /// Describes every leaderless log, in batches.
    pub(crate) fn reports(
        &self,
        table: &Table,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
    ) -> Vec<LogReports> {
        let electing = self.replicas.lock().electing.clone();
        let describe = |partition_id: PartitionId| {
            let trust = self.replicas.lock().of(partition_id).trust();
            Some((
                partition_id,
                describe(&*table.by_id(partition_id.topic_id, partition_id.partition)?, trust)?,
            ))
        };
        let logs: Vec<_> = electing.into_iter().filter_map(describe).collect();
        let batch = |logs: &[_]| LogReports { node_id, broker_epoch, logs: logs.to_vec() };
        logs.chunks(BATCH_PARTITIONS_MAX).map(batch).collect()
    }
}

/// Builds the report on one replica's log for the controller.
fn describe(partition: &Partition, trust: Trust) -> Option<LogReport> {
    partition.integrity().verify_tail();
    // The leader epoch (in `offsets`) is read before the log's summary. If a new leader changes the
    // log in between, the report has the old epoch, and the controller rejects it as outdated.
    let offsets = partition.offsets().ok()?;
    let summary = partition.integrity().log_summary()?;
    if offsets.flushed < summary.end {
        partition.request_flush();
    }
    let (within_log, beyond_end): (Vec<&CorruptRange>, Vec<&CorruptRange>) =
        summary.corruption.iter().partition(|range| range.from < summary.end);
    // Corruption counts against a replica in the election. Below the log start it affects only
    // deleted records, so it is ignored. Otherwise the controller could prefer a shorter log to the
    // only complete one.
    let start = partition.history().decided_start();
    // `live` counts the offsets of a corrupt range that are at or above the log start.
    let live =
        |range: &&CorruptRange| range.upto.max(start).since(range.from.max(start)).unsigned_abs();
    let inspection = Inspection {
        leader_epoch: offsets.leader_epoch,
        start: summary.start,
        end: summary.end,
        flushed: offsets.flushed,
        high_watermark: offsets.high_watermark,
        epochs: summary.epochs,
        holes: within_log.iter().map(live).sum(),
        lost_tail: beyond_end.iter().any(|range| range.kind == CorruptionKind::Corrupt),
        lacks_committed: partition.history().lacks_committed(),
    };
    inspection.report(trust)
}

/// Sends reports until the shutdown. The reports are repeated because the controller keeps them
/// only in memory.
pub(crate) async fn report(
    evidence: &Arc<Evidence>,
    broker: &Broker,
    table: &Arc<Table>,
    mut shutdown: Shutdown,
) {
    let reporting = async {
        loop {
            let shared = Arc::clone(evidence);
            let table = Arc::clone(table);
            let node = broker.node_id();
            let epoch = broker.epoch();
            // This runs on a blocking thread, because a partition's lock can be held across a hung
            // write.
            let gather = move || shared.reports(&table, node, epoch);
            for reports in spawn::blocking("log reports", gather).await.unwrap_or_default() {
                if let Err(error) = broker.metadata.report_logs(reports).await {
                    purlin_base::debug!(%error, "log reports did not reach the controller");
                    break;
                }
            }
            tokio::time::sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
            let repeats = evidence.has_recovery_election();
            tokio::select! {
                () = evidence.wake.notified() => {}
                () = tokio::time::sleep(Duration::from_millis(REPEAT_MS)), if repeats => {}
            }
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = reporting => {}
    }
}
