//! Decides which topic a partition directory belongs to, and removes directories or sets them aside
//! by renaming them. A *stray* is a directory that was set aside, because it belongs to no replica
//! here but may hold the only copy of records.

use super::{Fetchers, Reconciler};
use crate::data_dir::rename_aside;
use purlin_base::env::background_queue::BackgroundQueue;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::env::sync::Mutex;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{PartitionId, TopicId, TopicPartition};
use purlin_metadata::Image;
use purlin_metadata::state::{LeaderRecoveryState, Topic};
use purlin_replication::partition::Partition;
use purlin_storage::checkpoint::{self, PARTITION_METADATA, is_corrupt_copy_of};
use purlin_storage::{is_old_log, remove_dir};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Suffix of directories whose partition was deleted, until they are gone.
const DELETED_SUFFIX: &str = "deleted";
/// Suffix of directories that the metadata does not know.
const STRAY_SUFFIX: &str = "stray";

/// The state of the clean-up of directories that belong to no replica of this node any more.
#[derive(Debug)]
pub(crate) struct Removal {
    /// Removes directories in the background, so that later metadata changes need not wait. The
    /// next start removes what is left.
    removal_queue: Arc<BackgroundQueue<PathBuf>>,
    /// Whether [`Reconciler::remove_moved`] may find something.
    is_scan_due: AtomicBool,
    /// The stray directories that `remove_moved` last found and kept.
    strays: Mutex<Vec<PathBuf>>,
}

/// Creates the queue that removes directories. The first scan for directories is due at once.
pub(crate) fn removal(disk: Arc<dyn Disk>) -> Removal {
    let removal_queue =
        BackgroundQueue::new("remove partitions", move |dir: PathBuf| remove(&*disk, &dir));
    Removal { removal_queue, is_scan_due: AtomicBool::new(true), strays: Mutex::default() }
}

impl Removal {
    /// Notes that a directory may be left without a replica.
    pub(super) fn request_directory_scan(&self) {
        self.is_scan_due.store(true, Ordering::Relaxed);
    }

    /// The directories that only an operator can decide to remove.
    pub(crate) fn strays(&self) -> Vec<PathBuf> {
        self.strays.lock().clone()
    }
}

fn remove(disk: &dyn Disk, dir: &Path) {
    if let Err(error) = remove_dir(disk, dir) {
        purlin_base::error!(%error, dir = %dir.display(), "cannot be removed; the next start tries again");
    }
}

/// What becomes of the directory of a replica that the metadata no longer puts on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Disposition {
    /// The topic is on record as deleted.
    Deleted,
    /// The replica moved away, and the partition's replicas are all in sync.
    Redundant,
    /// The replica moved away, but the others are not known to be complete yet.
    Pending,
    /// The metadata does not know the partition, or the others may have lost what this one holds.
    Stray,
}

fn is_deleted(image: &Image, id: TopicId) -> bool {
    image.state().was_deleted(id) && !Mutant::DeletionsIgnored.is_active()
}

/// Decides what becomes of a directory. `is_old` is set for a log of an old release, whose metadata
/// did not record the elections that lost data.
fn disposition(image: &Image, name: &TopicPartition, id: TopicId, is_old: bool) -> Disposition {
    let state = image.state();
    let topic = state.topic_by_id(id).filter(|topic| topic.name == name.topic);
    let Some((topic, partition)) =
        topic.and_then(|topic| Some((topic, topic.partition(name.partition)?)))
    else {
        return if is_deleted(image, id) { Disposition::Deleted } else { Disposition::Stray };
    };
    if is_old || topic.had_risky_election(name.partition) {
        return Disposition::Stray;
    }
    let is_fully_replicated = partition.leader.is_some_and(|leader| state.is_active(leader))
        && partition.isr.len() == partition.replicas.len()
        && partition.recovery == LeaderRecoveryState::Recovered;
    if is_fully_replicated { Disposition::Redundant } else { Disposition::Pending }
}

