//! A share consumer's acknowledgements: those that wait to be sent, and the outcomes of those that
//! were sent. `ShareConsumer::commit` reports the outcomes to the application.

use super::Partition;
use crate::Error;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::Offset;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The most outcomes that are kept between two commits.
const OUTCOMES_MAX: usize = 65_536;

/// The acknowledgement type of an offset without a record.
const GAP: i8 = 0;

/// How a member acknowledges a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AckKind {
    /// It is processed.
    Accept,
    /// It should be delivered again.
    Release,
    /// It cannot be processed.
    Reject,
    /// It needs more time.
    Renew,
}

impl AckKind {
    fn to_i8(self) -> i8 {
        match self {
            Self::Accept => 1,
            Self::Release => 2,
            Self::Reject => 3,
            Self::Renew => 4,
        }
    }
}

/// The acknowledgement of one record.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Acknowledgement {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: Offset,
    /// The type of the acknowledgement.
    pub kind: AckKind,
}

/// The outcomes of the acknowledgements since the previous commit.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
#[must_use = "an acknowledgement may have failed"]
pub struct Commit {
    /// The acknowledgements that a broker confirmed. A broker also confirms the acknowledgement of
    /// a record that the group has already moved past.
    pub confirmed: Vec<Acknowledgement>,
    /// The acknowledgements that failed. `INVALID_RECORD_STATE` means that a lock in that partition
    /// had expired.
    pub failed: Vec<(Acknowledgement, Error)>,
    /// How many are in neither list, because more than 65,536 outcomes waited for this commit.
    pub omitted: u64,
}

impl Commit {
    /// Reduces the outcomes to one result, for an application that treats every failure alike.
    ///
    /// # Errors
    /// The cause of the first failed acknowledgement.
    pub fn into_result(self) -> Result<(), Error> {
        self.failed.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
    }
}

/// Consecutive offsets with one acknowledgement type. `Pending` stores it under its first offset.
#[derive(Debug, Clone, Copy)]
struct AckRange {
    last: i64,
    /// The acknowledgement type as the protocol encodes it.
    wire_type: i8,
    /// Set if the application made the acknowledgement and expects its outcome. Such a range has a
    /// single offset.
    kind: Option<AckKind>,
}

/// The acknowledgements of one request.
#[derive(Debug, Default)]
pub(super) struct Pending(BTreeMap<Partition, BTreeMap<i64, AckRange>>);

impl Pending {
    pub(super) fn add(&mut self, partition: Partition, offset: Offset, kind: AckKind) {
        let range = AckRange { last: offset.0, wire_type: kind.to_i8(), kind: Some(kind) };
        self.0.entry(partition).or_default().insert(offset.0, range);
    }

    /// Renews the lock of a record that was fetched but not yet handed to the application.
    pub(super) fn renew_prefetched(&mut self, partition: Partition, offset: Offset) {
        let range = AckRange { last: offset.0, wire_type: AckKind::Renew.to_i8(), kind: None };
        self.0.entry(partition).or_default().entry(offset.0).or_insert(range);
    }

    /// Acknowledges the inclusive range `span`. With `is_gap`, its offsets have no records.
    /// Otherwise they could not be read, and are released.
    pub(super) fn add_gap_or_release(
        &mut self,
        partition: &Partition,
        span: (i64, i64),
        is_gap: bool,
    ) {
        let wire_type = if is_gap { GAP } else { AckKind::Release.to_i8() };
        let range = AckRange { last: span.1, wire_type, kind: None };
        self.0.entry(partition.clone()).or_default().insert(span.0, range);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.0.keys()
    }

    pub(super) fn has_renewals(&self) -> bool {
        let mut ranges = self.0.values().flat_map(BTreeMap::values);
        ranges.any(|range| range.wire_type == AckKind::Renew.to_i8())
    }

    pub(super) fn renews(&self, partition: &Partition, offset: Offset) -> bool {
        let range = self.0.get(partition).and_then(|ranges| ranges.get(&offset.0));
        range.is_some_and(|range| range.wire_type == AckKind::Renew.to_i8())
    }

