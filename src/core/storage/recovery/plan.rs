//! The read-only half of recovery: finds the holes of a log, which are ranges of a segment without
//! intact batches, and decides what becomes of each.
//!
//! The decisions assume that a power loss leaves unsynced sectors as zeros or beyond the end of the
//! file, in any order. It never touches bytes below the flushed offset, and it does not flip bits.

use super::epoch_reader::UnverifiedBatch;
use super::hints::{OpenHints, Redundancy};
use crate::directory::gap_index::GapIndex;
use crate::directory::walk::{End, Extent, Hole, Item, MAGIC_AT, OffsetGaps, Walker};
use crate::durability::offsets::DurableOffsets;
use crate::limits::storage::CORRUPT_BATCH_OFFSETS_MAX;
use crate::segments::ledger::{CorruptRange, CorruptionKind};
use purlin_base::env::disk::DiskFile;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::records::{BatchHeader, Compression};
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::io;

const SECTOR_BYTES: u64 = 512;

/// What is known from outside the segments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Evidence {
    /// The offset below which everything was durable.
    pub(crate) flushed: Option<Offset>,
    /// Whether `flushed` was recorded with every flush, rather than by a periodic checkpoint.
    is_flushed_exact: bool,
    /// Whether other replicas can supply records that this log loses.
    pub(crate) redundancy: Redundancy,
    /// Whether compaction may have left gaps between the batches' offsets.
    offset_gaps: OffsetGaps,
}

impl Evidence {
    pub(crate) fn new(
        hints: &OpenHints,
        durable: Option<DurableOffsets>,
        offset_gaps: OffsetGaps,
    ) -> Self {
        let flushed = durable.map(|durable| durable.flushed).or(hints.flushed_checkpoint);
        Self {
            flushed,
            is_flushed_exact: durable.is_some(),
            redundancy: hints.redundancy,
            offset_gaps,
        }
    }

    /// What is known about a segment's end offset. `next` is the base offset of the next segment,
    /// if there is one.
    pub(crate) fn end(&self, next: Option<Offset>) -> End {
        next.map_or(
            End::Unknown { flushed: self.flushed, offset_gaps: self.offset_gaps },
            End::Sealed,
        )
    }
}

/// A hole of the segment that begins at `base`.
#[derive(Debug, Clone)]
pub(crate) struct SegmentHole {
    pub(crate) base: Offset,
    pub(crate) hole: Hole,
    hole_kind: HoleKind,
}

/// The likely cause of a hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HoleKind {
    /// An interrupted write explains it.
    Torn,
    /// A batch was written completely, and was corrupted later. The value estimates how many
    /// offsets it spanned.
    Corrupted(i64),
    /// The bytes look neither like a batch nor like an interrupted write.
    Garbage,
}

/// What recovery does about one hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Bytes after the last batch of a complete segment: remove them.
    Trim,
    /// Durable records are corrupt. A placeholder header is written over them, which keeps their
    /// offsets until they are repaired.
    Isolate,
    /// The records may never have been durable, and no peer can supply them: let readers skip them.
    Skip(CorruptionKind),
    /// End the log here.
    Truncate,
}

/// What recovery has to do, as decided by a scan.
#[derive(Debug)]
pub(crate) struct Plan {
    /// In log order. Nothing follows [`Action::Truncate`].
    pub(crate) actions: Vec<(SegmentHole, Action)>,
    /// The log's end offset after the actions.
    pub(crate) end: Offset,
    /// The offsets from `end` on that the log once had, and has lost.
    pub(crate) missing: Option<CorruptRange>,
}

/// Gathers holes, segment by segment.
#[derive(Debug)]
pub(crate) struct RecoveryScan {
    segment_holes: Vec<SegmentHole>,
    /// The offset after the last intact batch.
    intact_end: Offset,
    /// The base offset of the last segment that was read.
    last_base: Offset,
    /// The total size of the intact batches that were read.
    pub(crate) intact_bytes: u64,
}

