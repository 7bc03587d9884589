//! Preallocation: zeros after the last batch of the active segment, for later appends to overwrite.
//!
//! Syncing a file that has grown also writes its new length, which costs an extra commit of the
//! file system's journal. If batches are synced one by one, zeros are therefore written ahead of
//! them, so that most syncs leave the length unchanged. The zeros double the file's size, up to a
//! limit. For a large segment, disk blocks are also allocated ahead in large steps.
//!
//! Invariants:
//! - Only the active segment has such zeros, apart from what a crash left. A log that was
//!   closed has none.
//! - Reads stop at [`Segment::size`], which excludes the zeros once the log is recovered.

use super::segment::Segment;
use crate::batch::scan::{Scanner, Step, is_zero_filled};
use crate::error::{Error, is_descriptor_shortage, is_full};
use crate::limits::SEGMENT_AHEAD_BYTES_MAX;
use purlin_base::env::disk::DiskFile;
use purlin_base::limits::SEGMENT_PREALLOCATION_BYTES_MAX;
use purlin_base::types::Offset;
use std::io;

/// The segment size from which disk blocks are allocated ahead of the writes.
const SEGMENT_AHEAD_BYTES_MIN: u64 = 1024 * 1024;

/// Zeros are written only if they make room for at least this many appends as large as the latest
/// append.
const APPENDS_MIN: u64 = 4;

/// The most bytes that are allocated ahead of the end of a segment of this size.
pub(crate) fn preallocated_bytes_max(size: u64) -> u64 {
    if size < SEGMENT_AHEAD_BYTES_MIN { 0 } else { size.min(SEGMENT_AHEAD_BYTES_MAX) }
}

impl Segment {
    /// Writes bytes after the last batch. The caller then reports them to [`Self::note_batch`].
    /// `should_preallocate` allows zeros to be written after them. It is false for a log whose
    /// small flushes sync the write-ahead log instead of this file.
    pub(crate) fn write(&mut self, bytes: &[u8], should_preallocate: bool) -> io::Result<()> {
        let file = self.files.log_for_writing()?;
        self.preallocate_blocks(&*file, bytes.len() as u64);
        let written = file.write_all_at(bytes, self.size);
        // A file that could not be reopened has no partial write to truncate.
        let is_unopened = |error: &io::Error| {
            is_descriptor_shortage(error) || error.kind() == io::ErrorKind::NotFound
        };
        if written.as_ref().is_err_and(is_unopened) {
            return written;
        }
        let Err(error) =
            written.and_then(|()| self.preallocate(&*file, bytes.len() as u64, should_preallocate))
        else {
            return Ok(());
        };
        // What was written in part must not stay in the way of the next append.
        if let Err(second) = file.set_len(self.size) {
            return Err(io::Error::other(format!("{error}, then {second}")));
        }
        self.length = self.size;
        self.dirty = true;
        Err(error)
    }

    /// Allocates disk blocks for many writes at once: as many as the segment has already, up to a
    /// limit. Otherwise the files of logs that grow side by side would be fragmented.
    fn preallocate_blocks(&mut self, file: &dyn DiskFile, bytes: u64) {
        let end = self.size + bytes;
        let ahead = preallocated_bytes_max(end);
        if end > self.preallocated_end && ahead > 0 && self.files.try_claim_preallocation(ahead) {
            file.preallocate(self.size..end + ahead);
            self.preallocated_end = end + ahead;
        }
    }

    /// Writes zeros after bytes that have just been written, if they have made the file longer.
    fn preallocate(
        &mut self,
        file: &dyn DiskFile,
        written_bytes: u64,
        is_wanted: bool,
    ) -> io::Result<()> {
        let end = self.size + written_bytes;
        if end <= self.length {
            return Ok(());
        }
        self.length = end;
        let zero_bytes = end.min(SEGMENT_PREALLOCATION_BYTES_MAX);
        // A dirty segment has earlier appends that wait for the next sync. Those appends share the
        // cost of that sync, so zeros gain little.
        let is_worth_it = is_wanted && !self.dirty && zero_bytes >= APPENDS_MIN * written_bytes;
        if !is_worth_it || !self.files.try_deduct_space(zero_bytes) {
            return Ok(());
        }
        self.length += zero_bytes;
        match file.write_all_at(&vec![0; zero_bytes as usize], end) {
            // Preallocation is optional, so a full disk is no error.
            Err(error) if is_full(&error) => Ok(()),
            result => result,
        }
    }

    /// Removes the zeros that a crash left in a sealed segment, whose batches should end at the
    /// offset `next`. Other trailing bytes and missing batches are left for reads to detect.
    pub(crate) fn trim_sealed(&mut self, next: Offset) -> Result<(), Error> {
        // The next flush syncs the file in any case, because the last process may have removed the
        // zeros without a sync.
        self.dirty = true;
        let file = self.files.log().map_err(self.io())?;
        let start = self.scan_start(Offset(i64::MAX)).map_err(self.io())?;
        let mut scanner = Scanner::new(&*file, start, self.size);
        let mut last = self.base();
        let end = loop {
            match scanner.step().map_err(self.io())? {
                Step::Batch { header, .. } => last = header.next_offset(),
                Step::End => return Ok(()),
                Step::Invalid { position, .. } => break position,
            }
        };
        if last == next && is_zero_filled(&*file, end, self.size).map_err(self.io())? {
            self.size = end;
            self.trim().map_err(self.io())?;
        }
        Ok(())
    }

    /// Releases the preallocated space. The file needs a sync if [`Self::dirty`] is set afterwards.
    pub(crate) fn trim(&mut self) -> io::Result<()> {
        if self.length.max(self.preallocated_end) > self.size {
            self.files.log_for_writing()?.set_len(self.size)?;
            self.length = self.size;
            self.preallocated_end = 0;
            self.dirty = true;
        }
        Ok(())
    }
}
