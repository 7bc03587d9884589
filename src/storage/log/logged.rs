//! A log's use of the write-ahead log: which flushes go there, and when its entries must end.

use super::core::Log;
use super::error::Error;
use super::wal::{Entry, Place, Wal};
use crate::types::version::Feature;
use std::sync::Arc;

impl Log {
    /// The write-ahead log, if this log may use it.
    pub(super) fn wal(&self) -> Option<&Arc<Wal>> {
        let is_enabled = self.member.is_some() && self.shared.supports(Feature::WriteAheadLog);
        self.shared.wal.get().filter(|_| is_enabled)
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
        let place = Place {
            from: self.segments.flushed(),
            upto: self.segments.end(),
            segment: active.base(),
            position: active.size.checked_sub(bytes)?,
            epoch: self.epochs.epoch_for(self.segments.end().plus(-1))?,
        };
        self.member.as_ref()?.entry(active.files.pinned()?, place, batches)
    }

    /// Precedes every change to the segments other than an append or a removal at the front. Replay
    /// must not undo the change, and reads in flight must notice it.
    pub(super) fn begin_move(&mut self) -> Result<(), Error> {
        let written = self.segments.write_staged().map_err(Error::io(&self.dir));
        self.or_retry(written)?;
        if let Some(member) = &self.member {
            let withdrawn = member.withdraw();
            self.or_retry(withdrawn)?;
        }
        self.unsynced.note_rewrite();
        self.checkpoints.forget_resume();
        self.moves.announce();
        Ok(())
    }

    /// Whether a background sync has failed, which the next flush reports.
    #[doc(hidden)]
    pub fn has_failed_in_background(&self) -> bool {
        self.failure().is_none() && self.member.as_ref().is_some_and(|one| one.failure().is_some())
    }
}
