//! Tracks the changes that a log's next flush must make durable, besides its dirty segments. It
//! also tracks the offset that the flush in flight may report as flushed.
//!
//! Invariants:
//! - A change stays noted here until a flush begins that covers it.
//! - The flush in flight does not mark any offset as flushed that was truncated since it began.

use purlin_base::env::disk::DiskFile;
use purlin_base::types::Offset;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct UnsyncedChanges {
    /// The bytes that were appended since the last flush began.
    bytes: u64,
    /// Files that need a sync, such as indexes and producer snapshots.
    files: Vec<Arc<dyn DiskFile>>,
    /// Whether this log has an unsynced entry in `epoch-starts`, the file that records where leader
    /// epochs begin.
    epochs: bool,
    /// Whether files were created or removed.
    dir_changed: bool,
    /// Whether the active segment was changed other than by an append, such as by a truncation.
    rewrite: bool,
    /// The highest flushed offset that the flush in flight may report.
    in_flight: Option<Offset>,
}

/// The changes that one flush makes durable.
pub(crate) struct FlushContents {
    /// The bytes that were appended since the previous flush began.
    pub(crate) bytes: u64,
    /// Whether the log's entry in `epoch-starts` needs a sync.
    pub(crate) epochs: bool,
    /// Whether files were created or removed, so that the directory needs a sync.
    pub(crate) dir_changed: bool,
}

impl UnsyncedChanges {
    pub(crate) fn note_append(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }

    pub(crate) fn note_files(&mut self, files: impl IntoIterator<Item = Arc<dyn DiskFile>>) {
        self.files.extend(files);
    }

    pub(crate) fn note_epoch(&mut self) {
        self.epochs = true;
    }

    pub(crate) fn note_dir_change(&mut self) {
        self.dir_changed = true;
    }

    pub(crate) fn note_rewrite(&mut self) {
        self.rewrite = true;
    }

    /// Drops the files that await a sync, because they were deleted.
    pub(crate) fn forget_files(&mut self) {
        self.files.clear();
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn has_dir_change(&self) -> bool {
        self.dir_changed
    }

    pub(crate) fn has_files_or_dir_change(&self) -> bool {
        self.dir_changed || !self.files.is_empty()
    }

    /// Returns the number of appended bytes if the log has only been appended to. A flush can then
    /// write an entry to the write-ahead log, and need not sync the log's own files.
    pub(crate) fn only_appends(&self) -> Option<u64> {
        (!self.rewrite && !self.has_files_or_dir_change()).then_some(self.bytes)
    }

    /// Takes the files that await a sync, for a flush that syncs the segments too.
    pub(crate) fn take_files(&mut self) -> Vec<Arc<dyn DiskFile>> {
        self.rewrite = false;
        std::mem::take(&mut self.files)
    }

    /// Hands the noted changes to a new flush, which covers the log up to `end`.
    pub(crate) fn begin_flush(&mut self, end: Offset) -> FlushContents {
        purlin_base::dev_assert!(
            self.in_flight.is_none() && self.files.is_empty() && !self.rewrite
        );
        let Self { bytes, epochs, dir_changed, .. } =
            std::mem::replace(self, Self { in_flight: Some(end), ..Self::default() });
        FlushContents { bytes, epochs, dir_changed }
    }

    /// Undoes [`Self::begin_flush`], for a flush of nothing but appends.
    pub(crate) fn abandon_flush(&mut self, bytes: u64, epochs: bool) {
        self.in_flight = None;
        self.bytes += bytes;
        self.epochs |= epochs;
    }

    /// The highest offset that the flush in flight may report, or `None` if no flush is in flight.
    pub(crate) fn in_flight(&self) -> Option<Offset> {
        self.in_flight
    }

    /// Notes that the log was truncated to `end`, which limits what the flush in flight may report.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.in_flight = self.in_flight.map(|offset| offset.min(end));
    }

    /// Ends the flush in flight, and returns the highest offset that it may report as flushed.
    pub(crate) fn end_flush(&mut self) -> Option<Offset> {
        self.in_flight.take()
    }
}