impl<F: Fetchers> Reconciler<F> {
    /// Returns whether `dir` exists and belongs to `topic`, and sets it aside if it belongs to
    /// another. `partition.metadata` has no checksum, so it is compared with the metadata and with
    /// `checkpointed`, the owner according to the checksummed checkpoint.
    pub(super) fn claim_directory(
        &self,
        image: &Image,
        topic: &Topic,
        dir: &Path,
        checkpointed: Option<TopicId>,
    ) -> io::Result<bool> {
        if !self.disk.exists(dir)? {
            return Ok(false);
        }
        // A mutant is a deliberate bug that only tests enable, so `checks` is normally true.
        let checks = !Mutant::CheckpointsTrusted.is_active();
        // A directory without a readable id may be of an older topic of this name. It counts as
        // this topic's only if the node has flushed offsets for it, or if some partition of the
        // topic has only one replica, so that the directory may hold the only copy of its records.
        // In any other case it gets the zero id, and is set aside.
        let guess_owner = || {
            let is_sole = topic.partitions().any(|(_, partition)| partition.replicas.len() == 1);
            let is_known = self.shared.has_durable_offsets(topic.id, dir);
            if is_known || is_sole { topic.id } else { TopicId([0; 16]) }
        };
        let owner = match checkpoint::read_topic_id(&self.disk, dir) {
            Ok(Some(stored_id)) if stored_id == topic.id => return Ok(true),
            Ok(Some(stored_id)) if !(checks && is_corrupt_copy_of(stored_id, topic.id)) => {
                stored_id
            }
            Ok(None) if !is_old_log(&*self.disk, dir)? && self.has_records(dir)? => {
                checkpointed.unwrap_or_else(guess_owner)
            }
            Ok(_) => checkpointed.unwrap_or(topic.id),
            Err(purlin_storage::Error::Malformed { .. }) if checks => {
                checkpointed.unwrap_or_else(guess_owner)
            }
            Err(error) if error.is_disk_fault() && checkpointed == Some(topic.id) => topic.id,
            Err(error) => return Err(io::Error::other(error.to_string())),
        };
        if owner == topic.id {
            let file = dir.join(PARTITION_METADATA);
            if self.disk.exists(&file)? {
                purlin_base::error!(file = %file.display(), "corrupt file; recreating it from the metadata");
                // Opening the log writes it again.
                self.disk.remove_file(&file)?;
            }
            return Ok(true);
        }
        let aside = rename_aside(&self.disk, dir, &owner.to_string(), STRAY_SUFFIX)?;
        self.sync_logs_dir();
        self.removal.request_directory_scan();
        if !is_deleted(image, owner) {
            purlin_base::warn!(
                dir = %dir.display(), aside = %aside.display(),
                "the directory belongs to an older topic of this name; it was set aside"
            );
        }
        Ok(false)
    }

