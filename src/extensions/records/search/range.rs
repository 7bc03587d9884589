//! The offsets or times that a search covers.
//!
//! Producers choose timestamps, so these need not rise with the offsets. No record in a range of
//! times precedes the first one that has reached the range's start, so reading can begin there. But
//! any later record may be in the range, so only an offset lets reading stop before the log's end.

use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::StartAt;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_client_core::holds::Hold;

/// One end of a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The same offset in each partition. It may lie outside of a partition's log.
    Offset(Offset),
    Time(TimestampMs),
}

impl From<Bound> for StartAt {
    fn from(bound: Bound) -> Self {
        match bound {
            Bound::Offset(offset) => Self::Offset(offset),
            Bound::Time(time) => Self::Timestamp(time),
        }
    }
}

/// The records at or after `since`, and before `before`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Range {
    pub since: Option<Bound>,
    pub before: Option<Bound>,
}

impl Range {
    /// Whether the record is in the range. One without a timestamp is in no range of times.
    #[inline]
    pub fn contains(&self, record: &ConsumerRecord) -> bool {
        self.contains_place(record.offset, record.timestamp)
    }

    #[inline]
    fn contains_place(&self, offset: Offset, timestamp: TimestampMs) -> bool {
        let has_begun = self.since.is_none_or(|since| match since {
            Bound::Offset(first) => offset >= first,
            Bound::Time(first) => timestamp.0 >= first.0,
        });
        has_begun
            && self.before.is_none_or(|before| match before {
                Bound::Offset(end) => offset < end,
                Bound::Time(end) => (0..end.0).contains(&timestamp.0),
            })
    }

    /// Whether the open transaction may hide a record of the range.
    pub fn is_held_by(&self, hold: &Hold) -> bool {
        let ends_first =
            matches!(self.before, Some(Bound::Offset(end)) if end <= hold.first_offset);
        !ends_first && self.first_offset() < hold.end_offset
    }

    /// Where to assign a consumer, which then skips ahead to [`Self::first_offset`].
    pub fn start(&self) -> StartAt {
        match self.since {
            Some(Bound::Time(time)) => StartAt::Timestamp(time),
            _ => StartAt::Earliest,
        }
    }

    /// No record below this offset is in the range.
    pub fn first_offset(&self) -> Offset {
        match self.since {
            Some(Bound::Offset(offset)) => offset,
            _ => Offset::ZERO,
        }
    }

    /// Where reading may stop, if that can be before the end of the log.
    pub fn stop(&self) -> Option<StartAt> {
        if self.is_reversed() {
            return Some(StartAt::Offset(Offset::ZERO));
        }
        self.before.filter(|before| matches!(before, Bound::Offset(_))).map(StartAt::from)
    }

    /// Whether the range ends before it starts, so that no record can be in it.
    pub fn is_reversed(&self) -> bool {
        match (self.since, self.before) {
            (Some(Bound::Offset(first)), Some(Bound::Offset(end))) => end < first,
            (Some(Bound::Time(first)), Some(Bound::Time(end))) => end.0 < first.0,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_times_judges_each_record_by_its_own_timestamp() {
        let time = |ms| Some(Bound::Time(TimestampMs(ms)));
        let range = Range { since: time(10), before: time(20) };
        let found = |range: Range| {
            let timestamps = [15, 9, 20, 10, -1, 19].into_iter();
            Vec::from_iter(
                timestamps.filter(|ms| range.contains_place(Offset(0), TimestampMs(*ms))),
            )
        };
        assert_eq!(found(range), [15, 10, 19]);
        assert_eq!(found(Range { since: None, ..range }), [15, 9, 10, 19]);
        assert_eq!(found(Range::default()).len(), 6);
        assert_eq!((range.start(), range.stop()), (StartAt::Timestamp(TimestampMs(10)), None));
    }

    #[test]
    fn a_range_of_offsets_excludes_its_end_and_stops_there() {
        let offset = |offset| Some(Bound::Offset(Offset(offset)));
        let range = Range { since: offset(2), before: offset(4) };
        let found = (0..6).filter(|offset| range.contains_place(Offset(*offset), TimestampMs(-1)));
        assert_eq!(Vec::from_iter(found), [2, 3]);
        assert_eq!((range.start(), range.first_offset()), (StartAt::Earliest, Offset(2)));
        assert_eq!(range.stop(), Some(StartAt::Offset(Offset(4))));
    }

    #[test]
    fn nothing_is_read_for_a_range_that_ends_before_it_starts() {
        let time = |ms| Some(Bound::Time(TimestampMs(ms)));
        let reversed = Range { since: time(20), before: time(10) };
        assert_eq!(reversed.stop(), Some(StartAt::Offset(Offset::ZERO)));
        let mixed = Range { since: Some(Bound::Offset(Offset(20))), ..reversed };
        assert_eq!(mixed.stop(), None);
    }
}
