//! Defines a consumer group's lag once, for the commands, the console, metrics and HTTP.
//!
//! A member may own a partition in which its group has no commit. Whether it began at the start or
//! at the end is its own choice, which no broker learns. Such a partition therefore counts from its
//! [`Origin`], and its lag is unknown while it also has older records.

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
    /// The part of an unknown lag that is known, if there is any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_at_least: Option<i64>,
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
            lag_at_least: None,
            age_ms: lag.and_then(|lag| if lag == 0 { Some(0) } else { detail?.age_ms }),
            deleted_unread: detail.map(|detail| detail.deleted_unread).or(gap),
        }
    }

    /// Computes the position in a partition that the group reads, and in which it has no commit.
    pub fn uncommitted(range: Option<(Offset, Offset)>, detail: Option<Detail>) -> Self {
        let Some((start, end)) = range else { return Self::default() };
        let Some(origin) = detail.and_then(|detail| detail.origin) else {
            let zero = (start >= end).then_some(0);
            let deleted_unread = (start == Offset::ZERO).then_some(0);
            return Self { lag: zero, lag_at_least: None, age_ms: zero, deleted_unread };
        };
        let mut position = Self::new(origin.from, range, detail);
        if start < origin.from.min(end) {
            position.lag_at_least = position.lag.take().filter(|lag| *lag > 0);
            position.age_ms = position.age_ms.filter(|age_ms| *age_ms > 0);
        }
        if origin.start < origin.from.min(start) {
            position.deleted_unread = position.deleted_unread.filter(|count| *count > 0);
        }
        position
    }

    /// The lag or, if that is unknown, its known part.
    pub fn known_lag(self) -> Option<i64> {
        self.lag.or(self.lag_at_least)
    }

    /// The position over several partitions. A figure is unknown if any partition lacks it, or if
    /// there are no partitions. Only a loss is shown even if other partitions' losses are unknown.
    pub fn total(parts: impl IntoIterator<Item = Self>) -> Self {
        let sum = |first: Option<i64>, second| Some(first?.saturating_add(second?));
        let known_sum = |first: Option<i64>, second: Option<i64>| {
            Some(first.unwrap_or(0).saturating_add(second.unwrap_or(0))).filter(|sum| *sum > 0)
        };
        let join = |first: Self, second: Self| {
            let lag = sum(first.lag, second.lag);
            Self {
                lag,
                lag_at_least: known_sum(first.known_lag(), second.known_lag())
                    .filter(|_| lag.is_none()),
                age_ms: first.age_ms.zip(second.age_ms).map(|(first, second)| first.max(second)),
                deleted_unread: sum(first.deleted_unread, second.deleted_unread)
                    .or(known_sum(first.deleted_unread, second.deleted_unread)),
            }
        };
        parts.into_iter().reduce(join).unwrap_or_default()
    }
}

/// Where a group began in a partition in which it has no commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The log start offset when the partition was assigned.
    pub start: Offset,
    /// The first offset that the group certainly has to read. It is the log's end at that time, or
    /// `start` once the group has shown that it reads older records.
    pub from: Offset,
}

/// How long a record has waited for a group whose offset has not moved. The coordinator times this
/// itself, so it does not depend on the record's timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    pub ms: i64,
    /// Whether that is much longer than the usual time between two commits.
    pub is_stalled: bool,
    /// Whether an open transaction holds that record back from `read_committed` consumers.
    pub is_held: bool,
}

/// The figures of a group's position that cannot be derived from a partition's start and end
/// offsets. Each partition of an OffsetFetch response carries them in the tagged field
/// `POSITION_TAG`. The first two fields mean the same as in `GroupPosition`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detail {
    pub age_ms: Option<i64>,
    pub deleted_unread: i64,
    /// It is set only for a partition without a commit, once its leader has responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<Wait>,
    /// The time since the last commit, even of an unchanged offset. It is set only with `wait`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_age_ms: Option<i64>,
    /// The producer whose open transaction is about to commit this offset. It is set only with
    /// `wait`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_producer: Option<i64>,
}

/// What a coordinator has seen of a group's members. The group of an OffsetFetch response carries
/// it in `POSITION_TAG`. It names no topic. Its presence also says that the response lists the
/// partitions without a commit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// How long the current rebalance has lasted.
    pub rebalancing_ms: Option<i64>,
    /// Some of the members that this rebalance waits for.
    pub awaited: Vec<String>,
    /// How many rebalances a classic group has completed within [`REBALANCES_WINDOW_MS`].
    pub rebalances: usize,
    /// Some of the members that have sent no heartbeat for half of their session timeout, each with
    /// the milliseconds since its last one.
    pub silent: Vec<(String, i64)>,
    /// The last members that left, the latest first.
    pub departures: Vec<Departure>,
    /// How long ago the last member left, if the group had members and has none now.
    pub empty_ms: Option<i64>,
    /// Whether a consumer that is no member keeps committing, as one does that assigns its own
    /// partitions.
    pub has_standalone_consumer: bool,
}

