//! Tells how much of a log is durable, and updates the log's entry in `durable-offsets`, the file
//! from which recovery learns how far each log was flushed.

use super::log::Log;
use crate::directory::log_dir::LogDir;
use crate::directory::wal::{Entry, EntryLocation, WalMember};
use crate::durability::offsets::DurableOffsets;
use crate::error::Error;
use crate::flush::DurableUpdate;
use crate::segments::list::Segments;
use crate::state::checkpoints::Checkpoints;
use crate::state::epochs::Epochs;
use crate::state::rewrite_counter::RewriteCounter;
use crate::state::tail::Tail;
use crate::state::unsynced::UnsyncedChanges;
use purlin_base::types::{LeaderEpoch, Offset};
use std::io;
use std::sync::Arc;

/// A read-only view of what a log has made durable, and of what still awaits a flush.
#[derive(Debug)]
pub struct Durability<'a> {
    pub(super) dir: &'a LogDir,
    /// The log's handle on the node's write-ahead log, if it has one.
    pub(super) wal_member: &'a Option<Arc<WalMember>>,
    pub(super) segments: &'a Segments,
    pub(super) unsynced: &'a UnsyncedChanges,
    /// The offsets at which the log's leader epochs begin.
    pub(super) epochs: &'a Epochs,
    pub(super) checkpoints: &'a Checkpoints,
    /// The in-memory cache of the newest batches.
    pub(super) tail: &'a Tail,
    /// Counts the log's truncations and rewrites, so that an outdated update can be detected.
    pub(super) rewrites: &'a RewriteCounter,
}

impl Log {
    /// What is durable, and what awaits a flush.
    #[must_use]
    #[inline]
    pub fn durability(&self) -> Durability<'_> {
        let Self {
            dir, wal_member, segments, unsynced, epochs, checkpoints, tail, rewrites, ..
        } = self;
        Durability { dir, wal_member, segments, unsynced, epochs, checkpoints, tail, rewrites }
    }
}

impl Durability<'_> {
    /// Whether [`crate::Flushing::start_flush`] has nothing to sync and no failure to report.
    pub fn is_flushed(&self) -> bool {
        !self.needs_flush() && self.dir.failure().is_none() && !self.has_failed_in_background()
    }

    /// Whether a flush or a checkpoint is under way: started, and not finished.
    #[must_use]
    pub fn is_flushing(&self) -> bool {
        self.unsynced.in_flight().is_some() || self.checkpoints.is_writing()
    }

    /// The offset up to which the flush in flight will make the log durable. A truncation during
    /// the flush lowers that offset.
    pub fn flush_in_flight(&self) -> Option<Offset> {
        self.unsynced.in_flight()
    }

    /// The bytes that were appended since the last flush began.
    pub fn unflushed_bytes(&self) -> u64 {
        self.unsynced.bytes()
    }

    /// Whether a background sync has failed, which the next flush reports.
    pub fn has_failed_in_background(&self) -> bool {
        self.dir.failure().is_none()
            && self.wal_member.as_ref().is_some_and(|wal_member| wal_member.failure().is_some())
    }

    /// The offset from which recovery must read batches after a crash. All before it is durable,
    /// derived state included, so a checkpoint file may record it.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        let unsaved = self.epochs.unsaved_from();
        let unsynced = self.wal_member.as_ref().and_then(|wal_member| wal_member.unsynced_from());
        let points =
            unsaved.map(|from| from.max(self.segments.start())).into_iter().chain(unsynced);
        points.fold(self.segments.flushed(), Offset::min)
    }

    /// Prepares the log's entry in `durable-offsets`. With `includes_flush_in_flight`, the entry
    /// includes the flush in flight, and must be written only once that is durable. `None` if the
    /// log has failed or has no such entry.
    pub fn prepare_durable_update(&self, includes_flush_in_flight: bool) -> Option<DurableUpdate> {
        if self.dir.failure().is_some() || !self.dir.has_full_layout() {
            return None;
        }
        let synced = self.unsynced.in_flight().filter(|_| includes_flush_in_flight);
        let flushed =
            synced.map_or(self.segments.flushed(), |synced| synced.max(self.segments.flushed()));
        Some(DurableUpdate {
            shared: Arc::clone(&self.dir.shared),
            partition_id: self.dir.partition_id?,
            entry: DurableOffsets {
                start: self.segments.start(),
                first_base: self
                    .segments
                    .get(self.segments.index_of(self.segments.start()))?
                    .base(),
                flushed,
                last_epoch: self.epochs.epoch_for(flushed.plus(-1)).unwrap_or(LeaderEpoch::NONE),
                recovery_point: self.recovery_point(),
                epochs_crc: self.checkpoints.epochs_crc(),
            },
            rewrites: self.rewrites.watch(),
        })
    }

    /// Writes the flushed offset to `durable-offsets`.
    pub(crate) fn record_flushed(&self) {
        if let Some(update) = self.prepare_durable_update(false) {
            update.write();
        }
    }

    /// Raises the log start in `durable-offsets`, before the offsets below it are deleted.
    pub(crate) fn raise_durable_start(&self, start: Offset) -> Result<(), Error> {
        let first_base = self.segments[self.segments.index_of(start)].base();
        self.dir.change_durable_offsets(|old| Some(DurableOffsets { start, first_base, ..old }))
    }

    pub(super) fn needs_flush(&self) -> bool {
        self.segments.flushed() < self.segments.end()
            || self.unsynced.has_files_or_dir_change()
            || self.segments.iter().any(|segment| segment.dirty)
    }

    /// Whether some records are durable only in the write-ahead log.
    pub(super) fn has_records_only_in_wal(&self) -> bool {
        self.wal_member.as_ref().is_some_and(|wal_member| wal_member.unsynced_from().is_some())
    }

    /// Whether a file is missing while some records are durable only in the write-ahead log.
    /// Reopening this log would then not help, because the write-ahead log is replayed only when
    /// the node starts.
    pub(super) fn needs_replay(&self, error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::NotFound && self.has_records_only_in_wal()
    }

    /// Builds the write-ahead log entry for the next flush. Returns `None` unless the only change
    /// is a small append to the active segment, because a replay can restore only such appends.
    pub(super) fn wal_entry(&self) -> Option<Entry> {
        let wal = self.dir.wal_for(self.wal_member.as_ref())?;
        let mut newest_first = self.segments.iter().rev();
        let active = newest_first.next()?;
        let bytes = self.unsynced.only_appends()?;
        let is_small_append = (1..=wal.bounds.entry_bytes_max).contains(&bytes)
            && newest_first.all(|sealed| !sealed.dirty);
        if !is_small_append || wal.is_full() {
            return None;
        }
        let batches =
            self.tail.read(self.segments.flushed(), self.segments.end(), usize::MAX, true)?;
        if batches.iter().map(|batch| batch.len() as u64).sum::<u64>() != bytes {
            return None;
        }
        let location = EntryLocation {
            from: self.segments.flushed(),
            upto: self.segments.end(),
            segment: active.base(),
            position: active.size.checked_sub(bytes)?,
            epoch: self.epochs.epoch_for(self.segments.end().plus(-1))?,
        };
        self.wal_member.as_ref()?.entry(active.files.pinned()?, location, batches)
    }
}
