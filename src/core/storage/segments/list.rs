//! A log's segments and its offsets.
//!
//! Invariants, which each change asserts unless it cannot break them:
//! - Base offsets ascend strictly. Compaction and repair leave gaps between the batches.
//! - The first base offset is at most `start`, and neither `start` nor `flushed` is above `end`.
//!
//! The second does not hold during recovery, or between a truncation below `start` and the
//! `restart` call that follows it. The last base offset may be above `end`, because a batch that
//! follows a large offset gap gets a new segment, which begins after the gap. `end` catches up only
//! when the batch is appended.

use super::segment::Segment;
use crate::directory::quarantine::SegmentRange;
use crate::directory::walk::{End, Extent};
use crate::error::{Error, OrderViolation};
use crate::file::access::FileKind;
use crate::state::epochs::Epochs;
use crate::state::unsynced::UnsyncedChanges;
use purlin_base::types::{LeaderEpoch, Offset};
use std::collections::{VecDeque, vec_deque};
use std::io;
use std::ops::{Deref, Index, IndexMut, Range};
use std::path::PathBuf;

/// The segments by base offset, with the log start, log end and flushed offsets. The list is empty
/// only during recovery, or while the log is being reset.
#[derive(Debug)]
pub struct Segments {
    list: VecDeque<Segment>,
    start: Offset,
    end: Offset,
    flushed: Offset,
}

macro_rules! require {
    ($holds:expr, $($what:tt)+) => {
        if $holds { Ok(()) } else { Err(OrderViolation(format!($($what)+))) }
    };
}

impl Segments {
    pub(crate) fn new(start: Offset) -> Self {
        Self { list: VecDeque::new(), start, end: Offset::ZERO, flushed: Offset::ZERO }
    }

    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    pub(crate) fn flushed(&self) -> Offset {
        self.flushed
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.iter().map(|segment| segment.size).sum()
    }

    /// An estimate of the bytes from the log start on. The segment that holds the log start counts
    /// in proportion to its offsets from there on.
    pub fn live_bytes(&self) -> u64 {
        let segment_index = self.index_of(self.start());
        let first = &self[segment_index];
        let end = self.get(segment_index + 1).map_or(self.end(), Segment::base);
        let share = end.since(self.start()) as f64 / end.since(first.base()).max(1) as f64;
        let later: u64 = self.iter().skip(segment_index + 1).map(|segment| segment.size).sum();
        later + (first.size as f64 * share) as u64
    }

    /// The disk space that is preallocated for later appends.
    pub fn unused_bytes(&self) -> u64 {
        self.back().map_or(0, |active| active.preallocated_end.saturating_sub(active.size))
    }

