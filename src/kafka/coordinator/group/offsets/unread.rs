//! Counts the records that were deleted before their group had committed past them.
//!
//! Such records show as a gap between the committed offset and the log start offset, but the gap
//! vanishes when the consumer resets and commits again. So each commit measures the gap between the
//! previous committed offset and the log start, and adds it to a running count. The count is stored
//! with the new offset.

use super::super::record::OffsetValue;
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::types::{Offset, TimestampMs};

/// The count of one partition's offsets that were deleted before the group had read them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnreadCount {
    count: i64,
    /// Offsets below this are not added to the count. They are in it already, or the group had read
    /// them before it moved its offset back.
    counted_upto: Offset,
    /// When a gap of more than one offset was last counted. A gap of one is usually just a
    /// transaction marker.
    lost_at: TimestampMs,
}

impl UnreadCount {
    pub(super) const NONE: Self =
        Self { count: 0, counted_upto: Offset::ZERO, lost_at: TimestampMs::NONE };

    /// Reads the count from a committed offset's tagged field. It is zero without that field.
    pub(super) fn of(value: &OffsetValue) -> Self {
        let stored = value.unknown_tagged_fields.get(POSITION_TAG);
        match stored.map(|bytes| bytes.as_chunks().0) {
            Some([count, upto, at, ..]) => Self {
                count: i64::from_be_bytes(*count),
                counted_upto: Offset(i64::from_be_bytes(*upto)),
                lost_at: TimestampMs(i64::from_be_bytes(*at)),
            },
            _ => Self::NONE,
        }
    }

    /// Adds the gap between the `old` offset and the log `start` to the count, and stores the
    /// result in the `value` that replaces that offset.
    pub(super) fn accumulate(self, old: Offset, start: Offset, value: &mut OffsetValue) {
        let next = Self {
            count: self.total(old, start),
            // `counted_upto` matters only while the new offset is still below the log start.
            // Otherwise it is set to zero, so that committed offsets with equal counts have
            // identical tagged fields and can share memory in the store.
            counted_upto: if (Offset::ZERO..start).contains(&value.offset) {
                start
            } else {
                Offset::ZERO
            },
            lost_at: if self.is_losing(old, start) { value.commit_time } else { self.lost_at },
        };
        if next != Self::NONE {
            let numbers = [next.count, next.counted_upto.0, next.lost_at.0].map(i64::to_be_bytes);
            value.unknown_tagged_fields.push(POSITION_TAG, numbers.concat().into());
        }
    }

    /// The uncounted offsets between a commit and the log start. A negative committed offset has no
    /// gap. `group redrive`, which resends dead letters, commits a negative offset when it
    /// finishes.
    fn gap(self, committed: Offset, start: Offset) -> i64 {
        let from = committed.max(self.counted_upto);
        if committed < Offset::ZERO { 0 } else { start.since(from).max(0) }
    }

    /// The count of offsets that were deleted unread, including the gap between the current commit
    /// and the log start.
    pub fn total(self, committed: Offset, start: Offset) -> i64 {
        self.count.saturating_add(self.gap(committed, start))
    }

    /// Whether the gap before the log start exceeds one offset, which may be just a marker.
    pub fn is_losing(self, committed: Offset, start: Offset) -> bool {
        self.gap(committed, start) > 1
    }

    /// When a commit last counted a gap of more than one offset.
    pub fn lost_at(self) -> TimestampMs {
        self.lost_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The count after each step of a log start and then a commit, beginning at offset 10.
    fn counts(steps: &[(i64, i64)]) -> Vec<i64> {
        let mut value = OffsetValue { offset: Offset(10), ..Default::default() };
        let step = |&(start, offset): &(i64, i64)| {
            let mut next = OffsetValue { offset: Offset(offset), ..Default::default() };
            UnreadCount::of(&value).accumulate(value.offset, Offset(start), &mut next);
            value = next;
            UnreadCount::of(&value).total(value.offset, Offset(start))
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_loss_outlasts_the_reset_and_counts_once() {
        assert_eq!(
            counts(&[(100, 10), (100, 10), (120, 120), (120, 130), (135, 140)]),
            [90, 90, 110, 110, 115]
        );
    }

    #[test]
    fn going_back_to_what_was_read_is_no_loss() {
        assert_eq!(counts(&[(5, 50), (40, 0), (45, 45)]), [0, 0, 5]);
        assert_eq!(counts(&[(5, -1), (40, 40)]), [0, 0]);
    }

    #[test]
    fn an_ordinary_commit_stores_nothing() {
        let mut next = OffsetValue { offset: Offset(20), ..Default::default() };
        UnreadCount::NONE.accumulate(Offset(10), Offset(10), &mut next);
        assert_eq!(next.unknown_tagged_fields, Default::default());
    }
}
