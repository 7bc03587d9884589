//! Opens partitions, and records which of them lost records or did not open.
//!
//! A partition's *checkpoint row* holds the offsets and the topic id that were last checkpointed
//! for it. A replica is *incomplete* if it may lack committed records. The `evidence` is what this
//! node tells a recovery election about its replicas. `failed()` holds the partitions that have not
//! opened yet.

use super::replica_checkpoint::CheckpointRow;
use super::stored_checkpoints::StoredCheckpoints;
use super::{Fetchers, Reconciler, watermarks};
use crate::limits::PARTITION_OPENERS_MAX;
use purlin_base::env::spawn;
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TopicPartition};
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_replication::partition::{OpenOptions, Partition};
use purlin_storage::{OpenHints, Redundancy, checkpoint};
use std::sync::Arc;

/// A partition that did not open.
#[derive(Debug)]
pub(crate) struct UnopenedPartition {
    pub(super) name: TopicPartition,
    pub(super) checkpoint_row: CheckpointRow,
    /// Whether an attempt to open it has failed. It is false during the first attempt.
    pub(super) has_failed: bool,
}

/// When a partition is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenTime {
    /// At the start, with metadata from before this process registered.
    Unconfirmed { clean_shutdown: bool },
    /// At the start, with metadata that contains this process's registration.
    Start { clean_shutdown: bool },
    /// After the start, while the node runs.
    Running,
}

impl OpenTime {
    fn follows_clean_shutdown(self) -> bool {
        matches!(self, Self::Start { clean_shutdown } | Self::Unconfirmed { clean_shutdown } if clean_shutdown)
    }
}

impl<F: Fetchers> Reconciler<F> {
    /// Opens the partitions that the previous run left, and sets aside unknown directories.
    pub(super) fn open_stored(&self, image: &Image, clean_shutdown: bool) {
        let stored_checkpoints = StoredCheckpoints::read(&self.disk, &self.logs_dir);
        let stored = stored_checkpoints.broker_epoch();
        let served = image.state().last_served(self.node);
        let rolled_back = image.state().is_rolled_back(self.node, stored);
        if rolled_back {
            purlin_base::error!(
                ?stored,
                ?served,
                "the partition data was rolled back to an earlier run; its replicas count as \
                 incomplete until they are in sync again"
            );
        }
        let open_time = OpenTime::Start { clean_shutdown };
        self.confirm_open(image, open_time, rolled_back);
        self.clean_up_directories(image);
        let mut openings = self.assigned_partitions(image);
        let count = openings.len();
        openings.retain(|(topic, index)| self.table.by_id(topic.id, *index).is_none());
        self.open_each(image, openings, open_time, |name| {
            let checkpoint_row = stored_checkpoints.of(name);
            CheckpointRow { incomplete: checkpoint_row.incomplete || rolled_back, ..checkpoint_row }
        });
        if let Some(epoch) = stored.filter(|_| clean_shutdown && !rolled_back) {
            self.trust_clean_stop((image.cluster_id(), epoch));
        }
        self.restore_watermarks();
        self.restore_promised();
        self.checkpoints.set_suspended(false);
        self.enable_replica_checkpoint(image);
        // This must precede any append. A recovery point above the recovered log end would vouch
        // for bytes that are written only now, and a deleted topic's rows would be taken for those
        // of the next topic of its name.
        self.write_checkpoints();
        if count > 0 {
            purlin_base::info!(partitions = count, clean_shutdown, "opened the partitions");
        }
    }

    /// Opens partitions for reading before this process has registered, when `image` may be
    /// outdated. It opens only directories that have the right topic id, and creates, renames and
    /// deletes none.
    pub(super) fn open_before_registration(&self, image: &Image, clean_shutdown: bool) {
        let stored_checkpoints = StoredCheckpoints::read(&self.disk, &self.logs_dir);
        let open_time = OpenTime::Unconfirmed { clean_shutdown };
        let threads = PARTITION_OPENERS_MAX;
        let openings = self.assigned_partitions(image);
        spawn::in_parallel("open partition", threads, openings, |(topic, index)| {
            let name = TopicPartition::new(topic.name.clone(), index);
            let owner =
                checkpoint::read_topic_id(&self.disk, &self.logs_dir.join(name.to_string()));
            if !owner.is_ok_and(|owner| owner == Some(topic.id)) {
                return;
            }
            match self.try_open(image, topic, &name, stored_checkpoints.of(&name), open_time) {
                Ok(partition) => {
                    partition.history().set_bounds(topic.bounds(index));
                    self.table.insert(partition);
                }
                Err(error) => {
                    purlin_base::error!(partition = %name, error, "cannot open it for reading")
                }
            }
        });
        self.restore_watermarks();
        purlin_base::info!(partitions = self.table.len(), "opened the partitions for reading");
    }

