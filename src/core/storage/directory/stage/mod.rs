//! The write stage: batches that have an offset, and are not in their segment file yet.
//!
//! An append only queues its batch. A small flush makes it durable in the write-ahead log, and it
//! reaches the segment later, along with its neighbours. A large flush writes it only to the
//! segment, and on a follower that write bypasses the page cache (a direct write).
//!
//! Invariants:
//! - Disk space is reserved before a batch is queued, so a full disk rejects it in time. As an
//!   exception, a few bytes for a file that is not open need no reservation while space is ample.
//!   They wait for the next checkpoint of the write-ahead log, so that a small append opens and
//!   closes no file.
//! - Reads see queued bytes. A sync, and every other change of the file, writes them first.
//! - A batch is acknowledged only after the kernel has it, in its segment or in the write-ahead
//!   log. Queued bytes are only in this process's memory, so a batch that is acknowledged without a
//!   flush is not queued.
//! - The queued bytes of all logs are bounded. Beyond that, appends bypass the stage.

mod file;

pub(crate) use file::{PushOptions, StagedFile};

use crate::limits::wal::STAGE_WRITE_BYTES_MAX;
use purlin_base::env::buffers::Buffers;
use purlin_base::env::spawn;
use purlin_base::env::sync::{Condvar, Mutex};
use purlin_base::types::direct_writes::DirectWrites;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long the background writer waits, so that several appends share one write to the segment.
const WRITER_WAIT_MS: u64 = 1_000;
/// A large backlog makes the background writer wait longer: `WRITER_WAIT_MS` for every this many
/// files.
const BACKLOG_FILES_PER_WAIT: u64 = 2_000;
/// The most bytes of segment write buffers that are pooled while there is load.
const STAGE_BUFFERS_BYTES_MAX: usize = 6 * STAGE_WRITE_BYTES_MAX;

/// What the staged files of one data directory share: a memory budget, and a background writer.
#[derive(Debug)]
pub(crate) struct Stage {
    /// The queued bytes of all files, which `bytes_max` limits.
    bytes: AtomicU64,
    bytes_max: u64,
    /// Whether a background writer is used.
    has_background_writer: bool,
    /// Whether direct writes are allowed, for a leader's appends and for a follower's.
    allows_direct: [AtomicBool; 2],
    /// The pool of buffers for segment writes.
    buffers: Arc<Buffers>,
    backlog: Mutex<Backlog>,
    /// Wakes the background writer early, when the queued bytes exceed half of the budget.
    half_full: Condvar,
}

/// The work of the background writer.
#[derive(Debug, Default)]
struct Backlog {
    /// The files that wait for the writer, each listed at most once.
    files: Vec<Weak<StagedFile>>,
    /// Whether the writer's thread is running.
    has_writer: bool,
}

impl Stage {
    /// Creates a stage that queues at most `bytes_max` bytes. Unless `has_background_writer`, there
    /// is no background writer: queued bytes wait for a sync or another change of their file.
    pub(crate) fn new(bytes_max: u64, has_background_writer: bool) -> Arc<Self> {
        let allows = |is_follower| AtomicBool::new(DirectWrites::default().includes(is_follower));
        Arc::new(Self {
            bytes: AtomicU64::new(0),
            bytes_max,
            has_background_writer,
            allows_direct: [false, true].map(allows),
            buffers: Buffers::new(STAGE_BUFFERS_BYTES_MAX),
            backlog: Mutex::default(),
            half_full: Condvar::new(),
        })
    }

    pub(crate) fn set_direct_writes(&self, writes: DirectWrites) {
        for (allows, is_follower) in self.allows_direct.iter().zip([false, true]) {
            allows.store(writes.includes(is_follower), Ordering::Relaxed);
        }
    }

    pub(crate) fn allows_direct(&self, is_follower: bool) -> bool {
        self.allows_direct[usize::from(is_follower)].load(Ordering::Relaxed)
    }

    pub(crate) fn allows_any_direct(&self) -> bool {
        self.allows_direct(false) || self.allows_direct(true)
    }

    /// The queued bytes of all files.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Takes `bytes` from the budget, if it has them.
    fn charge(&self, bytes: u64) -> bool {
        let add = |held: u64| Some(held + bytes).filter(|sum| *sum <= self.bytes_max);
        let Ok(before) = self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add) else {
            return false;
        };
        if !self.is_half_full(before) && self.is_half_full(before + bytes) {
            // The lock ensures that the writer is either waiting or yet to look, so no wake-up is
            // lost.
            let _backlog = self.backlog.lock();
            self.half_full.notify_one();
        }
        true
    }

    /// Returns `bytes` to the budget.
    fn refund(&self, bytes: u64) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether `bytes` exceed half of the budget, from which the background writer stops waiting.
    fn is_half_full(&self, bytes: u64) -> bool {
        bytes > self.bytes_max / 2
    }

    /// Has the background writer visit `file`.
    fn schedule_write(self: &Arc<Self>, file: Weak<StagedFile>) {
        if !self.has_background_writer {
            return;
        }
        let mut backlog = self.backlog.lock();
        backlog.files.push(file);
        if !backlog.has_writer {
            let stage = Arc::clone(self);
            // If the thread cannot be started, the next call tries again. Until then, each sync
            // still writes its own file's queue.
            backlog.has_writer =
                spawn::thread("segment-writer", move || stage.run_writer()).is_ok();
        }
    }

    fn run_writer(self: &Arc<Self>) {
        while let Some(files) = self.wait_for_backlog() {
            spawn::in_parallel("segment-writer", 1, files, |file| {
                file.upgrade().inspect(|file| file.write_in_background(self));
            });
        }
        self.buffers.clear();
    }

    /// Waits until the backlog is old or large enough. Returns its files, or `None` if there are
    /// none, which ends the writer.
    fn wait_for_backlog(&self) -> Option<Vec<Weak<StagedFile>>> {
        let can_wait =
            |backlog: &mut Backlog| backlog.files.is_empty() || !self.is_half_full(self.bytes());
        let mut backlog = self.backlog.lock();
        let waits = (backlog.files.len() as u64 / BACKLOG_FILES_PER_WAIT).max(1);
        let wait = Duration::from_millis(WRITER_WAIT_MS * waits);
        self.half_full.wait_while_for(&mut backlog, can_wait, wait);
        backlog.has_writer = !backlog.files.is_empty();
        backlog.has_writer.then(|| std::mem::take(&mut backlog.files))
    }
}
