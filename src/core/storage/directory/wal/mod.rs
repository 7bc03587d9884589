//! The node's write-ahead log: one sync makes small appends to many logs durable.
//!
//! A small flush copies the bytes that were appended to a segment into an entry, and leaves the
//! segment unsynced, or even unwritten. Segments are synced in the background, and the files here
//! are then reused.
//! After a crash, the entries are written to their segments again before any log is opened.
//!
//! Invariants:
//! - An entry is released only after its segment was synced, and files are released oldest first.
//! - A log's entries are durably cancelled before its segments are truncated or rewritten, and
//!   before its directory is opened again. So replay never brings back removed data.
//! - An entry's segment has a durable name, and all bytes before the entry are durable.
//! - Replay writes the bytes that a segment lacks. It never replaces the records of an intact
//!   batch, even if a cancellation was lost.
//! - When an entry cannot be written, its log syncs the segment instead.
//!
//! Locks, outermost first: a log's, `Wal::reclaim`, `Wal::unreplayed`, and then either a member's
//! `sync_lock` or `Wal::writer`.
//!
//! To release an entry is to give up its space, and to reclaim is to sync segments so that files
//! can be released. A sealed file takes no more entries. A member is one log's state here.

pub(crate) mod buffer;
mod entry;
mod member;
mod overlay;
mod reclaim;
mod replay;
mod replay_check;
mod scan;
mod writer;

pub(crate) use entry::{Entry, EntryLocation};
pub(crate) use member::WalMember;
pub(crate) use overlay::{Overlay, overlaid};
pub(crate) use scan::{Contents, DumpItem, describe, is_file};

use super::shared::SharedResources;
use super::stage::Stage;
use crate::error::Error;
use crate::limits::wal as limits;
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::env::sync::Mutex;
use purlin_base::types::memory::{MemoryBudget, Pool};
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

/// Size from which a write-ahead log file takes no more entries.
pub(crate) const WAL_FILE_BYTES: u64 = 32 * 1024 * 1024;
/// Bytes appended to a segment before its recovery checkpoint is written again.
const CHECKPOINT_INTERVAL_BYTES: u64 = 256 * 1024;
/// The size limit of the write stage (`Stage`), which holds the appended batches of all logs in
/// memory until they are written to their segments. At half of this, the background writer writes
/// them out without further delay.
const STAGE_BYTES_MAX: u64 = 48 * 1024 * 1024;

/// The write-ahead log's directory in the data directory.
pub const DIR: &str = "wal";

/// Sizes and threading of a write-ahead log. Tests use small ones.
#[derive(Debug, Clone, Copy)]
pub struct WalBounds {
    /// The largest flush that becomes an entry.
    pub(crate) entry_bytes_max: u64,
    /// The size from which a file takes no more entries.
    pub(crate) file_bytes: u64,
    pub(crate) files_max: usize,
    /// A reclaim starts once this many files are sealed.
    pub(crate) reclaim_at_sealed_files: usize,
    /// Each write is padded to a multiple of this size.
    pub(crate) block_bytes: u64,
    /// See [`CHECKPOINT_INTERVAL_BYTES`].
    pub(crate) checkpoint_interval_bytes: u64,
    /// See [`STAGE_BYTES_MAX`].
    pub(crate) stage_bytes_max: u64,
    /// Without threads, background work runs on the caller's thread, and so is deterministic.
    pub(crate) is_threaded: bool,
}

impl WalBounds {
    /// The largest flush that becomes an entry on a real node. A larger one writes and syncs its
    /// segment instead.
    pub const ENTRY_BYTES_MAX: u64 = limits::WAL_ENTRY_BYTES_MAX;

    pub const NODE: Self = Self {
        entry_bytes_max: limits::WAL_ENTRY_BYTES_MAX,
        file_bytes: WAL_FILE_BYTES,
        files_max: limits::WAL_FILES_MAX,
        reclaim_at_sealed_files: limits::WAL_RECLAIM_FILES,
        block_bytes: limits::WAL_BLOCK_BYTES,
        checkpoint_interval_bytes: CHECKPOINT_INTERVAL_BYTES,
        stage_bytes_max: STAGE_BYTES_MAX,
        is_threaded: true,
    };

    /// A node's bounds, with the write stage's share of `budget`.
    pub fn within(budget: MemoryBudget) -> Self {
        Self { stage_bytes_max: budget.share(Pool::WRITE_STAGE) as u64, ..Self::NODE }
    }

