//! The [`Log`] type: the parts of one replica's log, its simple queries, and closing it.
//!
//! The log has no lock of its own, because its owner locks it along with the partition's state.

use crate::config::{ActiveProducer, LogConfig};
use crate::directory::log_dir::LogDir;
use crate::directory::wal::WalMember;
use crate::error::Error;
use crate::segments::editor::Editor;
use crate::segments::ledger::CorruptionLedger;
use crate::segments::list::Segments;
use crate::state::checkpoints::Checkpoints;
use crate::state::compaction::CompactionProgress;
use crate::state::divergence::Divergence;
use crate::state::epochs::Epochs;
use crate::state::observed_times::ObservedTimes;
use crate::state::page_window::Readers;
use crate::state::producers::Producers;
use crate::state::replacement::PendingReplacement;
use crate::state::rewrite_counter::RewriteCounter;
use crate::state::tail::Tail;
use crate::state::txn_provenance::TxnProvenance;
use crate::state::unsynced::UnsyncedChanges;
use purlin_base::types::{LeaderEpoch, Offset};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// One partition's log. It appends, reads and truncates. Its state is divided among types that each
/// keep their own invariant. A job that spans several of them belongs to a view that borrows those,
/// such as [`Self::flushing`], [`Self::checkpointer`] and [`Self::repairer`].
#[derive(Debug)]
pub struct Log {
    /// Where the log is stored, and whether that storage has failed.
    pub(crate) dir: LogDir,
    pub(crate) config: LogConfig,
    /// The log's state in the write-ahead log, or `None` if it uses none.
    pub(crate) wal_member: Option<Arc<WalMember>>,

    // Appends and flushes change the following fields.
    pub(crate) segments: Segments,
    /// The offset at which each leader epoch began.
    pub(crate) epochs: Epochs,
    /// The state of idempotent and transactional producers.
    pub(crate) producers: Producers,
    /// The cache of the most recent batches.
    pub(crate) tail: Arc<Tail>,
    /// Tracks the readers of the segment files, so that their pages stay cached.
    pub(crate) readers: Arc<Readers>,
    /// The changes that a flush has yet to make durable.
    pub(crate) unsynced: UnsyncedChanges,

    // Only faults, recovery and background work change the following fields.
    /// Counts truncations and other changes to stored bytes, so that work without the lock notices
    /// them.
    pub(crate) rewrites: RewriteCounter,
    /// The ranges of the log that are known to be corrupt.
    pub(crate) corruption: CorruptionLedger,
    /// The state of the checkpoints that shorten the log's recovery.
    pub(crate) checkpoints: Checkpoints,
    /// The lowest offset from which the producer state was rebuilt from the segments, and the
    /// checksum of the `txnindex-checksums` file.
    pub(crate) txn_provenance: TxnProvenance,
    /// How far compaction has got.
    pub(crate) compacted: CompactionProgress,
    /// Old segments that compaction has replaced, while their files may still be there.
    pub(crate) replacement: PendingReplacement,
    /// When this process saw the log's offsets. Retention uses these times for segments whose own
    /// times were taken while a node's clock was wrong.
    pub(crate) observed_times: ObservedTimes,
    /// The offset from which recovery found that the files may be an older copy of the log.
    pub(crate) divergence: Divergence,
}

impl Drop for Log {
    /// Invalidates planned reads, because another log may soon have files with the same names.
    fn drop(&mut self) {
        self.rewrites.increment();
        self.segments.drain_write_stage(self.wal_member.as_deref());
        if let Some(wal_member) = &self.wal_member {
            wal_member.mark_closed();
        }
    }
}

impl Log {
    /// The partition's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The settings.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the settings. They hold for what is appended from now on.
    pub fn set_config(&mut self, config: LogConfig) {
        if config.write_caching {
            // With write caching, a batch that is still buffered in memory would be acknowledged
            // without a flush, so such batches are written first. An error fails the log.
            let written = self.segments.write_staged().map_err(Error::io(&self.dir));
            let _ = self.dir.fail_on_error(written);
        }
        self.config = config;
    }

