//! Tracks what a log's two checkpoint files hold. One has the leader epochs. The other, the
//! recovery checkpoint, lets recovery resume at a position inside a segment.
//!
//! Invariants:
//! - At most one background job writes the files at a time.
//! - `epochs_crc` is the checksum of the leader epoch checkpoint as that file was last read or
//!   completely written.

use super::producers::Producers;
use crate::config::AbortedTransaction;
use crate::file::index::TimeEntry;
use purlin_base::types::Offset;

/// What is known of one log's checkpoint files.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    is_writing: bool,
    /// The checksum of the leader epoch checkpoint, or zero while there is no file.
    epochs_crc: u32,
    /// Segment and position of the newest recovery checkpoint.
    resume: Option<(Offset, u64)>,
}

impl Checkpoints {
    pub(crate) fn is_writing(&self) -> bool {
        self.is_writing
    }

    pub(crate) fn begin_writing(&mut self) {
        purlin_base::dev_assert!(!self.is_writing);
        self.is_writing = true;
    }

    pub(crate) fn end_writing(&mut self) {
        self.is_writing = false;
    }

    pub(crate) fn epochs_crc(&self) -> u32 {
        self.epochs_crc
    }

    /// Records that the leader epoch checkpoint now has this content.
    pub(crate) fn note_epochs(&mut self, content: &[u8]) {
        self.epochs_crc = crc32c::crc32c(content);
    }

    /// Where a recovery would begin to read the segment at `base`.
    pub(crate) fn resume_position(&self, base: Offset) -> u64 {
        self.resume.filter(|(segment, _)| *segment == base).map_or(0, |(_, position)| position)
    }

    /// Records that the recovery checkpoint is at byte `position` of the segment at `base`.
    pub(crate) fn note_resume(&mut self, base: Offset, position: u64) {
        self.resume = Some((base, position));
    }

    pub(crate) fn forget_resume(&mut self) {
        self.resume = None;
    }
}

/// A verified recovery checkpoint: the state from which recovery resumes inside a segment.
#[derive(Debug)]
pub(crate) struct RecoveryCheckpoint {
    /// Position and offset of the first batch to read.
    pub(crate) cursor: (u64, Offset),
    /// The segment's largest timestamp before `cursor`.
    pub(crate) max: TimeEntry,
    /// The numbers of entries that the offset index and the time index had at `cursor`.
    pub(crate) index_entries: [u64; 2],
    /// The segment's aborted transactions that end before `cursor`.
    pub(crate) aborted: Vec<AbortedTransaction>,
    /// The state of the producers at `cursor`.
    pub(crate) producers: Producers,
}
