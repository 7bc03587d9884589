//! Compares a segment's offset and time index with its batches during a scrub, which is the scan
//! that checks a log for corruption.
//!
//! A lookup checks only the entry that it uses, and cannot tell whether a time entry really has the
//! largest timestamp up to its offset. Only a scan of all batches can check that. Missing entries
//! are no fault: they only make a lookup slower.

use crate::directory::segment_files::SegmentFiles;
use crate::directory::walk::{End, Extent, Item};
use crate::error::is_shortage;
use crate::file::access::FileKind;
use crate::file::index::{Entry, PositionEntry, TimeEntry, decode_all};
use purlin_base::types::{Offset, TimestampMs};
use std::collections::VecDeque;
use std::io;

/// The progress of comparing one segment's indexes with its batches.
pub(crate) struct IndexCheck {
    /// The entries of the offset index that no batch has matched yet.
    positions: VecDeque<PositionEntry>,
    /// The entries of the time index that no batch has matched yet.
    times: VecDeque<TimeEntry>,
    /// The largest timestamp of the batches so far.
    max: TimestampMs,
    /// Entries at or above this offset are not checked, because they may have been appended since
    /// the scrub began.
    end: Offset,
    /// Whether reading an index failed, other than for lack of file descriptors or memory.
    is_unreadable: bool,
    /// Whether the scrub has met a corrupt range in the segment.
    has_holes: bool,
}

fn read<E: Entry>(files: &SegmentFiles, kind: FileKind, size: u64) -> io::Result<VecDeque<E>> {
    let file = files.index(kind)?;
    // A valid index is smaller than its segment, so the segment's `size` bounds the allocation.
    let mut bytes = vec![0; file.len()?.min(size) as usize];
    let count = file.read_at(&mut bytes, 0)?;
    Ok(decode_all(&bytes[..count], files.base).into())
}

impl IndexCheck {
    /// Reads both indexes. `extent` gives the segment's size and end.
    pub(crate) fn load(files: &SegmentFiles, extent: Extent) -> Self {
        let positions = read(files, FileKind::Index, extent.size);
        let times = read(files, FileKind::TimeIndex, extent.size);
        let mut errors = positions.as_ref().err().into_iter().chain(times.as_ref().err());
        let is_unreadable = errors.any(|error| !is_shortage(error));
        let is_sealed = matches!(extent.end, End::Sealed(_));
        Self {
            positions: positions.unwrap_or_default(),
            times: times.unwrap_or_default(),
            max: TimestampMs::NONE,
            end: extent.end.offset().filter(|_| !is_sealed).unwrap_or(Offset(i64::MAX)),
            is_unreadable,
            has_holes: false,
        }
    }

    /// Takes the segment's next batch or corrupt range, and drops the entries that match it.
    pub(crate) fn observe(&mut self, item: &Item) {
        let Item::Batch { position, header } = item else {
            self.has_holes = true;
            return;
        };
        let offset = header.last_offset();
        if self.positions.front() == Some(&PositionEntry { offset, position: *position }) {
            self.positions.pop_front();
        }
        let timestamp = header.max_timestamp;
        if timestamp > self.max && self.times.front() == Some(&TimeEntry { timestamp, offset }) {
            self.times.pop_front();
        }
        // Empty batches are skipped. When compaction removes all records of a batch, it does not
        // index that batch's timestamp.
        if header.record_count > 0 {
            self.max = self.max.max(timestamp);
        }
    }

    /// Whether an index is unreadable or has an entry that matched no batch. It is false for a
    /// segment with a corrupt range, whose repair rebuilds both indexes anyway.
    pub(crate) fn is_wrong(&self) -> bool {
        let offsets = self.positions.iter().map(|entry| entry.offset);
        let mut offsets = offsets.chain(self.times.iter().map(|entry| entry.offset));
        !self.has_holes && (self.is_unreadable || offsets.any(|offset| offset < self.end))
    }
}
