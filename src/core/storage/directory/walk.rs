//! Iterates over a segment's batches and verifies each. After corrupt bytes, it searches for the
//! next intact batch.
//!
//! A batch is intact if its checksum is right and its base offset, which the checksum omits, agrees
//! with its neighbours or the gap index. Everything between two intact batches is a [`Hole`].
//!
//! The gap index is a file with a row for each batch next to offsets that compaction removed. A
//! placeholder is a header that was written over a corrupt range, so that readers step over it.

use super::gap_index::GapIndex;
use crate::batch::placeholder::is_placeholder;
use crate::batch::scan::Scanner;
use crate::limits::SCAN_BUFFER_BYTES;
use crate::state::epochs::{has_wrong_epoch, successor_confirms_epoch};
use purlin_base::env::disk::DiskFile;
use purlin_base::limits::STORED_BATCH_BYTES_MAX;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{LeaderEpoch, Offset};
use std::io;
use std::ops::Range;

pub(crate) const HEADER_BYTES: u64 = BatchHeader::SIZE as u64;
/// Position of the format version in a batch header.
pub(crate) const MAGIC_AT: usize = 16;
/// A larger batch is verified in pieces, since many logs may be recovered at once.
const BUFFERED_BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;

/// What is known about the offset at which a segment ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum End {
    /// The next segment begins here, so the last batch ends here.
    Sealed(Offset),
    /// The open log ends here.
    Active(Offset),
    /// Recovery has not yet found where the segment ends.
    Unknown {
        /// An offset at which a batch ended when the log was flushed.
        flushed: Option<Offset>,
        offset_gaps: OffsetGaps,
    },
}

/// What is known about the gaps that compaction leaves in a log's offsets.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OffsetGaps {
    /// The log has no gaps.
    Impossible,
    /// Every flushed gap has its rows in the gap index, because a flush syncs both the segment and
    /// that index. An unflushed batch after a gap without rows may be rejected. That loses nothing,
    /// because other replicas have what was acknowledged.
    InGapIndex,
    /// Any batch may follow a gap.
    Possible,
}

impl End {
    pub(crate) const UNKNOWN: Self =
        Self::Unknown { flushed: None, offset_gaps: OffsetGaps::Possible };

    pub(crate) fn offset(self) -> Option<Offset> {
        match self {
            Self::Sealed(end) | Self::Active(end) => Some(end),
            Self::Unknown { .. } => None,
        }
    }
}

/// The bounds of one segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent {
    pub(crate) base: Offset,
    pub(crate) size: u64,
    pub(crate) end: End,
}

impl Extent {
    /// No batch of the segment ends above this: indexes hold 31-bit relative offsets.
    fn offset_limit(&self) -> Offset {
        Offset(self.base.0.saturating_add(1 << 31))
    }
}

/// Bytes that are no intact batch, and the offsets that they may have held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hole {
    /// The hole's positions in the file. The range is empty where the file is too short, or the
    /// next segment is missing.
    pub(crate) bytes: Range<u64>,
    /// The offsets that are missing. The range is empty for bytes after the last batch, unless the
    /// segment is known to reach further.
    pub(crate) offsets: Range<Offset>,
    /// Whether a placeholder header covers the hole's bytes.
    pub(crate) has_placeholder: bool,
}

impl Hole {
    /// Describes the hole for a reader's error message.
    pub(crate) fn describe(&self) -> String {
        format!("records are corrupt or missing; the next readable offset is {}", self.offsets.end)
    }
}

/// What a walk finds at one position.
#[derive(Debug)]
pub(crate) enum Item {
    Batch { position: u64, header: BatchHeader },
    Hole(Hole),
}

/// Iterates over the intact batches and the holes of one segment.
pub(crate) struct Walker<'a> {
    source: Scanner<'a>,
    extent: Extent,
    position: u64,
    /// The offset after the last item.
    next_offset: Offset,
    gaps: GapIndex,
    /// The start offset of each leader epoch, against which batches are checked. It is empty if
    /// epochs are not checked.
    epochs: &'a [(LeaderEpoch, Offset)],
    /// The position of the last batch that was rejected only because its gap has no row.
    missing_gap_row_at: Option<u64>,
}

impl<'a> Walker<'a> {
    pub(crate) fn new(file: &'a dyn DiskFile, extent: Extent) -> Self {
        Self::resume(file, extent, (0, extent.base))
    }

    /// Continues from an earlier walk's [`Self::cursor`].
    pub(crate) fn resume(file: &'a dyn DiskFile, extent: Extent, cursor: (u64, Offset)) -> Self {
        let (position, next_offset) = cursor;
        Self {
            source: Scanner::new(file, position, extent.size),
            extent,
            position,
            next_offset,
            gaps: GapIndex::default(),
            epochs: &[],
            missing_gap_row_at: None,
        }
    }