    /// Checks the partitions that were opened for reading against current metadata.
    fn confirm_open(&self, image: &Image, open_time: OpenTime, rolled_back: bool) {
        let evidence = &self.controller_requests.evidence;
        for partition in self.table.all() {
            let topic_id = partition.topic_id();
            let index = partition.topic_partition().partition;
            match image.topic_by_id(topic_id).filter(|topic| self.has_local_replica(topic, index)) {
                None => drop(self.remove_from_table(topic_id, index)),
                Some(topic)
                    if rolled_back || evidence.is_incomplete(PartitionId::new(topic_id, index)) =>
                {
                    evidence.forget(PartitionId::new(topic_id, index));
                    self.report_loss(topic, index, open_time);
                }
                Some(_) => {}
            }
        }
    }

    /// The partitions of which `image` gives this node a replica.
    fn assigned_partitions<'a>(&self, image: &'a Image) -> Vec<(&'a Topic, PartitionIndex)> {
        let local_partitions =
            |topic| self.local_partitions(topic).map(move |index| (topic, index));
        image.topics().flat_map(local_partitions).collect()
    }

    /// Gives the open partitions the high watermarks of the `high-watermarks` file, which is
    /// written more often than the checkpoints.
    fn restore_watermarks(&self) {
        for (PartitionId { topic_id, partition: index }, watermark) in
            watermarks::read(&*self.disk, &self.logs_dir)
        {
            if let Some(partition) = self.table.by_id(topic_id, index) {
                partition.checkpoints().restore_watermark(watermark);
            }
        }
    }

    /// Opens the partitions in parallel. `row_of` gives each one's checkpoint row.
    pub(super) fn open_each(
        &self,
        image: &Image,
        openings: Vec<(&Topic, PartitionIndex)>,
        open_time: OpenTime,
        row_of: impl Fn(&TopicPartition) -> CheckpointRow + Sync,
    ) {
        let threads = if F::THREADED { PARTITION_OPENERS_MAX } else { 1 };
        spawn::in_parallel("open partition", threads, openings, |(topic, index)| {
            let checkpoint_row = row_of(&TopicPartition::new(topic.name.clone(), index));
            self.open(image, topic, index, checkpoint_row, open_time);
        });
    }

    /// Retries the partitions that did not open. The image is read under the lock, because an older
    /// one could bring a deleted topic back.
    pub(crate) fn retry_failed(&self, image: impl FnOnce() -> Arc<Image>) {
        let _changes_guard = self.lock_deferred_work();
        let image = &*image();
        if !self.is_current(image) {
            return;
        }
        let failed: Vec<_> = self
            .failed()
            .iter()
            .map(|(partition_id, unopened)| (*partition_id, unopened.checkpoint_row))
            .collect();
        for (PartitionId { topic_id, partition: index }, checkpoint_row) in failed {
            let topic =
                image.topic_by_id(topic_id).filter(|topic| self.has_local_replica(topic, index));
            let Some(topic) = topic else {
                self.failed().remove(&PartitionId::new(topic_id, index));
                continue;
            };
            self.open(image, topic, index, checkpoint_row, OpenTime::Running);
            if let Some(partition) = self.table.by_id(topic_id, index) {
                self.assign(image, topic, &partition);
            }
        }
    }

    /// Releases the disk space that logs have reserved but not used, if it is needed for records.
    pub(crate) fn free_preallocated_space(&self) {
        let all = self.table.all();
        if self.shared.report_unused_bytes(
            all.iter()
                .map(|partition| partition.inspect_log(|log| log.segments().unused_bytes()))
                .sum(),
        ) {
            all.iter().for_each(|partition| partition.reclaim().free_preallocated_space());
        }
    }

    /// Whether a stopped replica can be opened again: its own health check says so, or its
    /// directory was removed and peers can refill it.
    pub(crate) fn can_reopen(&self, image: &Image, partition: &Partition) -> bool {
        let name = partition.topic_partition();
        let is_gone = || {
            matches!(self.disk.exists(&self.logs_dir), Ok(true))
                && matches!(self.disk.exists(&self.logs_dir.join(name.to_string())), Ok(false))
        };
        let has_peers = || {
            image.partition(name).is_some_and(|partition_state| partition_state.replicas.len() > 1)
        };
        partition.health().can_reopen()
            || (partition.failure().is_some() && has_peers() && is_gone())
    }

    /// Opens a stopped replica again, once the metadata shows it offline. If it were opened
    /// earlier, it could resume its old leadership with a shorter log.
    pub(crate) fn reopen(&self, image: &Image, stopped: &Partition) {
        let _changes_guard = self.lock_deferred_work();
        let topic_id = stopped.topic_id();
        let name = stopped.topic_partition();
        let index = name.partition;
        // The partition may have been deleted while this call waited for the lock.
        let current = self
            .table
            .by_id(topic_id, index)
            .filter(|partition| std::ptr::eq(&**partition, stopped));
        let checkpoint = current.and_then(|partition| partition.checkpoints().checkpoint());
        let (Some(topic), Some(checkpoint)) = (image.topic_by_id(topic_id), checkpoint) else {
            return;
        };
        if !topic
            .partition(index)
            .is_some_and(|partition_state| partition_state.offline.contains(&self.node))
        {
            return;
        }
        let checkpoint_row = self.checkpoint_row(stopped, &checkpoint);
        self.failed().insert(
            PartitionId::new(topic_id, index),
            UnopenedPartition { name: name.clone(), checkpoint_row, has_failed: true },
        );
        self.remove_from_table(topic_id, index);
        self.open(image, topic, index, checkpoint_row, OpenTime::Running);
        // The replica is not assigned a role here. The metadata change that brings it back online
        // does that.
    }

    /// Opens a partition, and adds it to the table. A failure is reported to the controller, and
    /// the partition stays in `failed()` for a retry.
    fn open(
        &self,
        image: &Image,
        topic: &Topic,
        index: PartitionIndex,
        checkpoint_row: CheckpointRow,
        open_time: OpenTime,
    ) {
        let name = TopicPartition::new(topic.name.clone(), index);
        // The partition is added to `failed()` before the attempt, so that it is retried even after
        // a panic. If an earlier attempt has left an entry there, its checkpoint row is used
        // instead of the argument.
        let unopened = UnopenedPartition { name: name.clone(), checkpoint_row, has_failed: false };
        let checkpoint_row = self
            .failed()
            .entry(PartitionId::new(topic.id, index))
            .or_insert(unopened)
            .checkpoint_row;
        match self.try_open(image, topic, &name, checkpoint_row, open_time) {
            Ok(partition) => {
                self.failed().remove(&PartitionId::new(topic.id, index));
                // A deleted topic's partition normally leaves the table when the deletion is
                // applied. If one of the same name is still there, it is replaced and retired.
                let replaced = self.table.insert(partition);
                if let Some(old) = replaced {
                    old.retire();
                }
                self.controller_requests.note_opened(PartitionId::new(topic.id, index));
            }
            Err(error) => {
                purlin_base::error!(partition = %name, error, "the partition cannot be opened; it is tried again");
                self.failed()
                    .entry(PartitionId::new(topic.id, index))
                    .and_modify(|entry| entry.has_failed = true);
                self.removal.request_directory_scan();
                // The failure is reported, so that another node leads the partition meanwhile.
                self.controller_requests.failed(PartitionId::new(topic.id, index));
            }
        }
    }

    /// Opens or creates the partition's log, and reports any records that it has lost.
    fn try_open(
        &self,
        image: &Image,
        topic: &Topic,
        name: &TopicPartition,
        checkpoint_row: CheckpointRow,
        open_time: OpenTime,
    ) -> Result<Arc<Partition>, String> {
        let dir = self.logs_dir.join(name.to_string());
        let owns_directory = self
            .claim_directory(image, topic, &dir, checkpoint_row.topic_id)
            .map_err(|error| error.to_string())?;
        let is_recreated = checkpoint_row.topic_id.is_some_and(|id| image.state().was_deleted(id));
        if !owns_directory
            && !is_recreated
            && checkpoint_row.flushed.is_some_and(|flushed| flushed > Offset::ZERO)
        {
            purlin_base::error!(
                partition = %name, flushed = %checkpoint_row.flushed.unwrap_or(Offset::ZERO),
                "no directory of this topic is here, although a checkpoint names the partition: \
                 unless an older topic had the name, its records are lost; it begins empty"
            );
        }
        if !owns_directory || checkpoint_row.incomplete {
            self.report_loss(topic, name.partition, open_time);
        }
        // Checkpointed offsets with this topic's id are used even if the directory is gone, because
        // they tell the log what it lost.
        let applies = checkpoint_row.topic_id.map_or(owns_directory, |id| id == topic.id);
        let checkpoint_row = if applies { checkpoint_row } else { CheckpointRow::default() };
        // This replica counts as the only one if all others are still being added, because those
        // have no copy to repair it from.
        let is_sole = topic.partition(name.partition).is_some_and(|partition_state| {
            let lacks_copy = |id| {
                partition_state.adding.contains(id)
                    && !partition_state.isr.contains(id)
                    && !partition_state.elr.contains(id)
            };
            partition_state.replicas.iter().all(|id| *id == self.node || lacks_copy(id))
        });
        let redundancy = if is_sole { Redundancy::Sole } else { Redundancy::Replicated };
        let hints = OpenHints {
            topic_id: Some(topic.id),
            flushed_checkpoint: checkpoint_row.flushed,
            log_start_checkpoint: checkpoint_row.log_start,
            clean_shutdown: owns_directory && open_time.follows_clean_shutdown(),
            shared: Some(Arc::clone(&self.shared)),
            redundancy,
        };
        let values = image.topic_config(topic, self.node, &self.statics());
        let options = OpenOptions {
            name: name.clone(),
            topic_id: topic.id,
            node: self.node,
            dir,
            disk: Arc::clone(&self.disk),
            config: self.log_config(image, &values),
            settings: self.settings(image, topic, name.partition, &values),
            hints,
            high_watermark: checkpoint_row.high_watermark.unwrap_or(Offset::ZERO),
            clock: Arc::clone(&self.clock),
            flusher: self.flusher.clone(),
            notices: Arc::clone(&self.notices),
        };
        let (partition, report) = Partition::open(options).map_err(|error| error.to_string())?;
        if self.shared.discards().is_some_and(|discards| discards.includes(&name.to_string())) {
            self.controller_requests.evidence.suspect(PartitionId::new(topic.id, name.partition));
        }
        if let Some(compacted) = checkpoint_row.compacted {
            partition.compaction().restore_compacted_offset(compacted);
        }
        if report.lost_flushed || report.corrupt_from.is_some() {
            purlin_base::error!(
                partition = %name,
                corrupt_from = report.corrupt_from.map(|offset| offset.0),
                tail_missing = report.lost_flushed,
                truncated_bytes = report.truncated_bytes,
                "records that were durable before are corrupt or missing: check the disk"
            );
            // Only a missing tail is reported as a loss. Peers can repair corrupt ranges, so a
            // recovery election is told of those separately.
            if report.lost_flushed {
                self.report_loss(topic, name.partition, open_time);
            }
        } else if report.truncated_bytes > 0 || report.removed_segments > 0 {
            purlin_base::warn!(
                partition = %name,
                truncated_bytes = report.truncated_bytes,
                removed_segments = report.removed_segments,
                "recovered after an unclean stop"
            );
        } else if report.scanned_bytes > 0 {
            purlin_base::debug!(partition = %name, scanned_bytes = report.scanned_bytes, "recovered");
        }
        Ok(partition)
    }

    /// Keeps this replica from being elected for records that it lacks. On a running node, an ISR
    /// member without a directory belongs to a new partition and has lost nothing.
    fn report_loss(&self, topic: &Topic, index: PartitionIndex, open_time: OpenTime) {
        if matches!(open_time, OpenTime::Unconfirmed { .. }) {
            // The loss is only noted for now. `confirm_open` checks it again with the current
            // replica sets.
            return self.controller_requests.evidence.lost(PartitionId::new(topic.id, index));
        }
        let Some(partition_state) = topic.partition(index) else { return };
        let is_new = open_time == OpenTime::Running && partition_state.isr.contains(&self.node);
        if !is_new && partition_state.replicas.len() != 1 {
            self.controller_requests.evidence.lost(PartitionId::new(topic.id, index));
        }
    }
}
