//! The log itself: its parts, and what can be asked without touching a file.

use super::ages::Ages;
use super::checkpoints::Checkpoints;
use super::compact::{Progress, Replaced};
use super::config::{ActiveProducer, LogConfig};
use super::dir::LogDir;
use super::epochs::Epochs;
use super::error::Error;
use super::ledger::Ledger;
use super::moves::Moves;
use super::page_window::Readers;
use super::producers::Producers;
use super::segments::Segments;
use super::shared::Shared;
use super::tail::Tail;
use super::txn_index::TxnBasis;
use super::unsynced::Unsynced;
use super::wal::Member;
use purlin_base::types::{LeaderEpoch, Offset, TopicId};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What is known about a log before it is opened.
#[derive(Debug, Clone, Default)]
pub struct OpenHints {
    /// The topic's id; written into `partition.metadata`, and compared with what is there.
    pub topic_id: Option<TopicId>,
    /// From the recovery point checkpoint of the data directory. Without it everything is scanned.
    pub flushed_checkpoint: Option<Offset>,
    /// From the log start offset checkpoint of the data directory.
    pub log_start_checkpoint: Option<Offset>,
    /// Whether the node said that it stopped in good order, with every log closed.
    pub clean_shutdown: bool,
    /// What the logs of a data directory share; a private one with the basic layout when missing.
    pub shared: Option<Arc<Shared>>,
    /// Whether other replicas hold what recovery truncates.
    pub redundancy: super::Redundancy,
}

/// What opening a log found and did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecoveryReport {
    /// Bytes of batches that were read and checked.
    pub scanned_bytes: u64,
    /// Bytes that were cut off, because they were no whole, undamaged batch.
    pub truncated_bytes: u64,
    /// Segments that were removed, because they lay behind a cut.
    pub removed_segments: usize,
    /// Index, epoch and producer files that were rebuilt from batches.
    pub rebuilt_files: usize,
    /// Batches below the flushed checkpoint that are damaged, with undamaged ones behind them.
    /// They are kept, and reading them gives an error.
    pub corrupt_batches: usize,
    /// Whether the log now ends below the flushed checkpoint: something that was durable is gone.
    /// Also set when that checkpoint is missing and whole segments had to go. A replica of which
    /// this is true must not be elected before it has copied what it lost.
    pub lost_flushed: bool,
    /// The first damaged batch that was kept, or that an earlier run has found. A replica with one
    /// must not be elected while another has the records.
    pub corrupt_from: Option<Offset>,
}

/// A segment that retention, truncation or DeleteRecords removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removed {
    /// Its first offset.
    pub base_offset: Offset,
    /// Its bytes.
    pub bytes: u64,
    /// Its log file.
    pub path: PathBuf,
}

/// One partition's log.
#[derive(Debug)]
pub struct Log {
    pub(super) dir: LogDir,
    pub(super) config: LogConfig,
    /// `None` without a write-ahead log.
    pub(super) member: Option<Arc<Member>>,

    // What appends and flushes change.
    pub(super) segments: Segments,
    pub(super) epochs: Epochs,
    pub(super) producers: Producers,
    pub(super) tail: Arc<Tail>,
    /// Who reads from the files.
    pub(super) readers: Arc<Readers>,
    pub(super) unsynced: Unsynced,

    // What only faults, recovery and background work change.
    pub(super) moves: Moves,
    pub(super) corruption: Ledger,
    pub(super) checkpoints: Checkpoints,
    pub(super) txn_basis: TxnBasis,
    pub(super) compacted: Progress,
    /// Old segments that compaction has replaced, while their files may still be there.
    pub(super) replaced: Option<Replaced>,
    pub(super) ages: Ages,
    /// Where recovery found other epochs than those that were flushed.
    pub(super) departs_at: Option<Offset>,
}