    /// Also rejects a batch whose leader epoch differs from the one that `epochs` gives for its
    /// offset, as may happen in an older copy of the file. The batch is accepted if the next one
    /// has the right epoch, which shows that only the field is corrupt.
    pub(crate) fn with_required_epochs(self, epochs: &'a [(LeaderEpoch, Offset)]) -> Self {
        Self { epochs, ..self }
    }

    /// Also compares base offsets with the segment's gap index.
    pub(crate) fn with_gap_index(self, gaps: GapIndex) -> Self {
        Self { gaps, ..self }
    }

    /// Starts at zero, or at a batch whose offset an index entry has confirmed.
    pub(crate) fn at(file: &'a dyn DiskFile, extent: Extent, position: u64) -> io::Result<Self> {
        let mut walker = Self::new(file, extent);
        if position > 0
            && let Some(header) = walker.header(position)?
        {
            (walker.position, walker.next_offset) = (position, header.base_offset);
        }
        Ok(walker)
    }

    /// The position and the offset after the last item.
    pub(crate) fn cursor(&self) -> (u64, Offset) {
        (self.position, self.next_offset)
    }

    /// Returns the next batch or hole, or `None` at the end of the segment.
    pub(crate) fn step(&mut self) -> io::Result<Option<Item>> {
        let (position, from) = self.cursor();
        let mut has_placeholder = false;
        if position >= self.extent.size {
            match self.extent.end {
                End::Sealed(end) if from < end && end <= self.extent.offset_limit() => {
                    self.next_offset = end
                }
                _ => return Ok(None),
            }
        } else if let Some(header) = self.intact_header_at(position)? {
            self.position += header.total_bytes() as u64;
            self.next_offset = header.next_offset();
            has_placeholder = is_placeholder(&header);
            if !has_placeholder {
                return Ok(Some(Item::Batch { position, header }));
            }
        } else {
            let end =
                self.extent.end.offset().unwrap_or(from).min(self.extent.offset_limit()).max(from);
            (self.position, self.next_offset) =
                self.resynchronise()?.unwrap_or((self.extent.size, end));
        }
        let bytes = position..self.position;
        let offsets = from..self.next_offset;
        Ok(Some(Item::Hole(Hole { bytes, offsets, has_placeholder })))
    }

    /// The next intact batch and its position.
    pub(crate) fn next_batch(&mut self) -> io::Result<Option<(u64, BatchHeader)>> {
        while let Some(item) = self.step()? {
            if let Item::Batch { position, header } = item {
                return Ok(Some((position, header)));
            }
        }
        Ok(None)
    }

