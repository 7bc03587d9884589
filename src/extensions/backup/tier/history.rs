//! The list of earlier restore points, which a restore with `--at` can go back to. It does no I/O.
//!
//! A *restore point* has the offsets of all saved partitions as of one moment, and names
//! *snapshots*, the uploaded copies of their records. A replaced point is stored as a separate
//! object (a *part*) for the *grace period*, the time for which deleted data stays in the bucket.
//! *Thinning* drops points, so that older ones lie further apart.
//!
//! Invariant: below `POINTS_MAX`, thinning loses no record. It drops a point only if the next point
//! still has all of that point's snapshots.

use super::point::Point;
use purlin_base::types::{ClusterId, TimestampMs};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most points that are kept, which is more than a day's at the default interval.
const POINTS_MAX: usize = 512;

/// Dropping a point leaves a gap in time between its neighbours. Below `POINTS_MAX`, thinning drops
/// the point only if that gap is shorter than the point's age divided by this number.
const GAPS_PER_AGE: i64 = 12;

/// How many times per grace period expired points are dropped. They are dropped in batches, because
/// each change makes the cluster upload its catalog, the saved copy of its metadata, again.
const EXPIRIES_PER_GRACE: u64 = 24;

/// The replaced restore points that are still within their grace period.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Oldest first.
    points: Vec<ReplacedPoint>,
    /// The earliest time that a restore can still go back to. It is `None` until a point has
    /// expired.
    since_ms: Option<TimestampMs>,
}

/// A restore point that was replaced, and is kept for the grace period.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ReplacedPoint {
    /// The id of the part that holds the point.
    pub(super) part: ClusterId,
    /// When the point's offsets had all been read.
    cut_ms: TimestampMs,
    /// When the next point replaced it. Its grace period begins then.
    until_ms: TimestampMs,
    /// What this point has that the next one lacks.
    pub(super) ends: Discontinuity,
    /// The point, until its part is in the bucket.
    #[serde(skip)]
    pub(super) unstored: Option<Arc<Point>>,
}

/// What a restore point has that the next point lacks, and what is therefore lost if the point is
/// dropped. The variants go from the least to the most important.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Discontinuity {
    Nothing,
    /// A snapshot that the next point has replaced with another.
    Snapshot,
    /// A snapshot with records that were deleted.
    Records,
    /// A topic, its configs, or records that its log has lost.
    Topic,
    /// Possibly everything, because the next point may have been saved by another copy of the
    /// cluster.
    History,
}

impl Discontinuity {
    /// Returns the most important thing that `point` has and `next` lacks.
    fn between(point: &Point, next: &Point) -> Self {
        // A topic's `facts` are its description, which only a topic that is saved in snapshots has.
        let endings = point.saved_topics().map(|(id, topic)| match next.topics.get(id) {
            Some(later)
                if later.facts == topic.facts
                    && !later.partitions.is_empty()
                    && !later.partitions.iter().any(|partition| partition.follows_loss) =>
            {
                let keeps_snapshots =
                    topic.facts.is_none() || topic.snapshots().eq(later.snapshots());
                let mut pairs = topic.partitions.iter().zip(&later.partitions);
                // Deletions in repartition topics are ignored, because Kafka Streams deletes their
                // records as soon as it has processed them.
                let has_deleted = !topic.name.ends_with("-repartition")
                    && pairs.any(|(earlier, next)| next.cut.start > earlier.cut.start);
                match (keeps_snapshots, has_deleted) {
                    (true, _) => Self::Nothing,
                    (false, false) => Self::Snapshot,
                    (false, true) => Self::Records,
                }
            }
            _ => Self::Topic,
        });
        endings.max().unwrap_or(Self::Nothing)
    }
}

impl History {
    /// Whether the history has no points, and none has ever expired.
    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn points(&self) -> &[ReplacedPoint] {
        &self.points
    }

    pub(super) fn points_mut(&mut self) -> &mut [ReplacedPoint] {
        &mut self.points
    }

    /// Whether the point that a restore to `time` would need has expired.
    pub(super) fn has_expired(&self, time: TimestampMs) -> bool {
        Some(time) < self.since_ms
    }

    /// The ids of the parts that hold the points.
    pub fn parts(&self) -> impl Iterator<Item = ClusterId> {
        self.points.iter().map(|point| point.part)
    }

