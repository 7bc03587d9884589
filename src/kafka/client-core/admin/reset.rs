//! Plans the reset of a group's offsets, and says what it would do. `purlin group seek` and the web
//! console both use this plan.

use super::positions::PositionReader;
use super::{Admin, TopicPartition};
use crate::StartAt;
use crate::cluster::Snapshot;
use futures::future::BoxFuture;
use purlin_admin_api::lag::lag;
use purlin_admin_api::span;
use purlin_base::types::{Offset, TimestampMs};
use std::collections::BTreeMap;

/// A time may be this far ahead without a warning, because clocks differ.
const CLOCK_SKEW_MS: i64 = 2_000;

/// Where the offsets are to move.
#[derive(Debug, Clone, Copy)]
pub enum Target {
    /// The start or end of the log, an offset, or a time.
    At(StartAt),
    /// This many offsets past the committed one, but within the log.
    Skip(i64),
}

/// Where a group stands before the reset. A partition without an entry has no offset.
pub type Current = BTreeMap<TopicPartition, Offset>;

/// Why no plan can be made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("skipping needs a committed offset, and {}-{} has none", .0.0, .0.1)]
    NoCommit(TopicPartition),
    #[error("{}-{} has no leader", .0.0, .0.1)]
    NoLeader(TopicPartition),
    #[error(transparent)]
    Client(#[from] crate::Error),
}

/// The partitions that a reset moves by default, by topic: those of `committed` that still exist.
/// A group's offsets outlive their topic for a while.
pub fn default_partitions<'a>(
    existing: &Snapshot,
    committed: impl Iterator<Item = &'a TopicPartition>,
) -> BTreeMap<String, Vec<i32>> {
    let mut chosen: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in committed {
        if existing.topics.get(topic).is_some_and(|info| info.partition(*partition).is_some()) {
            chosen.entry(topic.clone()).or_default().push(*partition);
        }
    }
    chosen
}

impl Target {
    /// A warning if the target is a time after `now`.
    pub fn warning(self, now: TimestampMs) -> Option<String> {
        let Self::At(StartAt::Timestamp(time)) = self else { return None };
        let ahead_ms = time.since(now).0;
        (ahead_ms > CLOCK_SKEW_MS).then(|| {
            format!(
                "that time is {} in the future, so the group moves to the end of each partition \
                 that has no later record; it does not wait for that time",
                span::rounded(ahead_ms)
            )
        })
    }
}

/// The change in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    /// The group's offset before the reset, if it has one.
    pub from: Option<Offset>,
    pub to: Offset,
    /// The partition's start and end, if its leader has told them.
    pub range: Option<(Offset, Offset)>,
}

impl Move {
    /// The lag after the reset.
    pub fn lag(&self) -> Option<i64> {
        self.range.map(|(start, end)| lag(self.to, start, end))
    }

    /// How far the group moves forward over records that exist. Without an offset, it passes all
    /// records from the log's start.
    fn distance(&self) -> Option<i64> {
        let from = match self.range {
            Some((start, end)) => self.from.unwrap_or(start).max(start).min(end),
            None => self.from?,
        };
        Some(self.to.since(from))
    }
}

/// The changes that a reset makes, ordered by topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub moves: Vec<Move>,
}

