//! Closes a log so that the next open has little to scan, and frees the preallocated disk space of
//! an idle log.

use super::log::Log;
use crate::error::Error;
use purlin_base::types::Offset;
use std::io;

impl Log {
    /// Whether the whole log is intact, and durable in its segment files, without relying on the
    /// write-ahead log.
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
        // Completes any replacement of segments, whose old files could otherwise come back.
        self.editor().finish_replacement()?;
        let active = self.segments.active();
        let indexes = active.finish().map_err(active.io())?;
        self.unsynced.note_files(indexes);
        self.derived().write_snapshot()?;
        if self.epochs.dirty {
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
    pub fn release_unused(&mut self) -> io::Result<()> {
        if self.failure().is_some() || self.segments().unused_bytes() == 0 {
            return Ok(());
        }
        let active = self.segments.active();
        // Trimming marks the segment as dirty. That is undone, because no batch changes.
        let was_dirty = active.dirty;
        active.trim().map(|()| active.dirty = was_dirty)
    }
}