    /// Bounds for simulations, so small that a few batches reach every limit.
    pub const SIMULATED: Self = Self {
        entry_bytes_max: 400,
        file_bytes: 2048,
        files_max: 5,
        reclaim_at_sealed_files: 3,
        block_bytes: 64,
        checkpoint_interval_bytes: 150,
        stage_bytes_max: 4096,
        is_threaded: false,
    };
}

/// Figures for monitoring.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WalStats {
    /// The size of the files.
    pub bytes: u64,
    /// The number of writes that failed, or found the write-ahead log full. Their logs synced their
    /// segments instead.
    pub rejections: u64,
    /// Whether the previous run's files could not be read yet. No log opens until they are, because
    /// they may hold its latest appends.
    pub is_unread: bool,
}

/// The write-ahead log of one data directory.
#[derive(Debug)]
pub(crate) struct Wal {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    data_dir: PathBuf,
    dir: PathBuf,
    logs_dir: PathBuf,
    /// The resources that all logs of the data directory share.
    shared: Weak<SharedResources>,
    pub(crate) bounds: WalBounds,
    pub(crate) stage: Arc<Stage>,
    writer: Mutex<writer::Writer>,
    /// What is remembered from one reclaim to the next.
    reclaim: Mutex<reclaim::ReclaimHistory>,
    /// The previous run's entries that are not in their segments yet. `None` until they are read.
    unreplayed: Mutex<Option<BTreeMap<String, scan::LogEntries>>>,
    /// The next generation number. Each entry carries a generation, and cancels the same log's
    /// entries of lower generations.
    next_generation: AtomicU64,
    /// Set while no file has space, until the next reclaim.
    is_full: AtomicBool,
    is_reclaiming: AtomicBool,
    /// Set until the previous run's files have been read.
    is_unread: AtomicBool,
    /// Copies of the writer's figures, for readers that must not wait for a sync.
    sealed_files: AtomicUsize,
    bytes: AtomicU64,
    rejections: AtomicU64,
}

impl Wal {
    /// Creates the write-ahead log's state, without touching a file.
    pub(crate) fn new(
        shared: &Arc<SharedResources>,
        (disk, clock): (Arc<dyn Disk>, Arc<dyn Clock>),
        (data_dir, logs_dir): (&Path, &Path),
        bounds: WalBounds,
    ) -> Arc<Self> {
        Arc::new(Self {
            disk,
            clock,
            data_dir: data_dir.to_owned(),
            dir: data_dir.join(DIR),
            logs_dir: logs_dir.to_owned(),
            shared: Arc::downgrade(shared),
            bounds,
            stage: Stage::new(bounds.stage_bytes_max, bounds.is_threaded),
            writer: Mutex::default(),
            reclaim: Mutex::default(),
            unreplayed: Mutex::default(),
            next_generation: AtomicU64::new(1),
            is_full: AtomicBool::new(false),
            is_reclaiming: AtomicBool::new(false),
            is_unread: AtomicBool::new(true),
            sealed_files: AtomicUsize::new(0),
            bytes: AtomicU64::new(0),
            rejections: AtomicU64::new(0),
        })
    }

    pub(crate) fn stats(&self) -> WalStats {
        let bytes = &self.bytes;
        let rejections = &self.rejections;
        WalStats {
            bytes: bytes.load(Ordering::Relaxed),
            rejections: rejections.load(Ordering::Relaxed),
            is_unread: self.is_unread.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Whether segments are being synced in the background, which writes the entries' bytes to the
    /// disk a second time.
    pub(crate) fn is_reclaiming(&self) -> bool {
        self.is_reclaiming.load(Ordering::Relaxed)
    }

    fn new_generation(&self) -> u64 {
        self.next_generation.fetch_add(1, Ordering::Relaxed)
    }

    /// Prepares the directory `name` for being opened or created: its segments hold all its
    /// entries, and none of them is replayed later.
    pub(crate) fn prepare_open(&self, name: &str) -> Result<(), Error> {
        self.replay_log(name)?;
        let previous = self.writer.lock().wal_member(name);
        let dir = self.logs_dir.join(name);
        if let Some(previous) = previous {
            previous.mark_closed();
            if self.disk.exists(&dir).map_err(Error::io(&dir))? {
                previous.sync_segment().map_err(Error::io(&dir))?;
            }
        }
        if Mutant::WalOutlivesDeletion.is_active() { Ok(()) } else { self.cancel(name) }
    }

    /// Durably cancels the entries of the log `name`, whose segments must be synced.
    fn cancel(&self, name: &str) -> Result<(), Error> {
        // If the cancellation cannot be written, all segments are synced and all files are removed,
        // which has the same effect.
        self.write_cancellation(name).or_else(|_| self.clear())
    }
}