    /// Whether a directory has a non-empty segment. It is false for what a crash leaves of a new
    /// log, whose topic id is written last.
    fn has_records(&self, dir: &Path) -> io::Result<bool> {
        for entry in self.disk.list(dir)?.iter().filter(|entry| entry.name.ends_with(".log")) {
            if self.disk.open(&dir.join(&entry.name), OpenMode::Read)?.len()? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Moves a stray back if the metadata knows its partition again, as after a start with
    /// rolled-back metadata. This is done only if this node is an eligible leader replica.
    /// Otherwise the replica is simply copied from its leader again.
    fn restore_stray(&self, image: &Image, stray: &Path, stem: &str) -> Option<()> {
        let (name, id) = stem.rsplit_once('.')?;
        let partition = TopicPartition::parse(name)?;
        let topic = image.topic_by_id(TopicId::parse(id)?)?;
        let dir = self.logs_dir.join(name);
        let needed = topic.name == partition.topic
            && topic.partition(partition.partition)?.elr.contains(&self.node);
        if needed && !self.disk.exists(&dir).ok()? {
            match self.disk.rename(stray, &dir) {
                Ok(()) => purlin_base::warn!(%partition, "restored a directory that was set aside"),
                Err(error) => {
                    purlin_base::error!(%partition, %error, "cannot restore a stray directory")
                }
            }
        }
        Some(())
    }

    /// Removes `dirs` in the background, or at once in a simulation, which may not start threads.
    pub(super) fn remove_directories(&self, dirs: Vec<PathBuf>) {
        if F::THREADED {
            self.removal.removal_queue.add(dirs);
        } else {
            dirs.iter().for_each(|dir| remove(&*self.disk, dir));
        }
    }

    /// Sets aside the directories that the metadata does not know, and removes what an earlier
    /// run began to remove. Moved and deleted replicas are left to [`Self::remove_moved`].
    pub(super) fn clean_up_directories(&self, image: &Image) {
        let entries = match self.disk.list(&self.logs_dir) {
            Ok(entries) => entries,
            Err(error) => {
                purlin_base::error!(%error, dir = %self.logs_dir.display(), "cannot be listed");
                return;
            }
        };
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            let dir = self.logs_dir.join(&entry.name);
            if entry.name.ends_with(&format!(".{DELETED_SUFFIX}")) {
                self.remove_directories(vec![dir]);
                continue;
            }
            if let Some(stem) = entry.name.strip_suffix(&format!(".{STRAY_SUFFIX}")) {
                self.restore_stray(image, &dir, stem);
                continue;
            }
            if let Some((id, Disposition::Stray)) = self.classify_unassigned(image, &entry.name) {
                self.keep_as_stray(&dir, id);
            }
        }
        self.sync_logs_dir();
    }

    /// Renames `dir`, which belongs to the topic `id`, so that it becomes a stray.
    fn keep_as_stray(&self, dir: &Path, id: TopicId) {
        match rename_aside(&self.disk, dir, &id.to_string(), STRAY_SUFFIX) {
            Ok(aside) => purlin_base::warn!(
                dir = %dir.display(), aside = %aside.display(),
                "the metadata does not know this replica; its directory was set aside, \
                 remove it by hand once you are sure"
            ),
            Err(error) => purlin_base::error!(%error, dir = %dir.display(), "cannot be set aside"),
        }
    }

    /// The topic id and the disposition of a partition directory that the metadata does not put
    /// here.
    fn classify_unassigned(&self, image: &Image, dir_name: &str) -> Option<(TopicId, Disposition)> {
        let name = TopicPartition::parse(dir_name)?;
        let topic_of_name = image.topic_by_name(name.topic.as_str());
        if topic_of_name.is_some_and(|topic| self.has_local_replica(topic, name.partition)) {
            return None;
        }
        // An open replica is skipped, because the metadata change that takes it away removes it.
        if self.table.get(&name).is_some() {
            return None;
        }
        let id = self.owner_of(dir_name);
        // A directory that cannot be inspected is kept.
        let is_old = is_old_log(&*self.disk, &self.logs_dir.join(dir_name)).unwrap_or(true);
        Some((id, disposition(image, &name, id, is_old)))
    }

    /// The topic id in the directory's `partition.metadata`, or zero. The id in a stray's name is
    /// not used, because `claim_directory` may only have guessed it.
    fn owner_of(&self, dir_name: &str) -> TopicId {
        let id = checkpoint::read_topic_id(&self.disk, &self.logs_dir.join(dir_name));
        id.ok().flatten().unwrap_or(TopicId::ZERO)
    }

    /// Removes the directories of replicas that were not open when their topic was deleted or when
    /// they moved away, and updates the list of strays. A moved replica is removed only once all of
    /// the partition's current replicas are in sync. The image is read under the reconciler's lock,
    /// so that it is no older than the open partitions.
    pub(crate) fn remove_moved(&self, image: impl FnOnce() -> Arc<Image>) {
        if !self.removal.is_scan_due.load(Ordering::Relaxed) {
            return;
        }
        let deferred_work = self.lock_deferred_work();
        let image = &*image();
        if !self.is_current(image) || deferred_work.start.is_some() {
            return;
        }
        let Ok(entries) = self.disk.list(&self.logs_dir) else { return };
        let mut to_remove = Vec::new();
        let mut moved = BTreeSet::new();
        let mut strays = Vec::new();
        let mut is_scan_due = self.not_yet_open_count() > 0;
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            let dir = self.logs_dir.join(&entry.name);
            if dir.extension().is_some_and(|suffix| suffix == STRAY_SUFFIX) {
                match self.owner_of(&entry.name) {
                    id if is_deleted(image, id) => {
                        to_remove.extend(self.mark_for_removal(&dir, id))
                    }
                    _ => strays.push(dir),
                }
            } else if let Some((id, disposition)) = self.classify_unassigned(image, &entry.name) {
                match disposition {
                    Disposition::Deleted | Disposition::Redundant => {
                        moved.extend(
                            TopicPartition::parse(&entry.name)
                                .map(|name| PartitionId::new(id, name.partition)),
                        );
                        to_remove.extend(self.mark_for_removal(&dir, id));
                    }
                    Disposition::Pending => {}
                    Disposition::Stray => self.keep_as_stray(&dir, id),
                }
            } else {
                continue;
            }
            is_scan_due = true;
        }
        self.removal.is_scan_due.store(is_scan_due, Ordering::Relaxed);
        *self.removal.strays.lock() = strays;
        if !to_remove.is_empty() {
            purlin_base::info!(
                replicas = to_remove.len(),
                "removing replicas that moved to other nodes or were deleted"
            );
            self.sync_logs_dir();
            // The node's record of these replicas' flushed offsets is dropped first. If that record
            // outlived a directory, the replica would seem to have lost its data.
            let is_kept = |topic, index| {
                !moved.contains(&PartitionId::new(topic, index)) && !is_deleted(image, topic)
            };
            if let Err(error) = self.shared.sync_durable_offsets(is_kept) {
                purlin_base::warn!(%error, "cannot drop the flushed offsets of removed replicas");
            }
            self.remove_directories(to_remove);
        }
    }

    /// Makes renames among the partitions' directories durable. When that fails, a crash may bring
    /// a directory back under its old name; the next start then sets it aside.
    pub(super) fn sync_logs_dir(&self) {
        if let Err(error) = self.disk.sync_dir(&self.logs_dir) {
            purlin_base::error!(%error, dir = %self.logs_dir.display(), "cannot be synced");
        }
    }

    /// Marks a deleted partition's directory for removal by renaming it, which frees its name.
    /// Returns the new path.
    pub(super) fn set_aside(&self, partition: &Partition) -> Option<PathBuf> {
        let dir = self.logs_dir.join(partition.topic_partition().to_string());
        self.mark_for_removal(&dir, partition.topic_id())
    }

    /// Marks a directory for removal, and returns its new path.
    fn mark_for_removal(&self, dir: &Path, id: TopicId) -> Option<PathBuf> {
        match rename_aside(&self.disk, dir, &id.to_string(), DELETED_SUFFIX) {
            Ok(aside) => Some(aside),
            Err(error) => {
                purlin_base::error!(%error, dir = %dir.display(), "a deleted partition's directory cannot be renamed");
                self.removal.request_directory_scan();
                None
            }
        }
    }
}
