//! Lays changed ranges over the stored ones.

use super::api::{Range, RecordState};
use crate::types::Offset;

/// The state after a write: sorted, disjoint and coalesced, with the start past any finished prefix.
pub(super) fn overlay(stored: &[Range], changes: &[Range], start: Offset) -> (Offset, Vec<Range>) {
    let mut runs = changes.chunk_by(|before, after| before.last < after.first);
    let first = merge(stored, runs.next().unwrap_or_default(), start);
    let mut ranges = runs.fold(first, |ranges, run| merge(&ranges, run, start));
    let mut start = start;
    let is_prefix = |range: &&Range| {
        let is_next = range.first == start && range.state.is_finished();
        if is_next {
            start = range.last.next();
        }
        is_next
    };
    let finished = ranges.iter().take_while(is_prefix).count();
    ranges.drain(..finished);
    (start, ranges)
}

/// Both inputs are sorted and disjoint.
fn merge(below: &[Range], above: &[Range], start: Offset) -> Vec<Range> {
    let mut merged = Merged { ranges: Vec::with_capacity(below.len() + above.len()), next: start };
    let mut below = below.iter().peekable();
    for range in above {
        while let Some(old) = below.next_if(|old| old.last < range.first) {
            merged.push(*old);
        }
        if let Some(old) = below.peek().filter(|old| old.first < range.first) {
            merged.push(Range { last: range.first.plus(-1), ..**old });
        }
        merged.push(*range);
    }
    below.for_each(|old| merged.push(*old));
    merged.ranges
}

struct Merged {
    ranges: Vec<Range>,
    /// Offsets below it are decided.
    next: Offset,
}

impl Merged {
    fn push(&mut self, mut range: Range) {
        range.first = range.first.max(self.next);
        if range.first > range.last {
            return;
        }
        self.next = range.last.next();
        if range.state.is_finished() {
            range.deliveries = 0;
        }
        match self.ranges.last_mut() {
            // The same as no range.
            _ if range.state == RecordState::Available && range.deliveries == 0 => {}
            Some(last)
                if last.last.next() == range.first
                    && (last.state, last.deliveries) == (range.state, range.deliveries) =>
            {
                last.last = range.last;
            }
            _ => self.ranges.push(range),
        }
    }
}