impl RecoveryScan {
    pub(crate) fn starting_at(base: Offset) -> Self {
        Self { segment_holes: Vec::new(), intact_end: base, last_base: base, intact_bytes: 0 }
    }

    /// Whether earlier segments reach beyond `base`, which makes the segment there a leftover.
    pub(crate) fn covers(&self, base: Offset) -> bool {
        base < self.intact_end
    }

    /// Reads the next segment, from its start or from `cursor`, and shows each item to `observe`.
    pub(crate) fn read(
        &mut self,
        file: &dyn DiskFile,
        gaps: GapIndex,
        extent: Extent,
        cursor: Option<(u64, Offset)>,
        mut observe: impl FnMut(&Item),
    ) -> io::Result<()> {
        self.last_base = extent.base;
        self.intact_end = cursor.map_or(self.intact_end, |cursor| cursor.1);
        let mut walker =
            Walker::resume(file, extent, cursor.unwrap_or((0, extent.base))).with_gap_index(gaps);
        while let Some(item) = walker.step()? {
            observe(&item);
            match item {
                Item::Batch { header, .. } => {
                    self.intact_end = header.next_offset();
                    self.intact_bytes += header.total_bytes() as u64;
                }
                Item::Hole(hole) => {
                    let hole_kind = classify_hole(&mut walker, &hole, extent.size)?;
                    self.segment_holes.push(SegmentHole { base: extent.base, hole, hole_kind });
                }
            }
        }
        Ok(())
    }

    /// Reclassifies batches as holes although their checksums are right. No checksum covers a
    /// batch's leader epoch, and neither the neighbouring batches nor the epoch files confirm
    /// theirs.
    pub(crate) fn add_unverified(&mut self, unverified: Vec<UnverifiedBatch>) {
        for UnverifiedBatch { segment, hole, is_torn } in unverified.into_iter().rev() {
            if hole.offsets.end == self.intact_end {
                self.intact_end = hole.offsets.start;
            }
            let count = hole.offsets.end.since(hole.offsets.start);
            let hole_kind = if is_torn { HoleKind::Torn } else { HoleKind::Corrupted(count) };
            self.segment_holes.push(SegmentHole { base: segment, hole, hole_kind });
        }
        self.segment_holes
            .sort_dyn_by_key(|segment_hole| (segment_hole.base, segment_hole.hole.bytes.start));
    }

    /// Chooses an action for each hole, up to the first hole that ends the log.
    pub(crate) fn decide(self, evidence: &Evidence) -> Plan {
        let flushed = evidence.flushed.unwrap_or(Offset::ZERO);
        let mut actions = Vec::new();
        let mut end = self.intact_end.max(self.last_base);
        let mut highest_offset = self.intact_end.max(flushed);
        let mut is_corrupt = false;
        for segment_hole in &self.segment_holes {
            let action = self.action(segment_hole, evidence);
            actions.push((segment_hole.clone(), action));
            if action == Action::Truncate {
                end = segment_hole.hole.offsets.start;
                is_corrupt = segment_hole.hole_kind != HoleKind::Torn;
                if let HoleKind::Corrupted(count) = segment_hole.hole_kind
                    && highest_offset <= end
                {
                    highest_offset = end.plus(count);
                }
                break;
            }
        }
        let kind = if is_corrupt || end < flushed {
            CorruptionKind::Corrupt
        } else {
            CorruptionKind::Suspect
        };
        let missing = (end < highest_offset).then_some(CorruptRange {
            from: end,
            upto: highest_offset,
            kind,
        });
        Plan { actions, end, missing }
    }

