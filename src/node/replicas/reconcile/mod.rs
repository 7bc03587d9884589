//! Makes this node's partitions what the metadata says they are.
//!
//! The reconciler takes each metadata image with its delta, and opens, assigns, configures and
//! deletes partitions. It runs synchronously, on a thread that may wait for the disk. Only the
//! directories of deleted partitions are removed in the background.
//!
//! Invariants:
//! - A directory is served only under the topic id that it was made for.
//! - A deleted topic's checkpointed offsets never apply to a new topic of the same name, although
//!   the text checkpoint files identify topics only by name.
//! - Nothing is deleted but what the metadata says was deleted: a directory that the metadata
//!   does not know is renamed aside and reported.
//! - An image that lacks this process's registration changes nothing, because it may be older than
//!   the metadata that an earlier process acted on. Such an image only selects the directories that
//!   are opened for reading.

mod assign;
mod checkpoints;
mod clean_stop;
mod directories;
mod fetchers;
mod open;
mod promised;
mod replica_checkpoint;
mod stored_checkpoints;
#[cfg(test)]
mod tests;
pub(crate) mod throttles;
mod watermarks;

pub(crate) use directories::removal;
pub(crate) use fetchers::Fetchers;
pub(crate) use watermarks::WatermarkFile;

use super::controller_requests::ControllerRequests;
use checkpoints::Checkpoints;
use open::{OpenTime, UnopenedPartition};
use purlin_base::env::disk::Disk;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::ordered::{CollectTree as _, Tree};
use purlin_base::types::{IncarnationId, PartitionId, PartitionIndex, TopicId};
use purlin_broker::handles::Core;
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::recovery::Departures;
use purlin_metadata::state::{Topic, TopicChange};
use purlin_metadata::{Delta, Image};
use purlin_replication::partition::fetcher::Manager;
use purlin_replication::partition::{Notices, Partition};
use purlin_storage::SharedResources;
use purlin_storage::flush::Flusher;
use replica_checkpoint::CheckpointRow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, TryLockError};

/// Opens, assigns, configures and deletes this node's partitions.
#[derive(Debug)]
pub(crate) struct Reconciler<F = Manager> {
    /// The node's shared replica state, including its table of partitions.
    pub(crate) core: Arc<Core>,
    /// This start of the process.
    pub(crate) incarnation: IncarnationId,
    pub(crate) logs_dir: PathBuf,
    pub(crate) disk: Arc<dyn Disk>,
    /// Syncs the logs to disk.
    pub(crate) flusher: Flusher,
    /// The resources that all logs of the data directory share.
    pub(crate) shared: Arc<SharedResources>,
    /// Receives the events that partitions report to the node.
    pub(crate) notices: Arc<dyn Notices>,
    /// Removes the directories of deleted partitions.
    pub(crate) removal: directories::Removal,
    /// Where replicas that cannot be opened are reported.
    pub(crate) controller_requests: Arc<ControllerRequests>,
    /// The fetchers that copy from the leaders.
    pub(crate) fetchers: Arc<F>,
    /// The partitions that are not open yet, because an attempt failed or the first one is still
    /// running. Each has its offsets from the checkpoint files, for the next attempt.
    pub(crate) failed: Mutex<BTreeMap<PartitionId, UnopenedPartition>>,
    /// The checkpoint files, which store offsets of all partitions.
    pub(crate) checkpoints: Checkpoints,
    /// What is known of the stops of nodes that share a partition with this one.
    pub(crate) departures: Mutex<Departures>,
    /// Held while partitions are opened or deleted, so that no directory is opened twice. If it is
    /// poisoned, the stop cannot be clean, because a change may be half done.
    pub(crate) deferred_work: std::sync::Mutex<DeferredWork>,
}

impl<F> Deref for Reconciler<F> {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}

/// Work that waits until the metadata is current, which means that it contains this process's
/// registration.
#[derive(Debug, Default)]
pub(crate) struct DeferredWork {
    /// `Some` while the stored partitions are not open yet. The value says whether the previous run
    /// stopped cleanly.
    start: Option<bool>,
    /// Whether deltas were skipped, so that the whole image must be applied.
    has_skipped_deltas: bool,
    /// The logs are about to be closed.
    is_stopping: bool,
}

