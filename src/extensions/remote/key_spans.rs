//! Tracks which offsets in a partition's tiered storage have batches from HTTP writes with an
//! `Idempotency-Key`, and how old those keys are. A restore from tiered storage then downloads only
//! the ranges with keys that have not expired.
//!
//! Invariant: each batch with a key lies in a *span* (a range of offsets) whose `newest` time is at
//! or after the time at which that key was written.

use purlin_base::types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The most spans of a partition. Beyond that, two neighbours are merged.
const SPANS_MAX: usize = 32;

/// A range of offsets with idempotency keys. The order of fields is the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeySpan {
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// When the last of its keys was written.
    pub(super) newest: TimestampMs,
}

impl KeySpan {
    pub(super) fn join(self, later: Self) -> Self {
        Self { end: later.end, newest: self.newest.max(later.newest), ..self }
    }
}

/// A partition's spans in ascending order of offset. Old spans are merged more readily than recent
/// ones, so they tend to cover more time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeySpans(Vec<KeySpan>);

impl KeySpans {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, span: KeySpan) {
        self.0.push(span);
        if self.0.len() <= SPANS_MAX {
            return;
        }
        // Merges the two neighbouring spans that cover the least time relative to their age.
        let coarseness = |run: &[KeySpan]| {
            let between = |left: KeySpan, right: KeySpan| left.newest.0.abs_diff(right.newest.0);
            (between(run[0], run[2]) as f64 + 1.0) / (between(run[2], span) as f64 + 1.0)
        };
        let runs = self.0.windows(3).map(coarseness).zip(1..);
        if let Some((_, index)) = runs.min_by(|left, right| left.0.total_cmp(&right.0)) {
            let later = self.0.remove(index + 1);
            self.0[index] = self.0[index].join(later);
        }
    }

    /// Forgets what is outside `offsets`.
    pub(super) fn clamp_to(&mut self, offsets: Range<Offset>) {
        self.0.retain_mut(|span| {
            (span.start, span.end) = (span.start.max(offsets.start), span.end.min(offsets.end));
            span.start < span.end
        });
    }

    /// The offsets of the spans that may have a key written at `time` or later.
    pub(super) fn since(&self, time: TimestampMs) -> impl Iterator<Item = Range<Offset>> {
        self.0.iter().filter(move |span| span.newest >= time).map(|span| span.start..span.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recent_spans_have_every_recent_key_and_few_others() {
        // One block a second, for a day.
        let mut spans = KeySpans::default();
        let end = 86_400;
        for second in 0..end {
            let newest = TimestampMs(second * 1000);
            spans.push(KeySpan { start: Offset(second), end: Offset(second + 1), newest });
        }
        assert_eq!(spans.0.len(), SPANS_MAX);
        for age in [1, 60, 600, 3600, end] {
            let found: Vec<_> = spans.since(TimestampMs((end - age) * 1000)).collect();
            assert!(found.is_sorted_by(|span, next| span.end == next.start));
            let blocks = end - found[0].start.0;
            assert!((age..=2 * age).contains(&blocks), "{blocks} blocks for {age} s");
        }
        spans.clamp_to(Offset(end - 2)..Offset(end - 1));
        assert!(spans.since(TimestampMs(0)).eq(std::iter::once(Offset(end - 2)..Offset(end - 1))));
    }
}