    fn action(&self, segment_hole: &SegmentHole, evidence: &Evidence) -> Action {
        let offsets = &segment_hole.hole.offsets;
        if offsets.is_empty() && segment_hole.base < self.last_base {
            Action::Trim
        } else if offsets.start >= self.intact_end || Mutant::RecoveryDropsTail.is_active() {
            Action::Truncate
        } else if evidence.flushed.is_some_and(|flushed| offsets.start < flushed) {
            Action::Isolate
        } else if segment_hole.hole.has_placeholder && evidence.redundancy == Redundancy::Replicated
        {
            // A placeholder header is written only to isolate corruption (see `Action::Isolate`),
            // so this hole was found earlier and is not a torn end. The batches after it may have
            // been acknowledged, and must be kept.
            Action::Isolate
        } else if evidence.redundancy != Redundancy::Sole {
            Action::Truncate
        } else if segment_hole.hole_kind != HoleKind::Torn {
            Action::Skip(CorruptionKind::Corrupt)
        } else if evidence.is_flushed_exact {
            // The hole lies beyond the exact flushed offset, so its records were never
            // acknowledged. If the later batches were kept, a producer's later records could be in
            // the log without its earlier ones.
            Action::Truncate
        } else {
            Action::Skip(CorruptionKind::Suspect)
        }
    }
}

/// Classifies a hole by the first batch in it.
fn classify_hole(walker: &mut Walker<'_>, hole: &Hole, file_size: u64) -> io::Result<HoleKind> {
    if hole.has_placeholder {
        return Ok(HoleKind::Corrupted(hole.offsets.end.since(hole.offsets.start)));
    }
    if walker.lacks_only_gap_row(hole) {
        // The batch follows an offset gap, but the gap index, which confirms such base offsets, has
        // no row for it. A power loss can keep a batch and lose its row.
        return Ok(HoleKind::Torn);
    }
    let start = hole.bytes.start;
    let raw = walker.bytes(start, BatchHeader::SIZE)?.first_chunk::<{ BatchHeader::SIZE }>();
    let Some(mut raw) = raw.copied() else { return Ok(HoleKind::Torn) };
    let magic = std::mem::replace(&mut raw[MAGIC_AT], 2);
    let header = BatchHeader::parse(&raw).ok();
    let claimed_end = header.as_ref().map_or(hole.bytes.end, |h| start + h.total_bytes() as u64);
    if claimed_end > file_size && hole.bytes.end == file_size {
        return Ok(HoleKind::Torn);
    }
    let end = claimed_end.min(hole.bytes.end);
    let has_offset = raw.starts_with(&hole.offsets.start.0.to_be_bytes());
    // Zeros at the end indicate a torn write. An uncompressed batch needs two of them, because its
    // last record normally ends in one zero, the header count.
    let is_plain = header.as_ref().is_some_and(|h| h.compression() == Ok(Compression::None));
    let trailing_zeros = 1 + u64::from(is_plain);
    let mut is_zero = |from: u64, upto: u64| {
        walker.bytes(from, (upto - from) as usize).map(|bytes| bytes.iter().all(|byte| *byte == 0))
    };
    if is_zero(end - trailing_zeros, end)?
        || is_zero(start + 8, start + BatchHeader::CRC_COVERS_FROM as u64)?
    {
        return Ok(HoleKind::Torn);
    }
    let mut at = start;
    while at < end - trailing_zeros {
        let upto = (at + 1).next_multiple_of(SECTOR_BYTES).min(end);
        // A sector of zeros indicates a torn write, unless it holds only the leading bytes of a
        // correct base offset, which are zeros too.
        if !(has_offset && upto <= start + 8) && is_zero(at, upto)? {
            return Ok(HoleKind::Torn);
        }
        at = upto;
    }
    let Some(header) = header else { return Ok(HoleKind::Garbage) };
    let counts = [i64::from(header.last_offset_delta) + 1, i64::from(header.record_count)];
    let header_matches = [has_offset, magic == 2, counts[0] == counts[1]];
    if header_matches.into_iter().filter(|is_match| *is_match).count() < 2 {
        return Ok(HoleKind::Garbage);
    }
    let plausible = counts.into_iter().filter(|count| *count <= CORRUPT_BATCH_OFFSETS_MAX);
    Ok(HoleKind::Corrupted(plausible.fold(1, i64::max)))
}
