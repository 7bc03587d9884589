//! Tracks what a log's own checkpoint files hold: the leader epochs, and the recovery checkpoint.
//!
//! Invariants:
//! - At most one job writes them at a time.
//! - The checksum is that of the epochs' file as it was last read or completely written.

use super::config::AbortedTransaction;
use super::index::TimeEntry;
use super::producers::Producers;
use purlin_base::types::Offset;

#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    is_writing: bool,
    /// Zero while there is no file.
    epochs_crc: u32,
    /// Segment and position of the newest recovery checkpoint.
    resume: Option<(Offset, u64)>,
}

impl Checkpoints {
    pub(super) fn is_writing(&self) -> bool {
        self.is_writing
    }

    pub(super) fn begin_writing(&mut self) {
        purlin_base::dev_assert!(!self.is_writing);
        self.is_writing = true;
    }

    pub(super) fn end_writing(&mut self) {
        self.is_writing = false;
    }

    pub(super) fn epochs_crc(&self) -> u32 {
        self.epochs_crc
    }

    pub(super) fn note_epochs(&mut self, content: &[u8]) {
        self.epochs_crc = crc32c::crc32c(content);
    }

    /// Where a recovery would begin to read the segment at `base`.
    pub(super) fn resume_position(&self, base: Offset) -> u64 {
        self.resume.filter(|(segment, _)| *segment == base).map_or(0, |(_, position)| position)
    }

    pub(super) fn note_resume(&mut self, base: Offset, position: u64) {
        self.resume = Some((base, position));
    }

    pub(super) fn forget_resume(&mut self) {
        self.resume = None;
    }
}

/// A verified checkpoint.
#[derive(Debug)]
pub(super) struct Resume {
    /// Position and offset of the first batch to read.
    pub(super) cursor: (u64, Offset),
    pub(super) max: TimeEntry,
    pub(super) index_entries: [u64; 2],
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) producers: Producers,
}