impl Plan {
    /// Finds the new offset of each of the `selected` partitions.
    pub fn new<'a>(
        admin: &'a Admin,
        current: &'a Current,
        selected: &'a BTreeMap<String, Vec<i32>>,
        target: Target,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let reader = PositionReader::new(admin);
            let mut moves = Vec::new();
            for (topic, partitions) in selected {
                let found = match target {
                    Target::At(start) => admin.find_offsets(topic, partitions, start).await?,
                    Target::Skip(_) => BTreeMap::new(),
                };
                for &partition in partitions {
                    let key = (topic.clone(), partition);
                    let from = current.get(&key).copied();
                    let range = reader.range(&key).await;
                    let to = match (target, from) {
                        (Target::At(_), _) => found.get(&partition).copied(),
                        (Target::Skip(_), None) => return Err(Error::NoCommit(key)),
                        (Target::Skip(count), Some(from)) => range.map(|(start, end)| {
                            Offset(from.0.saturating_add(count)).max(start).min(end)
                        }),
                    };
                    let to = to.ok_or(Error::NoLeader(key))?;
                    moves.push(Move { topic: topic.clone(), partition, from, to, range });
                }
            }
            Ok(Self { moves })
        })
    }

    /// The offsets to commit.
    pub fn offsets(&self) -> BTreeMap<TopicPartition, Offset> {
        let mut offsets = BTreeMap::new();
        offsets.extend(self.moves.iter().map(|one| ((one.topic.clone(), one.partition), one.to)));
        offsets
    }

    /// Says what the group will read again or skip, without a capital or a full stop.
    pub fn summary(&self) -> String {
        let records = |count: i64| format!("{count} record{}", if count == 1 { "" } else { "s" });
        let distances = || self.moves.iter().filter_map(Move::distance);
        let repeated: i64 = distances().map(|distance| (-distance).max(0)).sum();
        let skipped: i64 = distances().map(|distance| distance.max(0)).sum();
        let mut text = match (repeated, skipped) {
            (0, 0) => "no record is skipped or read again".to_owned(),
            (_, 0) => format!("the group will read {} again", records(repeated)),
            (0, _) => format!("the group will skip {}", records(skipped)),
            _ => format!(
                "the group will read {} again and skip {}",
                records(repeated),
                records(skipped)
            ),
        };
        let partitions = |count: usize| match count {
            1 => "1 partition".to_owned(),
            _ => format!("{count} partitions"),
        };
        let unknown = self.moves.iter().filter(|one| one.distance().is_none()).count();
        if unknown > 0 {
            text +=
                &format!(", apart from {} whose records cannot be counted", partitions(unknown));
        }
        let uncommitted = self.moves.iter().filter(|one| one.from.is_none()).count() - unknown;
        if uncommitted > 0 {
            text += &format!(
                "; in {} without a commit, records are counted from the earliest offset",
                partitions(uncommitted)
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The summary of moves from one offset to another, in logs with the offsets 100 to 400.
    fn summary(moves: &[(Option<i64>, i64)]) -> String {
        let moves = moves.iter().map(|&(from, to)| Move {
            topic: "t".to_owned(),
            partition: 0,
            from: from.map(Offset),
            to: Offset(to),
            range: Some((Offset(100), Offset(400))),
        });
        Plan { moves: moves.collect() }.summary()
    }

    #[test]
    fn partitions_without_a_commit_are_counted() {
        assert_eq!(
            summary(&[(Some(400), 400), (None, 400), (None, 400), (None, 400)]),
            "the group will skip 900 records; in 3 partitions without a commit, records are \
             counted from the earliest offset"
        );
    }

    #[test]
    fn only_records_that_exist_are_counted() {
        assert_eq!(
            summary(&[(Some(0), 100), (Some(900), 400)]),
            "no record is skipped or read again"
        );
        assert_eq!(
            summary(&[(Some(0), 101), (Some(300), 250)]),
            "the group will read 50 records again and skip 1 record"
        );
    }

    #[test]
    fn a_partition_with_neither_a_commit_nor_a_range_is_not_taken_for_empty() {
        let topic = "t".to_owned();
        let moves = vec![Move { topic, partition: 0, from: None, to: Offset(9), range: None }];
        assert!(Plan { moves }.summary().ends_with("1 partition whose records cannot be counted"));
    }

    #[test]
    fn only_a_future_time_warns() {
        let warning =
            |ms| Target::At(StartAt::Timestamp(TimestampMs(ms))).warning(TimestampMs(10_000));
        assert_eq!((warning(5_000), warning(11_000)), (None, None));
        assert!(warning(190_000).is_some_and(|text| text.contains("3 min in the future")));
        assert_eq!(Target::At(StartAt::Latest).warning(TimestampMs(0)), None);
    }
}