    /// First offset, last offset and type, ascending, with neighbours of one type merged.
    pub(super) fn batches(&self) -> BTreeMap<Partition, Vec<(i64, i64, i8)>> {
        let merge = |ranges: &BTreeMap<i64, AckRange>| {
            let mut batches: Vec<(i64, i64, i8)> = Vec::new();
            for (&first, range) in ranges {
                match batches.last_mut() {
                    Some((_, last, kind)) if *last == first - 1 && *kind == range.wire_type => {
                        *last = range.last;
                    }
                    _ => batches.push((first, range.last, range.wire_type)),
                }
            }
            batches
        };
        self.0.iter().map(|(partition, ranges)| (partition.clone(), merge(ranges))).collect_tree()
    }
}

/// What the next commit reports.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    /// Each acknowledgement with its error, if it failed, oldest first.
    kept: VecDeque<(Acknowledgement, Option<Error>)>,
    /// How many outcomes were dropped, because more than `OUTCOMES_MAX` were waiting.
    omitted: u64,
    /// Whether a commit is waiting. No outcomes are dropped then, however many there are.
    pub(super) is_committing: bool,
}

impl Outcomes {
    pub(super) fn record_results(
        &mut self,
        acks: Pending,
        outcome: impl Fn(&Partition) -> Result<(), Error>,
    ) {
        for (partition, ranges) in acks.0 {
            let error = outcome(&partition).err();
            let Partition { topic, index, .. } = partition;
            self.kept.extend(ranges.into_iter().filter_map(|(offset, range)| {
                let topic = topic.clone();
                let offset = Offset(offset);
                let kind = range.kind?;
                Some((Acknowledgement { topic, partition: index, offset, kind }, error.clone()))
            }));
        }
        if !self.is_committing {
            let excess = self.kept.len().saturating_sub(OUTCOMES_MAX);
            self.kept.drain(..excess);
            self.omitted += excess as u64;
        }
    }

    pub(super) fn take(&mut self) -> Commit {
        let Self { kept, omitted, .. } = std::mem::take(self);
        let mut commit = Commit { omitted, ..Commit::default() };
        for (ack, error) in kept {
            match error {
                None => commit.confirmed.push(ack),
                Some(error) => commit.failed.push((ack, error)),
            }
        }
        commit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::TopicId;

    fn partition(index: i32) -> Partition {
        Partition { topic_id: TopicId([1; 16]), index, topic: "t".into() }
    }

    #[test]
    fn neighbours_of_one_type_merge_and_the_last_word_counts() {
        let mut pending = Pending::default();
        for offset in [4, 0, 1, 2, 9] {
            pending.add(partition(0), Offset(offset), AckKind::Accept);
        }
        pending.add(partition(0), Offset(2), AckKind::Reject);
        pending.add_gap_or_release(&partition(0), (5, 8), true);
        pending.renew_prefetched(partition(0), Offset(9));
        assert!(!pending.has_renewals());
        let expected = [(0, 1, 1), (2, 2, 3), (4, 4, 1), (5, 8, 0), (9, 9, 1)];
        assert_eq!(pending.batches()[&partition(0)], expected);
    }

    #[test]
    fn outcomes_are_by_partition_and_bounded() {
        let mut pending = Pending::default();
        for offset in 0..OUTCOMES_MAX as i64 {
            pending.add(partition(0), Offset(offset), AckKind::Accept);
        }
        pending.add(partition(1), Offset(7), AckKind::Release);
        pending.add_gap_or_release(&partition(1), (8, 9), true);
        let mut outcomes = Outcomes::default();
        outcomes.record_results(pending, |partition| {
            if partition.index == 0 { Ok(()) } else { Err(Error::Closed) }
        });
        let commit = outcomes.take();
        assert_eq!((commit.confirmed.len(), commit.omitted), (OUTCOMES_MAX - 1, 1));
        assert_eq!((commit.failed.len(), commit.failed[0].0.offset), (1, Offset(7)));
        assert_eq!(commit.into_result(), Err(Error::Closed));
    }
}