    /// The first offset that may be read.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.segments.start()
    }

    /// The offset that the next record gets.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.segments.end()
    }

    /// The offset below which everything is durable: bytes, file names and leader epochs.
    #[must_use]
    pub fn flushed_offset(&self) -> Offset {
        self.segments.flushed()
    }

    /// The offset below which a `read_committed` consumer may read, given the high watermark.
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.producers.last_stable_offset(high_watermark).max(self.segments.start())
    }

    /// Bytes of all batches.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    /// Where a leader epoch ended: the largest epoch up to the one asked for, and the offset at
    /// which the next began, or the log end for the newest (KIP-101, KIP-279). Both
    /// [`LeaderEpoch::NONE`] and [`Offset::NONE`] when the epoch is unknown or newer than all.
    #[must_use]
    #[inline]
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epochs.end_offset(epoch, self.segments.end())
    }

    /// The producers that the log remembers, by id.
    #[must_use]
    pub fn producers(&self) -> Vec<ActiveProducer> {
        self.producers.active()
    }

    /// `stored` is the high watermark from before the node restarted. Returns it, capped at the
    /// offset at which this log may diverge. If the files were replaced by an older copy, they can
    /// hold records below `stored` that were never committed.
    pub fn confirmed_high_watermark(&self, stored: Offset) -> Offset {
        if self.dir.has_peers { self.divergence.cap(stored) } else { stored }
    }

    /// The leader epochs that have records, each with its first offset.
    pub fn epochs_with_records(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.epochs.between(self.segments.start(), self.segments.end())
    }

    /// The log's directory handle, with its failure state and what it shares with other logs.
    pub fn log_dir(&self) -> &LogDir {
        &self.dir
    }

    pub fn log_dir_mut(&mut self) -> &mut LogDir {
        &mut self.dir
    }

    /// The ranges of the log that are known to be corrupt.
    pub fn ledger(&self) -> &CorruptionLedger {
        &self.corruption
    }

    pub fn segments(&self) -> &Segments {
        &self.segments
    }

    pub fn producer_state(&self) -> &Producers {
        &self.producers
    }

    pub fn producer_state_mut(&mut self) -> &mut Producers {
        &mut self.producers
    }

    /// Why the log takes no more writes, if so. Reading goes on.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.dir.failure()
    }

    /// Returns a view of the log that can change its segment files.
    pub(crate) fn editor(&mut self) -> Editor<'_> {
        let Self {
            dir,
            segments,
            corruption,
            replacement,
            unsynced,
            tail,
            rewrites,
            wal_member,
            ..
        } = self;
        let checkpoints = &mut self.checkpoints;
        Editor {
            dir,
            segments,
            corruption,
            replacement,
            unsynced,
            tail,
            rewrites,
            wal_member,
            checkpoints,
        }
    }

    /// Which leader epoch began where.
    pub fn epochs(&self) -> &Epochs {
        &self.epochs
    }

    pub fn epochs_mut(&mut self) -> &mut Epochs {
        &mut self.epochs
    }

    pub fn compaction_progress(&self) -> &CompactionProgress {
        &self.compacted
    }

    /// Whether the whole log is intact, and durable in its own files.
    pub fn is_settled(&self) -> bool {
        self.durability().is_flushed()
            && !self.durability().is_flushing()
            && self.durability().recovery_point() == self.segments.end()
            && self.corruption.is_empty()
            && !self.corrupt_ranges().needs_repair()
    }

    /// Flushes, and writes everything that makes the next open quick. Returns the log end offset,
    /// which is then also the flushed offset. Finish a flush or a checkpoint that is under way
    /// first.
    ///
    /// # Errors
    /// I/O errors, and [`Error::Failed`] for a log that failed before, or is still being
    /// flushed: it must be scanned at the next open, so the caller must not write the clean
    /// shutdown marker.
    pub fn close(mut self) -> Result<Offset, Error> {
        self.dir.check_failure()?;
        if self.durability().is_flushing() {
            // Closing is refused, because the kernel reports a write error to only one sync of a
            // file. The running sync could get the error, and the sync below would then succeed.
            let why = "a flush or a checkpoint of it is still in progress";
            return Err(Error::Failed(why.to_owned()));
        }
        self.editor().finish_replacement()?;
        let active = self.segments.active();
        let indexes = active.finish().map_err(active.io())?;
        self.unsynced.note_files(indexes);
        self.derived().write_snapshot()?;
        if self.epochs.is_dirty() {
            self.checkpointer().write_epochs()?;
        }
        self.flushing().flush_now()?;
        self.editor().prune_corruption_ledger()?;
        self.durability().record_flushed();
        for segment in self.segments.iter() {
            segment.files.close();
        }
        Ok(self.segments.end())
    }

    /// Frees the preallocated disk space. After an error it stays allocated.
    pub fn free_preallocated_space(&mut self) -> io::Result<()> {
        if self.failure().is_some() || self.segments().unused_bytes() == 0 {
            return Ok(());
        }
        let active = self.segments.active();
        // Trimming marks the segment as dirty. That is undone, because no batch changes.
        let was_dirty = active.dirty;
        active.trim().map(|()| active.dirty = was_dirty)
    }
}