impl<F: Fetchers> Reconciler<F> {
    /// Opens every partition that the metadata places here, in parallel, and renames aside the
    /// directories that it does not know. If `image` lacks this process's registration, this only
    /// queues the work for a later `apply`. The replicas stay idle: leadership comes with the first
    /// [`Self::apply`].
    pub(crate) fn open_all(&self, image: &Image, clean_shutdown: bool) {
        let mut deferred = self.lock_deferred_work();
        if self.is_current(image) {
            self.open_stored(image, clean_shutdown);
        } else {
            deferred.start = Some(clean_shutdown);
            self.checkpoints.set_suspended(true);
        }
    }

    /// Opens the stored partitions that `image` knows, although that image may be outdated. It does
    /// nothing if current metadata has opened them already. The partitions stay idle, and are kept
    /// if current metadata confirms them.
    pub(crate) fn open_for_reading(&self, image: &Image) {
        let deferred = self.lock_deferred_work();
        if let Some(clean_shutdown) = deferred.start.filter(|_| !deferred.is_stopping) {
            self.open_before_registration(image, clean_shutdown);
        }
    }

    /// Returns whether the stop is clean if the open logs are closed now, or `None` while logs are
    /// being opened. Once there is an answer, no more logs are opened. `was_opening` says that an
    /// earlier call returned `None`.
    ///
    /// Until current metadata has opened all logs, the stop is clean only if the previous run's
    /// was.
    pub(crate) fn can_stop_cleanly(&self, was_opening: bool) -> Option<bool> {
        // Checkpoints are suspended until current metadata has opened the logs, so this shortcut
        // needs no lock. It is not taken if an earlier call found logs being opened, because the
        // thread that opened them may still hold the lock and be writing their checkpoints.
        if !self.checkpoints.is_suspended() && !was_opening {
            return Some(true);
        }
        let mut deferred = match self.deferred_work.try_lock() {
            Ok(deferred) => deferred,
            Err(TryLockError::Poisoned(_)) => return Some(false),
            Err(TryLockError::WouldBlock) => return None,
        };
        deferred.is_stopping = true;
        Some(deferred.start == Some(true) || !self.checkpoints.is_suspended())
    }

    /// Whether the image contains this process's registration, and so everything that an earlier
    /// process acted on.
    fn is_current(&self, image: &Image) -> bool {
        image.broker(self.node).is_some_and(|broker| broker.incarnation == self.incarnation)
    }

    /// Applies one image and its delta to the partitions.
    pub(crate) fn apply(&self, image: &Image, delta: &Delta) {
        let mut deferred = self.lock_deferred_work();
        if !self.is_current(image) || deferred.is_stopping {
            deferred.has_skipped_deltas = true;
            return;
        }
        if let Some(clean_shutdown) = deferred.start.take() {
            self.open_stored(image, clean_shutdown);
        }
        self.apply_changes(image, delta);
        if std::mem::take(&mut deferred.has_skipped_deltas) {
            self.apply_changes(image, &Delta::everything(image.state()));
        }
        // `evidence` tracks the replicas that may have lost records (suspects), for the
        // controller's elections. `discards` is the stored record of which logs have lost bytes.
        let evidence = &self.controller_requests.evidence;
        evidence.report_soon();
        if evidence.take_caught_up() {
            self.write_checkpoints();
        }
        if let Some(discards) = self.shared.discards()
            && !evidence.has_suspects()
            && self.not_yet_open_count() == 0
            && let Err(error) = discards.clear()
        {
            purlin_base::warn!(%error, "after the next start, elections may wait for a second replica");
        }
    }

