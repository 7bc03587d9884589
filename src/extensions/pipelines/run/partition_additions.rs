//! What the cluster has recorded about the additions of partitions to a topic.
//!
//! At each addition, the cluster stores the end offsets of the existing partitions in the topic's
//! configs. A pipeline uses these *recorded ends* to give its sink the records of a key in order,
//! although the addition has moved the key to another partition.

use crate::error::Error;
use crate::topics;
use purlin_base::types::former_ends::{ENDS_CONFIG, FormerEnds};
use purlin_base::types::idempotency::{GROWTH_CONFIG, Growth};
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::Cluster;

/// A topic's recorded additions of partitions. There are none on Kafka, or without the right to
/// read the topic's configs.
#[derive(Debug, Default)]
pub(super) struct PartitionAdditions {
    /// The recorded ends of each addition.
    ends: FormerEnds,
    /// When partitions were last added. Older releases recorded this time, but not the ends.
    last_at: Option<TimestampMs>,
}

/// The records between two additions of partitions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LayoutPeriod {
    /// The partition count that producers used in this period.
    pub(super) count: usize,
    /// The offset at which the period begins in each partition.
    pub(super) starts: Vec<Offset>,
    /// The offset at which the period ends in each partition, or `None` for the last period.
    pub(super) ends: Option<Vec<Offset>>,
    /// Whether the period comes after a recorded addition, which explains why a key may appear in
    /// two partitions.
    pub(super) follows_addition: bool,
    /// Whether the sink has read past an addition's recorded end in one partition, but has not
    /// reached it in another. The unread records from before and after that addition then form a
    /// single period.
    pub(super) is_mixed: bool,
}

/// A partition's start and end, with the sink's position in it.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartitionOffsets {
    pub(super) start: Offset,
    /// The sink's position, at least `start`.
    pub(super) position: Offset,
    /// The high watermark, if the leader has reported it.
    pub(super) end: Option<Offset>,
}

impl PartitionAdditions {
    pub(super) async fn load(cluster: &Cluster, topic: &str, count: usize) -> Result<Self, Error> {
        let configs = topics::configs(cluster, topic, &[ENDS_CONFIG, GROWTH_CONFIG]).await?;
        let configs = configs.unwrap_or_default();
        let value = |key: &str| configs.get(key).map_or("", String::as_str);
        let last_at = Growth::parse_all(value(GROWTH_CONFIG)).last().map(|growth| growth.at);
        Ok(Self { ends: FormerEnds::parse(value(ENDS_CONFIG), count), last_at })
    }

    #[cfg(test)]
    pub(super) fn of(ends: &str, count: usize) -> Self {
        Self { ends: FormerEnds::parse(ends, count), last_at: None }
    }

    pub(super) fn last_at(&self) -> Option<TimestampMs> {
        self.last_at
    }

    pub(super) fn has_grown(&self) -> bool {
        self.last_at.is_some() || !self.additions().is_empty()
    }

    /// The ends of all partitions before each addition, oldest first.
    pub(super) fn additions(&self) -> &[Vec<Offset>] {
        self.ends.additions()
    }

    /// Returns the oldest period with unread records. The recorded ends are capped at the log's
    /// ends, because a mirrored or restored topic may be shorter than the original.
    pub(super) fn period(&self, partitions: &[PartitionOffsets]) -> LayoutPeriod {
        let count = partitions.len();
        let of_all = |ends: &[Offset]| {
            Vec::from_iter((0..count).map(|index| ends.get(index).copied().unwrap_or_default()))
        };
        let mut period = LayoutPeriod {
            count,
            starts: of_all(&[]),
            ends: None,
            follows_addition: false,
            is_mixed: false,
        };
        for recorded in self.additions() {
            let ends = of_all(recorded);
            let all = || partitions.iter().zip(&ends);
            let reachable = all().map(|(bounds, end)| bounds.end.map_or(*end, |at| at.min(*end)));
            let reachable: Vec<Offset> = reachable.collect();
            if partitions.iter().zip(&reachable).all(|(bounds, end)| bounds.position >= *end) {
                (period.starts, period.follows_addition) = (reachable, true);
            } else if all().any(|(bounds, end)| bounds.position > bounds.start.max(*end)) {
                return LayoutPeriod { follows_addition: true, is_mixed: true, ..period };
            } else {
                return LayoutPeriod { count: recorded.len(), ends: Some(reachable), ..period };
            }
        }
        period
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The count, the ends and whether it is mixed, from each partition's start, position and end.
    fn period(partitions: [(i64, i64, i64); 3]) -> (usize, Option<Vec<i64>>, bool) {
        let all_bounds = partitions.map(|(start, position, end)| PartitionOffsets {
            start: Offset(start),
            position: Offset(position),
            end: Some(Offset(end)),
        });
        let period = PartitionAdditions::of("5;8,4", 3).period(&all_bounds);
        (
            period.count,
            period.ends.map(|ends| ends.iter().map(|end| end.0).collect()),
            period.is_mixed,
        )
    }

    #[test]
    fn eras_are_read_in_turn() {
        assert_eq!(period([(0, 0, 9); 3]), (1, Some(vec![5, 0, 0]), false));
        assert_eq!(period([(0, 8, 9), (0, 3, 9), (0, 0, 9)]), (2, Some(vec![8, 4, 0]), false));
        assert_eq!(period([(0, 8, 9), (0, 4, 9), (0, 0, 9)]), (3, None, false));
    }

    #[test]
    fn neither_retention_nor_a_short_copy_makes_a_sink_wait() {
        assert_eq!(period([(9, 9, 9), (0, 0, 9), (2, 2, 9)]), (2, Some(vec![8, 4, 0]), false));
        assert_eq!(period([(0, 6, 6), (0, 4, 9), (0, 0, 9)]), (3, None, false));
    }

    #[test]
    fn a_sink_that_has_passed_an_end_early_reads_the_rest_as_one() {
        assert_eq!(period([(0, 9, 9), (0, 1, 9), (0, 0, 9)]), (3, None, true));
    }
}