impl Drop for Log {
    /// Reads that were planned and not executed must not open what may soon lie under these names.
    fn drop(&mut self) {
        self.moves.announce();
        self.leave_stage();
        if let Some(member) = &self.member {
            member.leave();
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
            // What is queued is acknowledged without a flush now. An error fails the log.
            let written = self.segments.write_staged().map_err(Error::io(&self.dir));
            let _ = self.dir.or_fail(written);
        }
        self.config = config;
    }

    /// Whether a flush or a checkpoint is under way: started, and not finished.
    #[must_use]
    pub fn is_flushing(&self) -> bool {
        self.unsynced.in_flight().is_some() || self.checkpoints.is_writing()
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

    /// Everything below is durable: bytes, names, epochs.
    #[must_use]
    pub fn flushed_offset(&self) -> Offset {
        self.segments.flushed()
    }

    /// Up to where a reader of committed transactions may go, at a high watermark.
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.producers.last_stable_offset(high_watermark).max(self.segments.start())
    }

    /// The newest leader epoch that was assigned or appended.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }

    /// Bytes of all batches.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    /// How many segments there are.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Records that a leader epoch begins at `start`: at an election, even before a write
    /// (KAFKA-7415). Written with the next flush or checkpoint.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.epochs.assign(epoch, start);
    }

    /// Where a leader epoch ended: the largest epoch up to the one asked for, and the offset at
    /// which the next began, or the log end for the newest (KIP-101, KIP-279). Both
    /// [`LeaderEpoch::NONE`] and [`Offset::NONE`] when the epoch is unknown or newer than all.
    #[must_use]
    #[inline]
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epochs.end_offset(epoch, self.segments.end())
    }

    /// Where the first leader epoch that is newer than `newest` begins.
    #[must_use]
    pub fn first_epoch_after(&self, newest: LeaderEpoch) -> Option<Offset> {
        self.epochs.first_after(newest)
    }

    /// Has the records of epochs that are newer than `newest`, which there cannot be, count as of the
    /// epoch before: for a leader without followers that could know better.
    pub fn forget_epochs_after(&mut self, newest: LeaderEpoch) {
        self.epochs.forget_after(newest);
    }

    /// The leader epoch in which the record at an offset was appended.
    #[must_use]
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_for(offset)
    }

    /// The producers that the log remembers, by id.
    #[must_use]
    pub fn producers(&self) -> Vec<ActiveProducer> {
        self.producers.active()
    }

    /// The epochs for `Walker::in_epochs`. A sole replica has no other history, and keeps all.
    pub(super) fn required_epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        if self.dir.has_peers { self.epochs_with_records() } else { Vec::new() }
    }

    /// How far a high watermark from before the start still applies. An older copy of the log can
    /// hold records below it that were never committed.
    pub fn confirmed_high_watermark(&self, stored: Offset) -> Offset {
        self.departs_at.filter(|_| self.dir.has_peers).map_or(stored, |at| at.min(stored))
    }

    /// The leader epochs that have records, each with its first offset.
    pub fn epochs_with_records(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.epochs.between(self.segments.start(), self.segments.end())
    }

    /// Expires idempotency keys. Returns how many are left, and whether new ones were being refused.
    pub fn expire_keys(&mut self, lifetime_ms: i64) -> (usize, bool) {
        let keys = &mut self.producers.keys;
        let count_max = self.dir.shared.keys_max();
        let was_full = keys.is_full(count_max);
        if keys.count() > 0
            && let Some(now) = self.dir.clock.expiry_time(self.dir.clock.now())
        {
            keys.expire(now, lifetime_ms, count_max);
        }
        (keys.count(), was_full)
    }

    /// Expires the producers that have been idle for `idle_ms`, ahead of their usual time.
    pub fn forget_producers(&mut self, idle_ms: i64, high_watermark: Offset) {
        if let Some(now) = self.dir.clock.expiry_time(self.dir.clock.now()) {
            self.producers.expire(now, idle_ms, high_watermark);
        }
    }

    pub fn home(&self) -> &LogDir {
        &self.dir
    }

    pub fn home_mut(&mut self) -> &mut LogDir {
        &mut self.dir
    }

    pub fn ledger(&self) -> &Ledger {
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
}