/// The time for which [`Activity::rebalances`] counts.
pub const REBALANCES_WINDOW_MS: i64 = 5 * 60_000;

/// A member that has left its group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub member: String,
    pub client_id: String,
    pub host: String,
    pub reason: DepartureReason,
    pub ago_ms: i64,
    /// The member's rebalance timeout, which consumers set to their `max.poll.interval.ms`.
    pub poll_interval_ms: i64,
}

/// Why a member left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DepartureReason {
    /// It said that it had exceeded `max.poll.interval.ms`, as a classic Java consumer does.
    PollTimeout,
    /// It left without a reason, after its offsets had stalled.
    Stalled,
    /// Its heartbeats stopped.
    SessionTimeout,
    /// It did not take part in a rebalance in time.
    RebalanceTimeout,
    /// It left without a reason.
    #[serde(other)]
    Left,
}

impl Activity {
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("invariant: plain data serialises")
    }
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
        let detail =
            |age_ms| Some(Detail { age_ms: Some(age_ms), deleted_unread: 4, ..Detail::default() });
        let known = [at(25, detail(900)), at(20, detail(100))];
        let figures = |total: GroupPosition| (total.lag, total.age_ms, total.deleted_unread);
        assert_eq!(figures(GroupPosition::total(known)), (Some(15), Some(900), Some(8)));
        let leaderless = GroupPosition::new(Offset(0), None, detail(0));
        assert_eq!(figures(GroupPosition::total([known[0], leaderless])), (None, None, Some(8)));
        assert_eq!(GroupPosition::total([]), GroupPosition::default());
    }

    /// The lag, its known part and the loss without a commit, in a log that is now `log`. `origin`
    /// has the log's start at the assignment, and the first offset that counts.
    fn uncommitted(origin: Option<(i64, i64)>, log: (i64, i64)) -> [Option<i64>; 3] {
        let detail = origin.map(|(start, from)| Detail {
            origin: Some(Origin { start: Offset(start), from: Offset(from) }),
            deleted_unread: (log.0 - from).max(0),
            ..Detail::default()
        });
        let position = GroupPosition::uncommitted(Some((Offset(log.0), Offset(log.1))), detail);
        [position.lag, position.lag_at_least, position.deleted_unread]
    }

    #[test]
    fn records_that_arrive_after_the_assignment_count_without_a_commit() {
        assert_eq!(uncommitted(Some((0, 0)), (0, 0)), [Some(0), None, Some(0)]);
        assert_eq!(uncommitted(Some((0, 0)), (0, 300)), [Some(300), None, Some(0)]);
        assert_eq!(uncommitted(Some((0, 0)), (500, 500)), [Some(0), None, Some(500)]);
    }

    #[test]
    fn older_records_make_the_figures_unknown() {
        assert_eq!(uncommitted(Some((0, 300)), (0, 300)), [None, None, Some(0)]);
        assert_eq!(uncommitted(Some((0, 300)), (0, 305)), [None, Some(5), Some(0)]);
        assert_eq!(uncommitted(Some((0, 300)), (300, 305)), [Some(5), None, None]);
        assert_eq!(uncommitted(Some((0, 300)), (302, 305)), [Some(3), None, Some(2)]);
    }

    #[test]
    fn another_broker_has_no_lag_without_a_commit_only_in_an_empty_partition() {
        assert_eq!(uncommitted(None, (0, 300)), [None, None, Some(0)]);
        assert_eq!(uncommitted(None, (0, 0)), [Some(0), None, Some(0)]);
        assert_eq!(uncommitted(None, (500, 500)), [Some(0), None, None]);
    }

    #[test]
    fn an_unknown_total_keeps_what_is_known() {
        let unknown = GroupPosition::default();
        let total = GroupPosition::total([at(25, None), unknown, at(3, None)]);
        assert_eq!(
            (total.lag, total.lag_at_least, total.deleted_unread),
            (None, Some(25), Some(7))
        );
        assert_eq!(GroupPosition::total([at(30, None), unknown]), unknown);
    }

    #[test]
    fn a_producers_time_gives_no_negative_age() {
        let ages = [400, 5_000, -1].map(|ms| age_ms(TimestampMs(ms), TimestampMs(1_000)));
        assert_eq!(ages, [Some(600), Some(0), None]);
    }
}