    /// The first item that ends after `target`.
    pub(crate) fn seek(&mut self, target: Offset) -> io::Result<Option<Item>> {
        while let Some(item) = self.step()? {
            if self.next_offset > target {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    /// `count` bytes, or fewer where the segment ends.
    pub(crate) fn bytes(&mut self, position: u64, count: usize) -> io::Result<&[u8]> {
        match self.extent.size.saturating_sub(position).min(count as u64) {
            0 => Ok(&[]),
            count => self.source.bytes(position, count as usize),
        }
    }

    /// Whether the hole begins with a batch that was rejected only because the gap index has no row
    /// for it.
    pub(crate) fn lacks_only_gap_row(&self, hole: &Hole) -> bool {
        self.missing_gap_row_at == Some(hole.bytes.start)
    }

    /// Frees the memory that [`Self::bytes`] took.
    pub(crate) fn free_buffer(&mut self) {
        self.source.free_buffer();
    }

    fn header(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        Ok(BatchHeader::parse(self.bytes(position, BatchHeader::SIZE)?).ok())
    }

    /// The header of the intact batch or placeholder at a position.
    fn intact_header_at(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        let Some(header) = self.header(position)? else { return Ok(None) };
        let bytes = header.total_bytes();
        let after = position + bytes as u64;
        let in_bounds = after <= self.extent.size
            && header.base_offset >= self.next_offset
            && header.last_offset_delta >= 0
            && header.next_offset() <= self.extent.offset_limit();
        let is_intact = in_bounds
            && (is_placeholder(&header)
                || (bytes <= STORED_BATCH_BYTES_MAX
                    && self.has_right_checksum(&header, position)?
                    && self.has_expected_offset_and_epoch(&header, position)?));
        Ok(is_intact.then_some(header))
    }

    fn has_right_checksum(&mut self, header: &BatchHeader, position: u64) -> io::Result<bool> {
        let bytes = header.total_bytes();
        if bytes <= BUFFERED_BATCH_BYTES_MAX {
            return Ok(BatchHeader::parse_checked(self.bytes(position, bytes)?).is_ok());
        }
        let covered = position + BatchHeader::CRC_COVERS_FROM as u64..position + bytes as u64;
        Ok(self.checksum(0, covered)? == header.crc)
    }

    fn has_expected_offset_and_epoch(
        &mut self,
        header: &BatchHeader,
        position: u64,
    ) -> io::Result<bool> {
        if has_wrong_epoch(self.epochs, header) {
            let successor = self.header(position + header.total_bytes() as u64)?;
            if !successor_confirms_epoch(self.epochs, successor) {
                return Ok(false);
            }
        }
        match self.gaps.confirms(position, header) {
            Some(is_right) => Ok(is_right
                && self.extent.end.offset().is_none_or(|end| {
                    header.base_offset == self.next_offset || header.next_offset() <= end
                })),
            None => {
                Ok(header.base_offset == self.next_offset || self.is_gap_real(header, position)?)
            }
        }
    }

    /// Whether a gap in offsets before this batch is real, rather than a corrupt base offset.
    fn is_gap_real(&mut self, header: &BatchHeader, position: u64) -> io::Result<bool> {
        let end = header.next_offset();
        if self.extent.end.offset().is_some_and(|bound| end > bound) {
            return Ok(false);
        }
        let end_without_gap = self.next_offset.plus(end.since(header.base_offset));
        // The next batch's base offset tells whether this batch ends at `end` or at
        // `end_without_gap`. If it lies below both, it is torn or corrupt itself, and is ignored.
        if let Some(successor) = self.header(position + header.total_bytes() as u64)?
            && successor.base_offset >= end_without_gap
        {
            return Ok(successor.base_offset >= end);
        }
        let follows_hole = position > self.position;
        Ok(match self.extent.end {
            End::Unknown { flushed, offset_gaps } if !follows_hole && flushed != Some(end) => {
                match offset_gaps {
                    OffsetGaps::Impossible => false,
                    // Either the base offset is corrupt, or the batch was never flushed.
                    OffsetGaps::InGapIndex
                        if flushed.is_none_or(|flushed| flushed <= self.next_offset) =>
                    {
                        self.missing_gap_row_at = Some(position);
                        false
                    }
                    OffsetGaps::InGapIndex | OffsetGaps::Possible => {
                        flushed != Some(end_without_gap) || flushed == Some(header.base_offset)
                    }
                }
            }
            _ => true,
        })
    }

    /// Position and base offset of the first intact batch after a bad one.
    ///
    /// A record's value may itself contain a batch. So if the bad batch still has its header, a
    /// candidate inside it counts only if the checksum proves that its length field was wrong.
    fn resynchronise(&mut self) -> io::Result<Option<(u64, Offset)>> {
        let corrupt_header =
            self.header(self.position)?.filter(|header| header.base_offset == self.next_offset);
        let corrupt_end =
            self.position + corrupt_header.as_ref().map_or(0, |header| header.total_bytes() as u64);
        let mut crc = 0;
        let mut crc_upto = self.position + BatchHeader::CRC_COVERS_FROM as u64;
        let mut at = self.position + HEADER_BYTES;
        while let Some(candidate) = self.next_magic(at)? {
            at = candidate + 1;
            let Some(header) = self.intact_header_at(candidate)? else { continue };
            if header.base_offset == self.next_offset {
                continue;
            }
            let is_real = match &corrupt_header {
                Some(corrupt_header)
                    if candidate < corrupt_end && corrupt_header.record_count > 0 =>
                {
                    crc = self.checksum(crc, crc_upto..candidate)?;
                    crc_upto = candidate;
                    crc == corrupt_header.crc
                }
                _ => {
                    candidate == corrupt_end || self.has_plausible_successor(candidate, &header)?
                }
            };
            if is_real {
                return Ok(Some((candidate, header.base_offset)));
            }
        }
        Ok(None)
    }

    /// The first position from `at` on where a header would have the right format version.
    fn next_magic(&mut self, mut at: u64) -> io::Result<Option<u64>> {
        loop {
            let window = self.bytes(at, SCAN_BUFFER_BYTES / 64)?;
            if window.len() < BatchHeader::SIZE {
                return Ok(None);
            }
            match window[MAGIC_AT..].iter().position(|byte| *byte == 2) {
                Some(index) => return Ok(Some(at + index as u64)),
                None => at += (window.len() - MAGIC_AT) as u64,
            }
        }
    }

    /// Whether what follows this batch looks like the end of the segment, another header or
    /// unwritten space.
    fn has_plausible_successor(&mut self, position: u64, header: &BatchHeader) -> io::Result<bool> {
        let after = self.bytes(position + header.total_bytes() as u64, BatchHeader::SIZE)?;
        Ok(after.len() < BatchHeader::SIZE
            || after[MAGIC_AT] == 2
            || after[8..=MAGIC_AT].iter().all(|byte| *byte == 0)
            || after.starts_with(&header.next_offset().0.to_be_bytes()))
    }

    fn checksum(&mut self, mut crc: u32, bytes: Range<u64>) -> io::Result<u32> {
        for at in bytes.clone().step_by(SCAN_BUFFER_BYTES) {
            let count = (bytes.end - at).min(SCAN_BUFFER_BYTES as u64) as usize;
            crc = crc32c::crc32c_append(crc, self.bytes(at, count)?);
        }
        Ok(crc)
    }
}
