//! Tracks when the tombstones and transaction markers that compaction has kept become removable.
//! That time is a batch's *delete horizon* (KIP-534).

use purlin_base::types::{Offset, TimestampMs};
use std::collections::BTreeMap;
use std::ops::Range;

/// The most distinct expiry times of tombstones and markers that a log remembers between
/// compactions.
const EXPIRY_TIMES_MAX: usize = 256;

/// The delete horizons of one log's batches.
#[derive(Debug, Default)]
pub(crate) struct DeleteHorizons {
    /// For each delete horizon (KIP-534), the offset after the last batch that carries it.
    times: BTreeMap<TimestampMs, Offset>,
    /// Ascending ranges that cover the kept tombstones: one for each run with the same delete
    /// horizon.
    tombstones: Vec<(TimestampMs, Range<Offset>)>,
}

impl DeleteHorizons {
    /// Notes that the batch that ends before `upto` has the delete horizon `at`.
    pub(crate) fn note(&mut self, at: TimestampMs, upto: Offset) {
        let known = self.times.entry(at).or_insert(upto);
        *known = upto.max(*known);
        if self.times.len() > EXPIRY_TIMES_MAX {
            // The latest time is dropped, because the next compaction finds it again.
            self.times.pop_last();
        }
    }

    /// Notes a tombstone that the running compaction keeps, and whose batch had the delete horizon
    /// `at` before that compaction.
    pub(crate) fn note_tombstone(&mut self, at: TimestampMs, offset: Offset) {
        let is_full = self.tombstones.len() >= EXPIRY_TIMES_MAX;
        match self.tombstones.last_mut() {
            Some((time, range)) if is_full || *time == at => range.end = offset.next(),
            _ => self.tombstones.push((at, offset..offset.next())),
        }
    }

    /// Returns an upper bound for the offsets of the tombstones that compaction could remove, if it
    /// may only remove those below `horizon`. Unlike a delete horizon, `horizon` is an offset. The
    /// result is at most `horizon`.
    pub(crate) fn tombstones_below(&self, horizon: Offset) -> Offset {
        let last = self.tombstones.iter().rfind(|(_, range)| range.start < horizon);
        last.map_or(Offset::ZERO, |(_, range)| range.end.min(horizon))
    }

    /// The offset after the last batch whose delete horizon has passed.
    pub(crate) fn due(&self, now: TimestampMs) -> Option<Offset> {
        self.times.range(..=now).map(|(_, upto)| *upto).max()
    }
}
