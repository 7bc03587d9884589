//! A log's use of the write-ahead log: which flushes go there, and when its entries must end.

use super::core::Log;
use super::wal::{Entry, EntryLocation, Wal};
use std::sync::Arc;

impl Log {
    /// The write-ahead log, if this log may use it.
    pub(super) fn wal(&self) -> Option<&Arc<Wal>> {
        let is_enabled = self.member.is_some() && self.dir.has_full_layout();
        self.dir.shared.wal.get().filter(|_| is_enabled)
    }

    /// The entry for the next flush. `None` unless a few bytes at the end of the active segment are
    /// all that changed: replay restores nothing else.
    pub(super) fn wal_entry(&self) -> Option<Entry> {
        let wal = self.wal()?;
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
        self.member.as_ref()?.entry(active.files.pinned()?, location, batches)
    }

    /// Whether a background sync has failed, which the next flush reports.
    pub fn has_failed_in_background(&self) -> bool {
        self.failure().is_none() && self.member.as_ref().is_some_and(|one| one.failure().is_some())
    }
}
