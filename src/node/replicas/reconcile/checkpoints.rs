//! Writes the node's offset checkpoints: Kafka's text files, and the checksummed
//! `replica-checkpoint`. Each has one row for each partition.

use super::replica_checkpoint::{CheckpointRow, ReplicaCheckpoint};
use super::{Fetchers, Reconciler};
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{BrokerEpoch, ClusterId, Offset, PartitionId, TopicPartition};
use purlin_metadata::Image;
use purlin_replication::partition::{Checkpoint, Partition};
use purlin_storage::checkpoint::{self, COMPACTED, HIGH_WATERMARK, LOG_START, RECOVERY_POINT};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The state of the checkpoint writer.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    /// Held while the offsets are gathered and written, so that older offsets never replace newer
    /// ones.
    writing: Mutex<()>,
    /// This process's registration; set once the checksummed file may be written.
    registration: OnceLock<(ClusterId, BrokerEpoch)>,
    /// Set until all stored partitions are open, because a write would drop the rows of the others.
    suspended: AtomicBool,
}

impl Checkpoints {
    /// The cluster id and broker epoch of this process, once it is registered.
    pub(super) fn run(&self) -> Option<(ClusterId, BrokerEpoch)> {
        self.registration.get().copied()
    }

    /// Stops or resumes the writing of all checkpoint files.
    pub(super) fn set_suspended(&self, suspended: bool) {
        self.suspended.store(suspended, Ordering::Release);
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.suspended.load(Ordering::Acquire)
    }
}

impl<F: Fetchers> Reconciler<F> {
    /// Starts to include `replica-checkpoint` in the writes. That file holds this process's broker
    /// epoch, so it cannot be written before the registration.
    pub(super) fn enable_replica_checkpoint(&self, image: &Image) {
        if let Some(broker) = image.broker(self.node) {
            self.checkpoints.registration.get_or_init(|| (image.cluster_id(), broker.epoch));
        }
    }

    /// Builds a partition's row from its offsets. `incomplete` says that the replica has lost
    /// records, and has not been in sync since.
    pub(super) fn checkpoint_row(
        &self,
        partition: &Partition,
        checkpoint: &Checkpoint,
    ) -> CheckpointRow {
        let name = partition.topic_partition();
        let topic_id = partition.topic_id();
        CheckpointRow {
            topic_id: Some(topic_id),
            flushed: Some(checkpoint.flushed),
            high_watermark: Some(checkpoint.high_watermark),
            log_start: Some(checkpoint.log_start),
            compacted: Some(checkpoint.compacted).filter(|offset| *offset > Offset::ZERO),
            incomplete: self
                .controller_requests
                .evidence
                .is_incomplete(PartitionId::new(topic_id, name.partition)),
        }
    }

    /// Moves the recovery points to the flushed offsets, and writes them.
    pub(crate) fn checkpoint(&self) {
        let partitions = self.table.all();
        // The recovery points advance before the write-ahead log's checkpoint syncs the logs, so
        // that this sync covers everything that the checkpoint files will describe.
        partitions.iter().for_each(|partition| partition.checkpoints().advance_recovery_point());
        // The error is ignored, because `checkpoint_wal` logs it, and holds back the recovery
        // points of the affected logs.
        let _ = self.shared.checkpoint_wal();
        partitions.iter().for_each(|partition| partition.checkpoints().record_recovery_point());
        self.write_checkpoints();
    }

    /// Replaces the checkpoint files with the current offsets. When that fails, they stay as they
    /// are.
    pub(crate) fn write_checkpoints(&self) {
        self.gather_and_write_checkpoints(false);
    }

    /// As [`Self::write_checkpoints`], before a truncation. Every recovery point is capped at its
    /// high watermark, so that one write serves all the logs that truncate after a failover.
    pub(crate) fn write_checkpoints_for_truncation(&self) {
        self.gather_and_write_checkpoints(true);
    }

    /// Gathers the offsets and writes the files. With `caps_at_high_watermark`, no recovery point
    /// is written above its partition's high watermark.
    fn gather_and_write_checkpoints(&self, caps_at_high_watermark: bool) {
        let _write_guard = self.checkpoints.writing.lock();
        let mut offsets = BTreeMap::new();
        let mut capped = Vec::new();
        for partition in self.table.all() {
            // A partition that was deleted meanwhile has no checkpoint.
            let Some(mut checkpoint) = partition.checkpoints().checkpoint() else { continue };
            if caps_at_high_watermark && checkpoint.high_watermark < checkpoint.flushed {
                checkpoint.flushed = checkpoint.high_watermark;
                capped.push((Arc::clone(&partition), checkpoint.flushed));
            }
            offsets.insert(partition.topic_partition().clone(), checkpoint);
        }
        let is_written = !self.checkpoints.is_suspended();
        match self.save_checkpoints(&offsets) {
            Ok(()) if is_written => capped
                .iter()
                .for_each(|(partition, at)| partition.checkpoints().checkpointed_at(*at)),
            Ok(()) => {}
            Err(error) => {
                purlin_base::warn!(%error, "checkpoints not written; recovery takes longer")
            }
        }
    }

    /// Replaces the checkpoint files. Partitions that did not open keep their previous rows.
    pub(crate) fn save_checkpoints(
        &self,
        offsets: &BTreeMap<TopicPartition, Checkpoint>,
    ) -> Result<(), purlin_storage::Error> {
        if self.checkpoints.is_suspended() {
            return Ok(());
        }
        let mut all_rows: BTreeMap<_, _> = self
            .failed()
            .values()
            .map(|unopened| (unopened.name.clone(), unopened.checkpoint_row))
            .collect_tree();
        for partition in self.table.all() {
            let name = partition.topic_partition();
            let Some(offsets) = offsets.get(name) else { continue };
            all_rows.insert(name.clone(), self.checkpoint_row(&partition, offsets));
        }
        if let Some((_, broker_epoch)) = self.checkpoints.run() {
            ReplicaCheckpoint { broker_epoch, rows: all_rows.clone() }
                .write(&*self.disk, &self.logs_dir)?;
        }
        let write = |file: &str, column: fn(&CheckpointRow) -> Option<Offset>| {
            let rows = all_rows.iter().filter_map(|(name, row)| Some((name.clone(), column(row)?)));
            checkpoint::write_offsets(&self.disk, &self.logs_dir, file, &rows.collect_tree())
        };
        write(RECOVERY_POINT, |row| row.flushed)?;
        write(HIGH_WATERMARK, |row| row.high_watermark)?;
        write(LOG_START, |row| row.log_start)?;
        // The file is not created on a node that has compacted nothing.
        let unused = all_rows.values().all(|row| row.compacted.is_none());
        if unused && matches!(self.disk.exists(&self.logs_dir.join(COMPACTED)), Ok(false)) {
            return Ok(());
        }
        write(COMPACTED, |row| row.compacted)
    }
}