    fn apply_changes(&self, image: &Image, delta: &Delta) {
        let mut to_remove = Vec::new();
        for (topic_id, change) in &delta.topics {
            if matches!(change, TopicChange::Deleted(_)) {
                let held = self.table.indexes_of(*topic_id);
                to_remove.extend(
                    held.into_iter().filter_map(|index| self.remove_from_table(*topic_id, index)),
                );
                self.failed().retain(|id, _| id.topic_id != *topic_id);
                self.controller_requests.forget(*topic_id);
            }
        }
        let mut openings = Vec::new();
        for (topic_id, change) in &delta.topics {
            let Some(topic) = image.topic_by_id(*topic_id) else { continue };
            if let TopicChange::Changed(changed) = change {
                let left = changed.iter().filter(|index| !self.has_local_replica(topic, **index));
                to_remove
                    .extend(left.filter_map(|index| self.remove_from_table(*topic_id, *index)));
            }
            let missing = |index: &PartitionIndex| self.table.by_id(*topic_id, *index).is_none();
            let affected_partitions = self.affected_partitions(topic, change).into_iter();
            openings.extend(affected_partitions.filter(missing).map(|index| (topic, index)));
        }
        let removed: BTreeSet<_> = to_remove
            .iter()
            .map(|partition| {
                PartitionId::new(partition.topic_id(), partition.topic_partition().partition)
            })
            .collect_tree();
        // The directories are renamed before a new topic can take one of their names.
        let to_remove: Vec<PathBuf> =
            to_remove.iter().filter_map(|partition| self.set_aside(partition)).collect();
        if !to_remove.is_empty() {
            self.sync_logs_dir();
            // This must precede the first record of a new topic with an old name. Otherwise, after
            // a crash, the new topic would start at the old topic's log start, and lose the
            // acknowledged records below it.
            self.write_checkpoints();
            // The removed replicas' flushed offsets are dropped, so that a replica that is later
            // assigned here again, and starts empty, does not seem to have lost records.
            let is_kept = |topic, index| !removed.contains(&PartitionId::new(topic, index));
            if let Err(error) = self.shared.sync_durable_offsets(is_kept) {
                purlin_base::warn!(%error, "cannot drop the flushed offsets of removed replicas");
            }
        }
        self.open_each(image, openings, OpenTime::Running, |_| CheckpointRow::default());
        self.apply_config_changes(image, delta);
        for broker in delta.brokers.iter().filter_map(|id| image.broker(*id)) {
            self.fetchers.set_address(broker.id, &broker.rpc);
            if broker.id == self.node {
                // The fetchers need this node's new broker epoch, because a leader does not count
                // the progress in fetches that carry an older one.
                self.fetchers.set_broker_epoch(broker.epoch);
            }
        }
        self.apply_assignment_changes(image, delta);
        self.remove_directories(to_remove);
    }

    /// How many partitions have failed to open. Unlike [`Self::not_yet_open_count`], this leaves out
    /// those whose first attempt is still running.
    pub(crate) fn open_failures(&self) -> usize {
        self.failed().values().filter(|unopened| unopened.has_failed).count()
    }

    /// The names of the partitions that [`Self::open_failures`] counts.
    pub(crate) fn unopened(&self) -> Vec<String> {
        let failed = self.failed();
        failed
            .values()
            .filter(|unopened| unopened.has_failed)
            .map(|unopened| unopened.name.to_string())
            .collect()
    }

    /// How many partitions are not open yet, including those whose first attempt is still running.
    pub(crate) fn not_yet_open_count(&self) -> usize {
        self.failed().len()
    }

    fn lock_deferred_work(&self) -> std::sync::MutexGuard<'_, DeferredWork> {
        self.deferred_work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failed(&self) -> MutexGuard<'_, BTreeMap<PartitionId, UnopenedPartition>> {
        // The map is only ever changed by whole inserts and removes.
        self.failed.lock()
    }

    /// The partitions of a topic that have a replica here.
    fn local_partitions<'a>(
        &self,
        topic: &'a Topic,
    ) -> impl Iterator<Item = PartitionIndex> + use<'a, F> {
        let node = self.node;
        topic
            .partitions()
            .filter(move |(_, partition)| partition.replicas.contains(&node))
            .map(|(index, _)| index)
    }

    fn has_local_replica(&self, topic: &Topic, index: PartitionIndex) -> bool {
        topic.partition(index).is_some_and(|partition| partition.replicas.contains(&self.node))
    }

    /// The partitions with a replica here that a change of their topic concerns.
    fn affected_partitions(&self, topic: &Topic, change: &TopicChange) -> Vec<PartitionIndex> {
        match change {
            TopicChange::Changed(changed) => changed
                .iter()
                .copied()
                .filter(|index| self.has_local_replica(topic, *index))
                .collect(),
            _ => self.local_partitions(topic).collect(),
        }
    }

    /// Takes a partition out of the table, so that nobody finds it any more.
    fn remove_from_table(
        &self,
        topic_id: TopicId,
        index: PartitionIndex,
    ) -> Option<Arc<Partition>> {
        let partition = self.table.by_id(topic_id, index)?;
        self.fetchers.remove(topic_id, index);
        self.table.remove(topic_id, index);
        self.controller_requests.evidence.forget(PartitionId::new(topic_id, index));
        partition.retire();
        Some(partition)
    }

    /// Configures every partition again, as after a change of this broker's dynamic configs.
    pub(crate) fn reconfigure(&self, metadata: &purlin_metadata::Handle) {
        let _changes_guard = self.lock_deferred_work();
        let configs = Tree::of([ConfigResource::Broker(self.node)]);
        // The image is read under the lock, so it is no older than the last one applied.
        self.apply_config_changes(&metadata.image(), &Delta { configs, ..Delta::default() });
    }
}
