//! What all logs of one data directory share.
//!
//! The caches and budgets live here, so that their bounds hold however many logs a node has.
//!
//! The quarantine holds copies of bytes that were removed from logs. The files `durable-offsets`
//! and `epoch-starts` record how far each log was flushed, and where its leader epochs begin.

use super::job_memory::JobMemory;
use super::layout::Layout;
use super::quarantine::{Quarantine, QuarantinedFile};
use super::removed::RemovedFiles;
use super::segment_files::SegmentFiles;
use super::space::DiskSpaceGuard;
use super::wal::{Wal, WalBounds, WalStats};
use crate::durability::discards::Discards;
use crate::durability::epoch_starts::EpochStarts;
use crate::durability::offsets::DurableOffsets;
use crate::error::Error;
use crate::file::access::{OpenFiles, read_small};
use crate::file::slots::Slots;
use crate::file::unreadable::ReadErrors;
use crate::limits;
use crate::state::page_window::PageWindow;
use crate::state::producers::KeyIndex;
use crate::state::tail::TailBudget;
use purlin_base::env::buffers::Buffers;
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::types::direct_writes::DirectWrites;
use purlin_base::types::memory::{MemoryBudget, Pool};
use purlin_base::types::version::{Feature, VersionGate};
use purlin_base::types::{PartitionIndex, TopicId};
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::Semaphore;

/// The most bytes of read buffers that are pooled for reuse.
const READ_BUFFER_BYTES_KEPT_MAX: usize = 16 * 1024 * 1024;
/// The most bytes of read-ahead, per data directory, over all partitions.
const READ_AHEAD_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The bounds of [`SharedResources`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedBounds {
    /// The most segment and index files that the cache keeps open.
    pub open_files_max: usize,
    /// Bytes of recent batches kept in memory.
    pub tail_bytes_max: usize,
    /// How many of the most recently read or written bytes of log files stay in the page cache.
    /// `u64::MAX` leaves that to the system.
    pub page_window_bytes: u64,
    /// Disk space that produce requests may not use.
    pub reserve_bytes: u64,
}

impl Default for SharedBounds {
    fn default() -> Self {
        Self {
            open_files_max: purlin_base::limits::OPEN_SEGMENT_FILES_MAX,
            tail_bytes_max: limits::TAIL_CACHE_BYTES_MAX,
            page_window_bytes: u64::MAX,
            reserve_bytes: limits::DISK_RESERVE_BYTES,
        }
    }
}

/// The quarantine of a data directory, and counts since the node started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IntegrityStats {
    /// The files in the quarantine.
    pub quarantined: Vec<QuarantinedFile>,
    /// Bytes that the *scrub*, the background search for corruption, has verified.
    pub scrubbed_bytes: u64,
    /// Scrub passes over all logs.
    pub scrub_passes: u64,
    /// *Holes* that were found. A hole is a corrupt or missing range of a segment.
    pub corrupt_ranges: u64,
    /// Holes that were repaired from a peer.
    pub repaired_ranges: u64,
}

/// The live counters behind the fields of the same names in `IntegrityStats`.
#[derive(Debug, Default)]
pub(crate) struct IntegrityCounters {
    pub(crate) scrubbed_bytes: AtomicU64,
    scrub_passes: AtomicU64,
    pub(crate) corrupt_ranges: AtomicU64,
    pub(crate) repaired_ranges: AtomicU64,
}