    /// Keeps `point`, which `next` replaces, under the new id `part`. `continues` is false if
    /// `next` may be of another copy of the cluster.
    pub fn push(&mut self, part: ClusterId, point: &Point, next: &Point, continues: bool) {
        if point.saved_topics().next().is_some() {
            self.add(ReplacedPoint {
                part,
                cut_ms: point.moment().cut_ms,
                until_ms: next.moment().cut_ms,
                ends: if continues {
                    Discontinuity::between(point, next)
                } else {
                    Discontinuity::History
                },
                unstored: Some(Arc::new(point.only_saved_topics())),
            });
        }
    }

    /// Appends `point`, and thins the list.
    fn add(&mut self, point: ReplacedPoint) {
        let now = point.until_ms;
        self.points.push(point);
        loop {
            // Points are ranked for dropping by their discontinuity. A tie is decided by how far
            // the resulting gap would exceed the allowed gap. The previous point's discontinuity
            // counts too, because this point is the first to show the state after it.
            let costs = self.points.windows(2).zip(1..).map(|(pair, index)| {
                let before = &pair[0];
                let point = &pair[1];
                let gap_ms = point.until_ms.since(before.cut_ms).0;
                let excess_ms = gap_ms - now.since(point.cut_ms).0 / GAPS_PER_AGE;
                ((before.ends.max(point.ends), excess_ms), index)
            });
            let is_full = self.points.len() > POINTS_MAX;
            let cheapest =
                costs.min().filter(|(cost, _)| is_full || *cost < (Discontinuity::Nothing, 0));
            let Some((_, index)) = cheapest else { return };
            let dropped = self.points.remove(index);
            let before = &mut self.points[index - 1];
            (before.until_ms, before.ends) = (dropped.until_ms, before.ends.max(dropped.ends));
        }
    }

    /// Drops the points whose grace period is over. `now` is `None` while this node's clock
    /// disagrees with those of the other nodes. No point expires then, unless `grace_ms` is 0.
    pub fn expire(&mut self, grace_ms: u64, now: Option<TimestampMs>) {
        let is_older = |point: &ReplacedPoint, ms| {
            ms == 0 || now.is_some_and(|now| now.0 >= point.until_ms.0.saturating_add_unsigned(ms))
        };
        let longest_ms = grace_ms.saturating_add(grace_ms / EXPIRIES_PER_GRACE);
        if self.points.first().is_some_and(|point| is_older(point, longest_ms)) {
            let count = self.points.iter().take_while(|point| is_older(point, grace_ms)).count();
            self.since_ms = self.points.drain(..count).map(|point| point.until_ms).max();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL_MS: i64 = 300_000;
    const DAY_MS: i64 = 288 * INTERVAL_MS;

    /// The numbers of the points that are left of `count`.
    fn kept(count: i64, grace_ms: i64, ends: impl Fn(i64) -> Discontinuity) -> Vec<i64> {
        let mut history = History::default();
        for number in 0..count {
            let [cut_ms, until_ms] =
                [number, number + 1].map(|interval| TimestampMs(interval * INTERVAL_MS));
            let part = ClusterId::ZERO;
            let ends = ends(number);
            history.add(ReplacedPoint { part, cut_ms, until_ms, ends, unstored: None });
            history.expire(grace_ms as u64, Some(until_ms));
            history.expire(1, None);
            assert!(!history.has_expired(TimestampMs(until_ms.0 - grace_ms)));
        }
        history.points.iter().map(|point| point.cut_ms.0 / INTERVAL_MS).collect()
    }

    #[test]
    fn points_thin_with_age_and_cover_the_grace_period() {
        let left = kept(600, DAY_MS, |number| {
            if number == 333 { Discontinuity::Snapshot } else { Discontinuity::Nothing }
        });
        assert!(left.len() < 80 && (270..=312).contains(&left[0]), "{left:?}");
        assert!((576..600).chain([333, 334]).all(|number| left.contains(&number)), "{left:?}");
        assert!(
            left.windows(2).all(|pair| pair[1] - pair[0] <= 1.max((600 - pair[0]) / 12)),
            "{left:?}"
        );
    }

    #[test]
    fn a_full_history_keeps_the_last_point_of_a_topic() {
        let left = kept(700, 7 * DAY_MS, |number| {
            if number == 5 { Discontinuity::Topic } else { Discontinuity::Snapshot }
        });
        assert!(left.len() == POINTS_MAX && left.contains(&5), "{left:?}");
    }
}
