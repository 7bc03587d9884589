//! Defines a consumer group's lag once, for the commands, the console, metrics and HTTP.

use purlin_base::types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};

/// Counts the offsets from `committed` to `end` that are not deleted. Some may have no record,
/// because compaction leaves gaps.
pub fn lag(committed: Offset, start: Offset, end: Offset) -> i64 {
    end.since(committed.max(start)).max(0)
}

/// The age of a record, which is zero for a timestamp in the future, and `None` without one.
pub fn age_ms(timestamp: TimestampMs, now: TimestampMs) -> Option<i64> {
    (timestamp.0 >= 0).then(|| now.since(timestamp).0.max(0))
}

/// A group's progress in one partition, or in several. `None` means that a figure is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct GroupPosition {
    /// See [`lag`].
    pub lag: Option<i64>,
    /// The age of the next record that the group will read; 0 if there is none.
    pub age_ms: Option<i64>,
    /// How many offsets the group has missed in all, because they were deleted from the log before
    /// its committed offset had passed them.
    pub deleted_unread: Option<i64>,
}

impl GroupPosition {
    /// Computes the position of a group that has committed `committed`, in a partition whose start
    /// and end offsets are `range`. `detail` is `None` if the broker is Kafka or an older release.
    pub fn new(committed: Offset, range: Option<(Offset, Offset)>, detail: Option<Detail>) -> Self {
        let lag = range.map(|(start, end)| lag(committed, start, end));
        let gap = range.map(|(start, _)| start.since(committed)).filter(|gap| *gap > 0);
        Self {
            lag,
            age_ms: lag.and_then(|lag| if lag == 0 { Some(0) } else { detail?.age_ms }),
            deleted_unread: detail.map(|detail| detail.deleted_unread).or(gap),
        }
    }

    /// The position over several partitions. A figure is unknown if any partition lacks it, or if
    /// there are no partitions.
    pub fn total(parts: impl IntoIterator<Item = Self>) -> Self {
        let sum = |first: Option<i64>, second| Some(first?.saturating_add(second?));
        let join = |first: Self, second: Self| Self {
            lag: sum(first.lag, second.lag),
            age_ms: first.age_ms.zip(second.age_ms).map(|(first, second)| first.max(second)),
            deleted_unread: sum(first.deleted_unread, second.deleted_unread),
        };
        parts.into_iter().reduce(join).unwrap_or_default()
    }
}

/// The figures of a group's position that cannot be derived from a partition's start and end
/// offsets. An OffsetFetch response carries them in the tagged field `POSITION_TAG`. The fields
/// mean the same as in `GroupPosition`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detail {
    pub age_ms: Option<i64>,
    pub deleted_unread: i64,
}

impl Detail {
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    pub fn encode(self) -> Vec<u8> {
        serde_json::to_vec(&self).expect("invariant: numbers serialise")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(committed: i64, detail: Option<Detail>) -> GroupPosition {
        GroupPosition::new(Offset(committed), Some((Offset(10), Offset(30))), detail)
    }

    #[test]
    fn lag_counts_what_can_still_be_read() {
        assert_eq!([25, 3, 40].map(|offset| at(offset, None).lag), [5, 20, 0].map(Some));
    }

    #[test]
    fn another_broker_shows_only_a_loss_that_lasts() {
        assert_eq!((at(3, None).deleted_unread, at(25, None).deleted_unread), (Some(7), None));
        assert_eq!((at(30, None).age_ms, at(25, None).age_ms), (Some(0), None));
    }

    #[test]
    fn one_unknown_partition_makes_the_total_unknown() {
        let detail = |age_ms| Some(Detail { age_ms: Some(age_ms), deleted_unread: 4 });
        let known = [at(25, detail(900)), at(20, detail(100))];
        let figures = |total: GroupPosition| (total.lag, total.age_ms, total.deleted_unread);
        assert_eq!(figures(GroupPosition::total(known)), (Some(15), Some(900), Some(8)));
        let leaderless = GroupPosition::new(Offset(0), None, detail(0));
        assert_eq!(figures(GroupPosition::total([known[0], leaderless])), (None, None, Some(8)));
        assert_eq!(GroupPosition::total([]), GroupPosition::default());
    }

    #[test]
    fn a_producers_time_gives_no_negative_age() {
        let ages = [400, 5_000, -1].map(|ms| age_ms(TimestampMs(ms), TimestampMs(1_000)));
        assert_eq!(ages, [Some(600), Some(0), None]);
    }
}