/// What all logs of one data directory share: open files, caches, and the free disk space.
#[derive(Debug)]
pub struct SharedResources {
    pub(crate) open_files: OpenFiles,
    /// The memory budget for the logs' caches of recent batches.
    pub(crate) tail_budget: TailBudget,
    /// The ranges of log files that were accessed most recently, and so stay in the page cache.
    pub(crate) pages: PageWindow<Weak<SegmentFiles>>,
    /// Keeps produce requests from using the reserved disk space.
    pub(crate) space: DiskSpaceGuard,
    /// The files that were removed but are still open, until they are closed in the background.
    pub(crate) removed: RemovedFiles,
    /// The buffers for reads from the disk.
    pub(crate) buffers: Arc<Buffers>,
    /// The memory budget of read-ahead.
    pub(crate) read_ahead_permits: Arc<Semaphore>,
    read_ahead_bytes_max: usize,
    /// The memory budget for the batches that the logs' background work loads.
    pub(crate) job_memory: JobMemory,
    /// The number of known producers at which a log refuses new ones.
    producers_max: AtomicU64,
    /// The number of known idempotency keys at which a log refuses new ones.
    keys_max: AtomicUsize,
    /// The idempotency keys of all logs.
    key_index: Arc<KeyIndex>,
    /// The file `durable-offsets`.
    pub(crate) durable: Slots<DurableOffsets>,
    /// The file `epoch-starts`.
    pub(crate) epoch_starts: Arc<EpochStarts>,
    pub(crate) quarantine: Quarantine,
    /// Tracks which logs had an invalid tail that recovery removed.
    discards: Discards,
    pub(crate) counts: IntegrityCounters,
    /// The log directories in which a read has failed since the node started.
    pub(crate) read_errors: Arc<ReadErrors>,
    /// The write-ahead log that all logs share. It is set by `with_wal`.
    pub(crate) wal: OnceLock<Arc<Wal>>,
    /// Which files the logs write. If it is not set, [`Layout::Basic`] applies.
    layout: OnceLock<Layout>,
    next_segment_id: AtomicU64,
    /// The bytes that all logs together have flushed since the node started.
    flushed_bytes: AtomicU64,
}

