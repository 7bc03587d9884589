//! Finds the *blocks* (objects with record batches) that hold a range of one partition's offsets,
//! for a restore with `--at`. The blocks are found through heads and snapshots. A *head* says what
//! a tiered partition had uploaded at some time. A *snapshot* is a copy of a partition's records
//! that was uploaded for a restore point.

use super::contents::uploaded;
use super::extent::{Blocks, Extent, Source};
use crate::Meter;
use purlin_base::types::Offset;
use purlin_base::types::point::Saved;
use purlin_base::types::tier::Head;
use purlin_remote::{Home, Objects};
use std::collections::BTreeMap;
use std::ops::Range;

/// A range of offsets that is being assembled. If several heads or snapshots have an offset, the
/// one that was added first supplies it.
pub(super) struct RangeAssembler<'a> {
    /// The partition's objects in the bucket from which it is restored.
    source: Source<'a>,
    /// Collects the restore's progress and warnings.
    meter: &'a Meter<'a>,
    offsets: Range<Offset>,
    /// The offsets that are still missing, as disjoint ranges in order.
    gaps: Vec<Range<Offset>>,
    /// The runs of blocks that were found so far, in the order of their offsets.
    pieces: Vec<Blocks>,
}

fn overlap(first: &Range<Offset>, second: &Range<Offset>) -> Range<Offset> {
    first.start.max(second.start)..first.end.min(second.end)
}

impl<'a> RangeAssembler<'a> {
    pub(super) fn new(source: Source<'a>, meter: &'a Meter<'a>, offsets: Range<Offset>) -> Self {
        Self { source, meter, gaps: vec![offsets.clone()], offsets, pieces: Vec::new() }
    }

    /// The parts of `offsets` that are still missing.
    pub(super) fn gaps_in(&self, offsets: &Range<Offset>) -> Vec<Range<Offset>> {
        self.gaps.iter().map(|gap| overlap(gap, offsets)).filter(|gap| !gap.is_empty()).collect()
    }

    /// The blocks that were found, in the order of their offsets.
    pub(super) fn pieces(&self) -> &[Blocks] {
        &self.pieces
    }

    /// Adds the part of `piece` that holds `offsets`, which then no longer count as missing.
    fn fill(&mut self, offsets: &Range<Offset>, mut piece: Blocks) {
        let around = [self.offsets.start..offsets.start, offsets.end..self.offsets.end];
        self.gaps = around.iter().flat_map(|range| self.gaps_in(range)).collect();
        piece.clip(offsets);
        let start = |piece: &Blocks| piece.entries.first().map(|block| block.start);
        let index = self.pieces.partition_point(|other| start(other) < start(&piece));
        self.pieces.insert(index, piece);
    }

    /// Turns a lost object into a warning. The object's offsets remain a gap, which another head or
    /// snapshot may fill.
    fn warn_if_lost(
        &self,
        result: Result<(), purlin_remote::Error>,
    ) -> Result<(), purlin_remote::Error> {
        match result {
            Err(error) if error.is_loss() => self.meter.warn(error.to_string()),
            result => result?,
        }
        Ok(())
    }

    /// Fills gaps from the offset `from` on. `saved` is the partition's entry in a restore point,
    /// and nothing is filled if it has no snapshot.
    pub(super) async fn add_snapshot(
        &mut self,
        saved: &Saved,
        from: Offset,
    ) -> Result<(), purlin_remote::Error> {
        let Some(snapshot) = &saved.snapshot else { return Ok(()) };
        for gap in self.gaps_in(&(snapshot.pointer.first.0.max(from)..saved.cut.end)) {
            let read = self.source.blocks_of_snapshot(snapshot, gap.clone()).await;
            let filled = read.map(|piece| self.fill(&gap, piece));
            self.warn_if_lost(filled)?;
        }
        Ok(())
    }

    /// Fills gaps with the blocks that `head` leads to.
    pub(super) async fn add_head(&mut self, head: &Head) -> Result<(), purlin_remote::Error> {
        for gap in self.gaps_in(&(head.pointer.first.0..head.pointer.end)) {
            let filled = self.fill_from_head(gap, head).await;
            self.warn_if_lost(filled)?;
        }
        Ok(())
    }

    async fn fill_from_head(
        &mut self,
        gap: Range<Offset>,
        head: &Head,
    ) -> Result<(), purlin_remote::Error> {
        let Source { store, partition_id, .. } = self.source;
        let pointer = head.pointer;
        let objects = Objects {
            store,
            home: &Home::new(pointer.cluster, partition_id.topic_id),
            index: partition_id.partition,
        };
        // The head's log start is ignored, so that deleted records are found too. Even in the head
        // that is kept to undo a DeleteRecords, the log start may already be past those records.
        let head = Head { start: pointer.first.0, ..head.clone() };
        let Some(tier) = uploaded(objects, head, true).await? else { return Ok(()) };
        let mut empty = self.source.blocks_of_tier(&tier, gap.clone()).await?;
        let blocks = std::mem::take(&mut empty.entries);
        let lost = objects.lost(&blocks, &BTreeMap::new()).await?;
        for run in blocks
            .split(|block| lost.binary_search_by_key(&block.start, |missing| missing.start).is_ok())
        {
            let Some((first, last)) = run.first().zip(run.last()) else { continue };
            let offsets = overlap(&gap, &(first.start..last.end));
            let mut piece = empty.clone();
            piece.entries = run.to_vec();
            if offsets.end == pointer.end {
                piece.markers = tier.markers();
            }
            self.fill(&offsets, piece);
        }
        lost.first().map_or(Ok(()), |block| Err(purlin_remote::Error::Missing(objects.name(block))))
    }

    /// Returns the blocks below `end` as the extent to restore. The range is narrowed so that it
    /// neither begins nor ends with a gap.
    pub(super) fn finish(mut self, end: Offset) -> Extent {
        let mut offsets = self.offsets.start..end;
        let mut gaps = self.gaps_in(&offsets);
        if gaps.first().is_some_and(|gap| gap.start == offsets.start) {
            offsets.start = gaps.remove(0).end;
        }
        offsets.end = gaps.pop_if(|gap| gap.end == end).map_or(end, |gap| gap.start);
        self.pieces.iter_mut().for_each(|piece| piece.clip(&offsets));
        self.pieces.retain(|piece| !piece.entries.is_empty());
        let markers = self.pieces.last().map(|piece| piece.markers.clone()).unwrap_or_default();
        let Range { start, end } = offsets;
        Extent { start, end, copied: self.pieces, markers, gaps, ..Extent::default() }
    }
}