    pub(crate) fn iter_mut(&mut self) -> vec_deque::IterMut<'_, Segment> {
        self.list.iter_mut()
    }

    /// The last segment, to which batches are appended.
    pub(crate) fn active(&mut self) -> &mut Segment {
        self.list.back_mut().expect("invariant: a log has a segment to write to")
    }

    /// The index of the segment that would hold `offset`.
    pub(crate) fn index_of(&self, offset: Offset) -> usize {
        self.partition_point(|segment| segment.base() <= offset).saturating_sub(1)
    }

    /// Where the segment at this index ends: where the next begins, or the log end.
    pub(crate) fn end_of(&self, segment_index: usize) -> Offset {
        self.get(segment_index + 1).map_or(self.end, Segment::base)
    }

    /// The size and the end offset of the segment at this index, and whether it is still active.
    pub(crate) fn extent(&self, segment_index: usize) -> Extent {
        let next = self.get(segment_index + 1).map(Segment::base);
        self[segment_index].extent(next.map_or(End::Active(self.end), End::Sealed))
    }

    /// The leader epochs that the batches must have, for `Walker::with_required_epochs`. A scan of
    /// the segments checks each batch's epoch against them. The list is empty if the partition has
    /// no other replicas, because a sole replica's batches cannot come from a diverged history.
    pub(crate) fn required_epochs(
        &self,
        epochs: &Epochs,
        has_peers: bool,
    ) -> Vec<(LeaderEpoch, Offset)> {
        if has_peers { epochs.between(self.start, self.end) } else { Vec::new() }
    }

    /// Checks that a segment at `base` fits at this index. Call it before creating the segment,
    /// because creating it would empty the files of an existing segment with the same base offset.
    pub(crate) fn check_order_at(
        &self,
        segment_index: usize,
        base: Offset,
    ) -> Result<(), OrderViolation> {
        let before = segment_index.checked_sub(1).map(|segment_index| self[segment_index].base());
        let after = self.get(segment_index).map(Segment::base);
        let fits =
            before.is_none_or(|previous| previous < base) && after.is_none_or(|next| base < next);
        require!(fits, "segment {base} between {before:?} and {after:?}")
    }

    pub(crate) fn insert(
        &mut self,
        segment_index: usize,
        segment: Segment,
    ) -> Result<(), OrderViolation> {
        self.check_order_at(segment_index, segment.base())?;
        self.list.insert(segment_index, segment);
        Ok(())
    }

    /// Replaces the segments at `indexes` by the one that was rewritten from them.
    pub(crate) fn replace(
        &mut self,
        indexes: Range<usize>,
        new: Segment,
    ) -> Result<(), OrderViolation> {
        let old = self[indexes.start].base();
        let base = new.base();
        require!(old == base, "segment {base} in the place of {old}")?;
        self.list.drain(indexes.start + 1..indexes.end);
        self.list[indexes.start] = new;
        Ok(())
    }

    /// Takes out the first segment, which must lie below the start. The caller deletes its files.
    pub(crate) fn take_first(&mut self) -> Result<Segment, OrderViolation> {
        let start = self.start;
        let next = self.get(1).map(Segment::base);
        require!(
            next.is_some_and(|next| next <= start),
            "removing up to {next:?} from start {start}"
        )?;
        Ok(self.list.pop_front().expect("invariant: there are two segments"))
    }

    /// Deletes the files of the segment at `segment_index`, and then forgets it.
    pub(crate) fn delete(&mut self, segment_index: usize) -> Result<(), Error> {
        remove_segment(&self[segment_index])?;
        self.list.remove(segment_index);
        Ok(())
    }

    /// Deletes whole segments, newest first, until `count` are left. Returns how many it deleted.
    pub(crate) fn delete_back_to(
        &mut self,
        count: usize,
        unsynced: &mut UnsyncedChanges,
    ) -> Result<usize, Error> {
        let indexes = count..self.len();
        for segment_index in indexes.clone().rev() {
            self.delete(segment_index)?;
            unsynced.note_dir_change();
        }
        Ok(indexes.len())
    }

    /// Checks that the batches continue the log, and that the indexes can address them. Each batch
    /// is given by its first and last offset. Nothing is changed.
    pub(crate) fn admit(
        &mut self,
        batches: impl Iterator<Item = (Offset, Offset)>,
        bytes: u64,
    ) -> Result<(), OrderViolation> {
        let start = self.start;
        let flushed = self.flushed;
        let mut next = self.end;
        let active = self.active();
        let base = active.base();
        let size = active.size;
        require!(
            start <= next && flushed <= next && size + bytes <= u64::from(u32::MAX),
            "{bytes} bytes at position {size} of a log from {start} to {next}, flushed to {flushed}"
        )?;
        for (first, last) in batches {
            require!(
                next.max(base) <= first && first <= last && last.since(base) <= i64::from(u32::MAX),
                "offsets {first} to {last} after {next} in segment {base}"
            )?;
            next = last.next();
        }
        Ok(())
    }

    /// Sets the log end offset without a check, because it follows [`Self::admit`], or precedes
    /// [`Self::finish_recovery`].
    pub(crate) fn set_end(&mut self, end: Offset) {
        self.end = end;
    }

    pub(crate) fn raise_flushed(&mut self, upto: Offset) -> Result<(), OrderViolation> {
        let flushed = self.flushed.max(upto);
        let end = self.end;
        require!(flushed <= end, "flushed to {flushed}, but the end is {end}")?;
        self.flushed = flushed;
        Ok(())
    }

    pub(crate) fn raise_start(&mut self, start: Offset) -> Result<(), OrderViolation> {
        let old = self.start;
        let end = self.end;
        require!(old <= start && start <= end, "start {start} for a log from {old} to {end}")?;
        self.start = start;
        Ok(())
    }

    /// Raises the log start to the base offset of the first segment that recovery found, if it is
    /// lower.
    pub(crate) fn clamp_start(&mut self) {
        self.start = self.start.max(self[0].base());
    }

    /// Lowers the end and the flushed offset to `end`. If that is below the start,
    /// [`Self::restart`] has to follow.
    pub(crate) fn truncate(&mut self, end: Offset) {
        (self.end, self.flushed) = (end, self.flushed.min(end));
    }

    /// Makes the log start and end at `offset`, where its only segment must begin.
    pub(crate) fn restart(&mut self, offset: Offset) -> Result<(), OrderViolation> {
        (self.start, self.end, self.flushed) = (offset, offset, offset);
        let bases = || self.iter().map(Segment::base);
        require!(bases().eq([offset]), "restarting at {offset} with {:?}", Vec::from_iter(bases()))
    }

    /// Marks the whole recovered log as flushed, and checks its offsets.
    pub(crate) fn finish_recovery(&mut self) -> Result<(), OrderViolation> {
        self.flushed = self.end;
        let first = self[0].base();
        let start = self.start;
        let end = self.end;
        require!(first <= start && start <= end, "a log from {start} to {end} in segment {first}")
    }

    /// Lists the byte range of each segment up to the log end. The first range begins at `position`
    /// in the segment at `segment_index`.
    pub(crate) fn pieces_from(
        &self,
        segment_index: usize,
        mut position: u64,
    ) -> Vec<SegmentRange<'_>> {
        let segments = self.range(segment_index..);
        segments
            .map(|segment| (&*segment.files, std::mem::take(&mut position)..segment.size))
            .collect()
    }

    /// Hands all appended batches to the kernel, so that they survive a crash of the process.
    pub(crate) fn write_staged(&self) -> io::Result<()> {
        self.back().map_or(Ok(()), |active| active.files.write_staged())
    }
}

/// There is no `DerefMut`, so that only the methods above add and remove segments.
impl Deref for Segments {
    type Target = VecDeque<Segment>;

    fn deref(&self) -> &Self::Target {
        &self.list
    }
}

impl Index<usize> for Segments {
    type Output = Segment;

    fn index(&self, segment_index: usize) -> &Segment {
        &self.list[segment_index]
    }
}

impl IndexMut<usize> for Segments {
    fn index_mut(&mut self, segment_index: usize) -> &mut Segment {
        &mut self.list[segment_index]
    }
}

/// A segment that retention, truncation or DeleteRecords removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedSegment {
    /// Its first offset.
    pub base_offset: Offset,
    /// Its bytes.
    pub bytes: u64,
    /// Its log file.
    pub path: PathBuf,
}

/// Removes a segment's files, durably.
pub(crate) fn remove_segment(segment: &Segment) -> Result<RemovedSegment, Error> {
    let path = segment.files.path(FileKind::Log);
    segment.files.remove().map_err(Error::io(&path))?;
    Ok(RemovedSegment { base_offset: segment.base(), bytes: segment.size, path })
}