impl SharedResources {
    /// Creates the resources for the logs under `data_dir`, with the default bounds.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Arc<Self> {
        Self::with_bounds(disk, data_dir, SharedBounds::default())
    }

    /// As [`Self::new`], for logs that any version of Purlin may open next. They have the *basic
    /// layout*: they write only the files of the first version, and expect no others.
    /// [`Self::gated`] does not change that.
    #[must_use]
    pub fn with_basic_layout(disk: Arc<dyn Disk>, data_dir: &Path) -> Arc<Self> {
        let shared = Self::new(disk, data_dir);
        shared.layout.get_or_init(|| Layout::Basic);
        shared
    }

    /// Creates the resources for the logs under `data_dir`, with custom bounds.
    #[must_use]
    pub fn with_bounds(disk: Arc<dyn Disk>, data_dir: &Path, bounds: SharedBounds) -> Arc<Self> {
        Self::within(disk, data_dir, bounds, MemoryBudget::default())
    }

    /// As [`Self::with_bounds`], with the read buffers that `budget` allows.
    pub fn within(
        disk: Arc<dyn Disk>,
        data_dir: &Path,
        bounds: SharedBounds,
        budget: MemoryBudget,
    ) -> Arc<Self> {
        let half = budget.share(Pool::DISK_READS) / 2;
        let read_ahead_bytes_max = READ_AHEAD_BYTES_MAX.min(half);
        Arc::new(Self {
            open_files: OpenFiles::new(bounds.open_files_max),
            tail_budget: TailBudget::new(bounds.tail_bytes_max),
            pages: PageWindow::new(bounds.page_window_bytes),
            epoch_starts: Arc::new(EpochStarts::new(Arc::clone(&disk), data_dir)),
            durable: Slots::new(Arc::clone(&disk), data_dir),
            quarantine: Quarantine::new(Arc::clone(&disk), data_dir),
            discards: Discards::new(Arc::clone(&disk), data_dir),
            counts: IntegrityCounters::default(),
            read_errors: Arc::default(),
            wal: OnceLock::new(),
            layout: OnceLock::new(),
            space: DiskSpaceGuard::new(disk, data_dir, bounds.reserve_bytes),
            removed: RemovedFiles::new(),
            buffers: Buffers::new(READ_BUFFER_BYTES_KEPT_MAX.min(half)),
            read_ahead_permits: Arc::new(Semaphore::new(read_ahead_bytes_max)),
            read_ahead_bytes_max,
            job_memory: JobMemory::new(budget),
            producers_max: AtomicU64::new(u64::MAX),
            keys_max: AtomicUsize::new(usize::MAX),
            key_index: Arc::default(),
            next_segment_id: AtomicU64::new(0),
            flushed_bytes: AtomicU64::new(0),
        })
    }

    /// The bytes that the logs use of each pool of the node's memory budget.
    pub fn memory(&self) -> [(Pool, usize); 3] {
        let ahead = self.read_ahead_bytes_max - self.read_ahead_permits.available_permits();
        [
            (Pool::TAIL_CACHE, self.tail_budget.bytes()),
            (Pool::WRITE_STAGE, self.wal.get().map_or(0, |wal| wal.stage.bytes() as usize)),
            (Pool::DISK_READS, ahead + self.buffers.bytes()),
        ]
    }

    /// Frees the read buffers, and the batches that were already cached at the previous call.
    pub fn age_caches(&self) {
        self.tail_budget.evict_aged();
        self.buffers.clear();
    }

    /// Makes the logs that know this many producers refuse new ones.
    pub fn limit_producers(&self, count: usize) {
        self.producers_max.store(count as u64, Ordering::Relaxed);
    }

    pub(crate) fn producers_max(&self) -> usize {
        self.producers_max.load(Ordering::Relaxed) as usize
    }

    /// Makes the logs that know this many idempotency keys refuse new ones.
    pub fn limit_keys(&self, count: usize) {
        self.keys_max.store(count, Ordering::Relaxed);
    }

    pub(crate) fn keys_max(&self) -> usize {
        self.keys_max.load(Ordering::Relaxed)
    }

    /// The idempotency keys of all logs.
    pub fn key_index(&self) -> &Arc<KeyIndex> {
        &self.key_index
    }

    /// The bytes that all logs together have flushed since the node started.
    #[must_use]
    pub fn flushed_bytes(&self) -> u64 {
        self.flushed_bytes.load(Ordering::Relaxed)
    }

    /// Gives the logs the full layout of a running node, and the formats that `gate` enables.
    /// Without this they have the [basic one](Self::with_basic_layout).
    #[must_use]
    pub fn gated(self: Arc<Self>, gate: VersionGate) -> Arc<Self> {
        self.layout.get_or_init(|| Layout::Full(gate));
        self
    }

    /// Adds the write-ahead log of `data_dir` for the logs in `logs_dir`, and replays it. If the
    /// entries of a partition's log cannot be replayed, that log does not open until a later replay
    /// succeeds.
    pub fn with_wal(
        self: Arc<Self>,
        env: (Arc<dyn Disk>, Arc<dyn Clock>),
        (data_dir, logs_dir): (&Path, &Path),
        bounds: WalBounds,
    ) -> Arc<Self> {
        self.wal.get_or_init(|| Wal::new(&self, env, (data_dir, logs_dir), bounds));
        // An error is ignored, because it is logged already, and every checkpoint tries again.
        let _ = self.clear_wal();
        self
    }

    /// Sets which large writes may bypass the page cache. It has no effect before
    /// [`Self::with_wal`].
    pub fn with_direct_writes(self: Arc<Self>, writes: DirectWrites) -> Arc<Self> {
        self.wal.get().inspect(|wal| wal.stage.set_direct_writes(writes));
        self
    }

    /// Syncs the segments of all entries in the write-ahead log, and releases the entries.
    pub fn checkpoint_wal(&self) -> Result<(), Error> {
        self.wal.get().map_or(Ok(()), |wal| wal.checkpoint())
    }

    /// As [`Self::checkpoint_wal`], and removes the files.
    pub fn clear_wal(&self) -> Result<(), Error> {
        self.wal.get().map_or(Ok(()), |wal| wal.clear())
    }

    /// The write-ahead log's figures for monitoring. This never waits for the disk.
    pub fn wal_stats(&self) -> WalStats {
        self.wal.get().map(|wal| wal.stats()).unwrap_or_default()
    }

    /// Whether `durable-offsets` knows the replica in `dir` under this topic id.
    pub fn has_durable_offsets(&self, topic_id: purlin_base::types::TopicId, dir: &Path) -> bool {
        matches!(
            self.durable.get(crate::durability::offsets::partition_id_of(Some(topic_id), dir)),
            Ok(Some(_))
        )
    }

    /// Whether the logs may write the formats of `feature`. It is false in the basic layout.
    pub fn supports(&self, feature: Feature) -> bool {
        matches!(self.layout.get(), Some(Layout::Full(gate)) if gate.supports(feature))
    }

    pub(crate) fn has_full_layout(&self) -> bool {
        matches!(self.layout.get(), Some(Layout::Full(_)))
    }

    /// Tells which logs had an invalid tail that recovery removed. It is `None` in the basic
    /// layout.
    pub fn discards(&self) -> Option<&Discards> {
        self.has_full_layout().then_some(&self.discards)
    }

    /// Stops reporting the loss that a quarantined file records. Its bytes are kept.
    pub fn acknowledge_loss(&self, file: &QuarantinedFile) -> Result<(), Error> {
        self.quarantine.acknowledge(file).map_err(Error::io(&file.path))
    }

    /// The state of the quarantine, the scrub and repairs. Never waits for the disk.
    #[must_use]
    pub fn integrity(&self) -> IntegrityStats {
        IntegrityStats {
            quarantined: self.quarantine.files(),
            scrubbed_bytes: self.counts.scrubbed_bytes.load(Ordering::Relaxed),
            scrub_passes: self.counts.scrub_passes.load(Ordering::Relaxed),
            corrupt_ranges: self.counts.corrupt_ranges.load(Ordering::Relaxed),
            repaired_ranges: self.counts.repaired_ranges.load(Ordering::Relaxed),
        }
    }

    /// The logs in which a read has failed since the start. Never waits for the disk.
    pub fn logs_with_read_errors(&self) -> Vec<String> {
        self.read_errors.dirs()
    }

    /// Reads a small file that the log can do without. One that cannot be read is returned empty,
    /// which every format treats as corrupt.
    pub(crate) fn read_optional_file(
        &self,
        disk: &dyn Disk,
        path: &Path,
    ) -> Result<Option<Vec<u8>>, Error> {
        match read_small(disk, path).or_else(|_| read_small(disk, path)) {
            Err(error) if error.is_shortage() => Err(error),
            Err(error) => {
                if let Error::Io { source, .. } = &error {
                    self.read_errors.note(path, source);
                }
                Ok(Some(Vec::new()))
            }
            read => read,
        }
    }

    pub fn note_scrub_pass(&self) {
        self.counts.scrub_passes.fetch_add(1, Ordering::Relaxed);
    }

    /// Brings [`IntegrityStats::quarantined`] up to date with the directory.
    pub fn refresh_quarantine(&self) -> Result<(), Error> {
        self.quarantine.refresh()
    }

    /// Drops the entries of `durable-offsets` and `epoch-starts` whose partitions are not
    /// `assigned`, and syncs both files.
    pub fn sync_durable_offsets(
        &self,
        assigned: impl Fn(TopicId, PartitionIndex) -> bool,
    ) -> Result<(), Error> {
        self.durable.retain(|id| assigned(id.topic_id, id.partition))?;
        self.sync_all_durable_offsets()?;
        self.epoch_starts.retain(|id| assigned(id.topic_id, id.partition))
    }

    /// Syncs `durable-offsets` with all its entries.
    pub fn sync_all_durable_offsets(&self) -> Result<(), Error> {
        self.durable.sync()
    }

    pub(crate) fn note_flushed(&self, bytes: u64) {
        self.flushed_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// A number that no other open segment has.
    pub(crate) fn next_segment_id(&self) -> u64 {
        self.next_segment_id.fetch_add(1, Ordering::Relaxed)
    }
}
