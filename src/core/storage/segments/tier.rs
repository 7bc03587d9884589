//! Queries about the local segments that tiered storage needs. The log itself knows nothing of the
//! remote tier.

use super::list::Segments;
use crate::error::Error;
use purlin_base::types::{Offset, TimestampMs};

/// Where an offset lies in the files.
#[derive(Debug, Clone, Copy)]
pub struct SegmentPosition {
    pub offset: Offset,
    /// The base offset of the segment.
    segment: Offset,
    /// The byte position in that segment.
    bytes: u64,
}

impl Segments {
    /// Finds where `offset` lies in the files, which may read the disk.
    pub fn position_of(&self, offset: Offset) -> Result<SegmentPosition, Error> {
        let segment = &self[self.index_of(offset)];
        let found = if offset < self.end() { segment.locate(offset)? } else { None };
        Ok(SegmentPosition {
            offset,
            segment: segment.base(),
            bytes: found.map_or(segment.size, |located| located.0),
        })
    }

    /// The bytes from a position to the log end.
    pub fn bytes_from(&self, position: SegmentPosition) -> u64 {
        let later = self.iter().rev().take_while(|segment| segment.base() >= position.segment);
        let skipped = |base| if base == position.segment { position.bytes } else { 0 };
        later.map(|segment| segment.size.saturating_sub(skipped(segment.base()))).sum()
    }

    /// The largest timestamp of the segments that begin below `offset`.
    pub fn max_timestamp_below(&self, offset: Offset) -> Result<TimestampMs, Error> {
        let mut earlier = self.iter().take_while(|segment| segment.base() < offset);
        earlier.try_fold(TimestampMs::NONE, |max, segment| Ok(max.max(segment.max()?.timestamp)))
    }
}
