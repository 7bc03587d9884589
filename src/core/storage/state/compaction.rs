//! How far a log is compacted. A round is one run of compaction over the log. A batch's delete
//! horizon is the time from which its tombstones and transaction markers are expired, and may be
//! removed.
//!
//! Invariant: the compacted offset is at most the log's end. If it was restored from a checkpoint,
//! it is only a hint until a round has finished.

use super::delete_horizons::DeleteHorizons;
use purlin_base::types::{Offset, TimestampMs};

#[derive(Debug, Default)]
pub struct CompactionProgress {
    /// The offset up to which the log is compacted.
    upto: Offset,
    /// Whether `upto` comes from a checkpoint. It may then be too high, if the segments were
    /// replaced by an older copy.
    is_hint: bool,
    /// The tombstones and markers that the last round kept until their delete horizon.
    delete_horizons: DeleteHorizons,
    /// The number of segments from which compaction has removed an expired tombstone or marker.
    expiries: i64,
    /// The offset after the last expired tombstone that was removed since the log was opened.
    tombstones_removed_below: Offset,
}

impl CompactionProgress {
    /// The offset up to which the log is compacted.
    pub fn upto(&self) -> Offset {
        self.upto
    }

    pub(crate) fn is_hint(&self) -> bool {
        self.is_hint
    }

    /// Changes whenever compaction drops an expired tombstone or marker.
    pub fn expiries(&self) -> i64 {
        self.expiries
    }

    /// The offset after the last compacted batch whose delete horizon has passed, if there is one.
    pub(crate) fn expired_upto(&self, now: TimestampMs) -> Option<Offset> {
        self.delete_horizons.due(now).map(|due| due.min(self.upto))
    }

    /// Takes `offset` from a checkpoint, unless it lies beyond the log's `end`.
    pub(crate) fn restore(&mut self, offset: Offset, end: Offset) {
        (self.upto, self.is_hint) = (if offset <= end { offset } else { Offset::ZERO }, true);
    }

    pub(crate) fn end_round(&mut self, upto: Offset, delete_horizons: DeleteHorizons) {
        (self.upto, self.is_hint, self.delete_horizons) = (upto, false, delete_horizons);
    }

    /// Notes that compaction has removed expired tombstones or markers from a segment. The removed
    /// tombstones were below the offset `tombstones_below`.
    pub(crate) fn note_expiry(&mut self, tombstones_below: Offset) {
        self.expiries += 1;
        self.tombstones_removed_below = self.tombstones_removed_below.max(tombstones_below);
    }

    /// The offset after the last expired tombstone that compaction has dropped since the log was
    /// opened.
    pub fn tombstones_removed_below(&self) -> Offset {
        self.tombstones_removed_below
    }

    /// Returns an offset, at most `horizon`, that is above every kept tombstone below `horizon`.
    /// Unlike a delete horizon, this `horizon` is not a time. It is the offset below which
    /// compaction may remove tombstones.
    pub fn tombstones_below(&self, horizon: Offset) -> Offset {
        self.delete_horizons.tombstones_below(horizon)
    }

    pub(crate) fn truncate(&mut self, end: Offset) {
        self.upto = self.upto.min(end);
        self.tombstones_removed_below = self.tombstones_removed_below.min(end);
    }

    /// Resets the progress for a log that is empty and starts at `offset`.
    pub(crate) fn restart(&mut self, offset: Offset) {
        (self.upto, self.tombstones_removed_below) = (offset, Offset::ZERO);
    }

    /// Where the next round finds records that no round has seen.
    pub(crate) fn first_dirty(&self, log_start: Offset) -> Offset {
        self.upto.max(log_start)
    }
}
