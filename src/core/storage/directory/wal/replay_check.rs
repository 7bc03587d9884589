//! Keeps outdated entries of the write-ahead log from being replayed over a log's newer batches.
//!
//! Before a log is truncated or compacted, it writes a cancellation, which voids its earlier
//! entries. That can be lost if the end of the write-ahead log is damaged. The earlier entries then
//! describe batches that are gone, and other batches may lie in their place.
//!
//! A *history* is one sequence of a log's batches. A truncation or compaction starts another. A
//! `Mutant` is a deliberate bug that tests can switch on.

use super::scan::StoredEntry;
use crate::batch::scan::{Scanner, Step};
use crate::directory::walk::{End, Extent, OffsetGaps, Walker};
use crate::durability::offsets::DurableOffsets;
use crate::file::access::{FileKind, path_of};
use crate::file::index::{Entry as _, PositionEntry, last_where};
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::limits::STORED_BATCH_BYTES_MAX;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::io;
use std::ops::Range;
use std::path::Path;

/// The segment that entries would be replayed into.
pub(super) struct ReplayTarget<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) dir: &'a Path,
    /// The segment's base offset.
    pub(super) base: Offset,
    pub(super) file: &'a dyn DiskFile,
    /// The size of `file`, in bytes.
    pub(super) length: u64,
}

impl ReplayTarget<'_> {
    /// How many of `entries` may be replayed. `next` is the base offset of the following segment,
    /// and `durable` is the log's row in the file `durable-offsets`.
    ///
    /// If the entries belong to an earlier history, their cancellation was lost. A segment is
    /// synced before its entries are cancelled, so none of them is needed then. In that case, only
    /// the leading entries whose bytes the segment already has are counted.
    pub(super) fn replayable_count(
        &self,
        entries: &[StoredEntry],
        next: Option<Offset>,
        durable: Option<DurableOffsets>,
    ) -> io::Result<usize> {
        if Mutant::ReplayOverwritesBatches.is_active() {
            return self.mutant_replayable_count(entries);
        }
        let mut matching_count = 0;
        for entry in entries {
            // `first_batch` is `None` if the entry's own batches are corrupt.
            if entry.first_batch.is_some() && self.differs(entry, entry.segment_byte_range())? {
                break;
            }
            matching_count += 1;
        }
        let overruns =
            entries.last().zip(next).is_some_and(|(last, next)| last.location.upto > next);
        let is_stale = matching_count < entries.len()
            && (overruns || self.holds_other_history(&entries[matching_count..], durable)?);
        Ok(if is_stale { matching_count } else { entries.len() })
    }

    /// The offset after the last intact batch.
    pub(super) fn end_offset(&self) -> io::Result<Offset> {
        let mut walker = self.walk_to(self.length, End::UNKNOWN)?;
        while walker.next_batch()?.is_some() {}
        Ok(walker.cursor().1)
    }

    /// Whether writing `entries` would change an intact batch, or continue another history.
    fn holds_other_history(
        &self,
        entries: &[StoredEntry],
        durable: Option<DurableOffsets>,
    ) -> io::Result<bool> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(false) };
        let end =
            End::Unknown { flushed: Some(first.location.from), offset_gaps: OffsetGaps::Possible };
        let mut walker = self.walk_to(first.location.position, end)?;
        while let Some((position, header)) = walker.next_batch()?
            && position < last.segment_byte_range().end
        {
            let bytes = position..position + header.total_bytes() as u64;
            if bytes.end == first.location.position && is_of_later_history(&header, first, durable)
            {
                return Ok(true);
            }
            let from =
                entries.partition_point(|entry| entry.segment_byte_range().end <= bytes.start);
            let overlapping =
                entries[from..].iter().take_while(|entry| entry.location.position < bytes.end);
            for entry in overlapping.filter(|entry| entry.first_batch.is_some()) {
                if self.would_replace(entry, &header, bytes.clone())? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether `entry` has something else where the intact batch `existing` lies.
    fn would_replace(
        &self,
        entry: &StoredEntry,
        existing: &BatchHeader,
        bytes: Range<u64>,
    ) -> io::Result<bool> {
        let covered = entry.segment_byte_range();
        let overlap = bytes.start.max(covered.start)..bytes.end.min(covered.end);
        if !self.differs(entry, overlap.clone())? {
            return Ok(false);
        }
        // No checksum covers a batch's offset and epoch, so replay may correct them. A logged batch
        // with the same checksum and the same or a newer epoch holds the same records, so it does
        // not count as a replacement.
        let at = entry.bytes.start + (overlap.start - covered.start);
        let logged = Scanner::new(&*entry.file, at, entry.bytes.end).step()?;
        Ok(!matches!(logged, Step::Batch { header } if overlap == bytes
            && header.crc == existing.crc
            && header.leader_epoch >= existing.leader_epoch))
    }

    /// Whether the segment lacks some of the bytes that `entry` has for these positions.
    fn differs(&self, entry: &StoredEntry, bytes: Range<u64>) -> io::Result<bool> {
        let count = (bytes.end - bytes.start) as usize;
        let mut stored = vec![0; count];
        let mut logged = vec![0; count];
        entry
            .file
            .read_at(&mut logged, entry.bytes.start + (bytes.start - entry.location.position))?;
        Ok(self.file.read_at(&mut stored, bytes.start)? < count || stored != logged)
    }

    /// Starts a walk at a batch before `position`. The offset index lets it skip most of the
    /// segment.
    fn walk_to(&self, position: u64, end: End) -> io::Result<Walker<'_>> {
        let index = self.disk.open(&path_of(self.dir, self.base, FileKind::Index), OpenMode::Read);
        let hint = index.and_then(|index| {
            let count = index.len()? / PositionEntry::SIZE as u64;
            last_where(&*index, self.base, count, |entry: PositionEntry| entry.position < position)
        });
        let mut start = 0;
        if let Ok(Some(hint)) = hint
            && let Step::Batch { header } =
                Scanner::new(self.file, hint.position, self.length).step()?
            && header.last_offset() == hint.offset
        {
            start = hint.position;
        }
        Walker::at(self.file, Extent { base: self.base, size: self.length, end }, start)
    }

    /// The deliberate bug of a mutant, for testing the tests: only the first batch of each entry is
    /// compared.
    fn mutant_replayable_count(&self, entries: &[StoredEntry]) -> io::Result<usize> {
        for (index, entry) in entries.iter().enumerate() {
            let position = entry.location.position;
            let mut scanner = Scanner::new(self.file, position, self.length);
            if let (Some((crc, epoch)), Step::Batch { header }) =
                (entry.first_batch, scanner.step()?)
                && (header.crc != crc || header.leader_epoch > epoch)
                && header.total_bytes() <= STORED_BATCH_BYTES_MAX
                && BatchHeader::parse_checked(scanner.bytes(position, header.total_bytes())?)
                    .is_ok()
            {
                return Ok(index);
            }
        }
        Ok(entries.len())
    }
}

/// Whether the batch that ends where `entry` begins is of a later history. A newer leader epoch in
/// the batch counts as proof only if the file `durable-offsets` also records a newer epoch. No
/// checksum covers that field, so one flipped bit in it would otherwise discard acknowledged
/// entries.
fn is_of_later_history(
    batch: &BatchHeader,
    entry: &StoredEntry,
    durable: Option<DurableOffsets>,
) -> bool {
    let is_confirmed = durable.is_some_and(|durable| durable.last_epoch > entry.location.epoch);
    batch.next_offset() > entry.location.from
        || (is_confirmed && batch.leader_epoch > entry.location.epoch)
}
