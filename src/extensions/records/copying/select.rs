//! Verifies record batches for backups, restores and mirrors, and chooses the fetched batches that
//! have not been saved yet.

use purlin_base::protocol::records::{BatchError, BatchHeader, BatchIter};
use purlin_base::types::{Offset, TimestampMs};
use std::ops::Range;

/// The batches of one fetch response that belong in the backup.
#[derive(Debug, Default)]
pub struct Selection {
    /// The headers of the selected batches.
    pub headers: Vec<BatchHeader>,
    /// The position of the selected batches in the response.
    pub range: Range<usize>,
    /// Where the next fetch begins.
    pub next: Offset,
    /// Whether some of the wanted offsets below `next` have no record, as after compaction.
    pub has_gap: bool,
}

impl Selection {
    /// Counts the application's records, without control batches.
    pub fn records(&self) -> u64 {
        let batches = self.headers.iter().filter(|header| !header.is_control());
        batches.map(|header| u64::from(header.record_count.unsigned_abs())).sum()
    }

    pub fn max_timestamp(&self) -> TimestampMs {
        self.headers.iter().map(|header| header.max_timestamp).fold(TimestampMs::NONE, Ord::max)
    }

    /// Whether a selected batch at or after `offset` is a transaction marker.
    pub fn has_marker_from(&self, offset: Offset) -> bool {
        self.headers.iter().any(|header| header.is_control() && header.base_offset >= offset)
    }
}

/// Selects the complete batches in `bytes` that have `wanted` offsets. `saved` is the offset at
/// which the batches that were saved earlier end.
pub fn select(bytes: &[u8], saved: Offset, wanted: Range<Offset>) -> Result<Selection, BatchError> {
    let mut selection = Selection { next: wanted.start, ..Default::default() };
    for batch in BatchIter::new(bytes) {
        let batch = match batch {
            Err(BatchError::Truncated { .. } | BatchError::Magic(_))
                if selection.next > wanted.start =>
            {
                break;
            }
            batch => batch?.1,
        };
        let header = BatchHeader::parse_checked(batch)?;
        if header.next_offset() <= selection.next || header.last_offset_delta < 0 {
            return Err(BatchError::Malformed("its offsets are out of order"));
        }
        selection.has_gap |= header.base_offset.min(wanted.end) > selection.next;
        if header.base_offset >= wanted.end {
            selection.next = wanted.end;
            break;
        }
        selection.has_gap |= header.record_count <= header.last_offset_delta;
        selection.next = header.next_offset();
        selection.range.end += batch.len();
        let min_offset = selection.headers.last().map_or(saved, BatchHeader::next_offset);
        if header.base_offset >= min_offset {
            selection.headers.push(header);
        } else if header.record_count == 0 && selection.headers.is_empty() {
            // This batch is skipped. A repair of the source's log has replaced lost records with
            // one empty batch, which overlaps batches that are already saved.
            selection.range.start = selection.range.end;
        } else {
            return Err(BatchError::Malformed("it overlaps the batch before"));
        }
        if selection.next >= wanted.end {
            break;
        }
    }
    Ok(selection)
}

/// Checks saved batches, which must lie within `offsets`, and advances `offsets.start` past them.
/// Stops at a bad or incomplete batch, and returns the number of bytes before it. Fails if `bytes`
/// does not start with a valid batch.
pub fn check(bytes: &[u8], offsets: &mut Range<Offset>) -> Result<usize, BatchError> {
    let mut size = 0;
    loop {
        let checked = BatchHeader::parse_checked(&bytes[size..]).and_then(|header| {
            let is_within = header.base_offset >= offsets.start
                && header.last_offset_delta >= 0
                && header.next_offset() <= offsets.end;
            is_within.then_some(header).ok_or(BatchError::Malformed("its offsets are out of order"))
        });
        match checked {
            Ok(header) => {
                (size, offsets.start) = (size + header.total_bytes(), header.next_offset())
            }
            Err(error) if size == 0 => return Err(error),
            Err(_) => return Ok(size),
        }
    }
}

/// The batches that have any of these `offsets`, and the offset after them. The caller must have
/// verified `bytes`.
pub fn overlapping(bytes: &[u8], offsets: Range<Offset>) -> (&[u8], Option<Offset>) {
    let mut range = 0..0;
    let mut next = None;
    for (header, batch) in BatchIter::new(bytes).flatten() {
        if header.base_offset >= offsets.end {
            break;
        }
        range.end += batch.len();
        if header.next_offset() <= offsets.start {
            range.start = range.end;
        } else {
            next = Some(header.next_offset());
        }
    }
    (&bytes[range], next)
}
