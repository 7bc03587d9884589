//! The operations on the stored delivery state of share groups (KIP-932), and their outcomes. They
//! travel between nodes, so variants are only ever appended, and obsolete ones keep their index.
//!
//! A job is a record to deliver, and is finished once it is acknowledged or archived. If the group
//! gives up on a job, a copy goes to a dead-letter topic. That copy is its dead letter, or just
//! letter.
//!
//! A partition leader claims a share-partition to become its owner, the only writer of its state. A
//! shard is the part of the coordinator that stores a group's state. The start offset is the
//! share-partition's first offset that may be unfinished.

use super::ranges::Ranges;
use bytes::Bytes;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bytes that a range takes at most, in memory or encoded.
pub(crate) const RANGE_BYTES: usize = 32;

/// The approximate bytes of a range in the store's packed form, including overhead.
pub(crate) const STORED_RANGE_BYTES: usize = 6;

/// Bytes of an operation or of one item of an outcome, besides its group's name and its ranges.
pub(crate) const ROW_BYTES: usize = 128;

/// A share-partition: one group's view of one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    pub group: Arc<str>,
    pub topic: TopicId,
    pub partition: PartitionIndex,
}

/// The stored state of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordState {
    Available,
    Acknowledged,
    /// The group has given up on the record, and its dead letter is not known to be written yet.
    Archiving,
    Archived,
    /// Locked to the member whose id has this hash.
    Acquired([u8; 8]),
    /// Like `Archiving`, for a job whose record was deleted from the log while it waited for
    /// delivery.
    Removed,
    /// Like `Acquired`, but locked to an HTTP caller. The caller acknowledges the record with a
    /// receipt, which names its holder. These bytes identify that holder.
    Held([u8; 8]),
}

impl RecordState {
    /// Kafka's number for the state, if Kafka has that state.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Available => 0,
            Self::Acquired(_) => 1,
            Self::Acknowledged => 2,
            Self::Archiving => 3,
            Self::Archived => 4,
            Self::Removed => 5,
            Self::Held(_) => 6,
        }
    }

    /// The inverse of `number`. `member` supplies the holder's bytes for the two locked states.
    pub(crate) fn of_number(number: u8, member: impl FnOnce() -> Option<[u8; 8]>) -> Option<Self> {
        Some(match number {
            0 => Self::Available,
            1 => Self::Acquired(member()?),
            2 => Self::Acknowledged,
            3 => Self::Archiving,
            4 => Self::Archived,
            5 => Self::Removed,
            6 => Self::Held(member()?),
            _ => return None,
        })
    }

    pub(crate) fn needs_dead_letter(self) -> bool {
        matches!(self, Self::Archiving | Self::Removed)
    }

    pub(crate) fn is_finished(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// Consecutive offsets in one state. `last` is inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub first: Offset,
    pub last: Offset,
    pub state: RecordState,
    /// How often each record has been delivered. It is not kept for finished records.
    pub deliveries: u16,
}

impl Range {
    pub(crate) fn len(&self) -> i64 {
        self.last.since(self.first) + 1
    }
}

/// The position from which a new leader searches for dead letters that were already written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterMark {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// Whether no further dead letter may be written to that partition.
    pub is_sealed: bool,
}

/// The offset in each dead-letter partition from which no record may be deleted. A new leader may
/// still search from there for letters that were already written (see `DeadLetterMark`).
pub(crate) type Holds = BTreeMap<PartitionId, Offset>;

/// The right to write one share-partition. A shard never issues a token twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token(pub(crate) i64);

/// A share-partition's state, as its new owner receives it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedState {
    pub token: Token,
    /// `None` until a leader has resolved `share.auto.offset.reset`.
    pub start: Option<Offset>,
    /// Sorted, disjoint and at or above the start. An offset in no range was never delivered.
    pub ranges: Ranges,
    /// The position from which to search for dead letters that earlier owners wrote.
    pub mark: Option<DeadLetterMark>,
}

/// The unfinished offsets that retention, compaction or DeleteRecords has removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredCount {
    pub count: u64,
    /// When the count last rose, in epoch milliseconds.
    pub at_ms: i64,
}

/// A change to one share-partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    pub key: Key,
    pub token: Token,
    /// Numbers a token's writes from 1. A write whose number is not above that of the last applied
    /// write succeeds without effect.
    pub sequence: u64,
    /// The new start offset, which is ignored if it is below the stored one.
    pub start: Offset,
    /// The changed ranges, which overlay the stored ones in order.
    pub ranges: Vec<Range>,
    /// The new position from which to search for dead letters. It replaces the stored one.
    pub mark: Option<DeadLetterMark>,
}

/// A page of a share-partition's job index. The index stores the key hashes and delivery times of
/// waiting jobs, so that a new leader need not read them from the log. Only the partition's leaders
/// interpret its bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPage {
    /// The first offset that the page covers, which identifies the page.
    pub first: Offset,
    /// The content, or empty bytes to delete the page.
    pub bytes: Bytes,
}

impl IndexPage {
    pub(crate) fn size(&self) -> usize {
        ROW_BYTES + self.bytes.len()
    }
}

/// A share-partition that has a start offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedPartition {
    pub key: Key,
    pub(crate) start: Offset,
    /// Whether any of its records waits for its dead letter to be written.
    pub has_archiving: bool,
}

/// A group's progress in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub start: Option<Offset>,
    /// The epoch of the last leader that claimed it.
    pub leader_epoch: LeaderEpoch,
    /// The finished offsets above the start, as inclusive ranges.
    pub finished: Vec<(Offset, Offset)>,
}

/// Why an operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StateError {
    #[error("another leader took over the share-partition, or its offsets were reset")]
    Fenced,
    #[error("the share group has no state for this topic; join the group first")]
    Gone,
    /// The operation may have been applied.
    #[error("the share group's state cannot be reached; try again")]
    Unavailable,
    #[error("the limit on stored share group state is reached; delete unused share groups")]
    Full,
}

/// An operation on the state of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Lets leaders claim the partitions of these topics.
    Initialize { group: Arc<str>, topics: Vec<TopicId> },
    /// This obsolete operation is refused; `Load` replaces it. It stays to keep the variants'
    /// indexes.
    Claim { key: Key, leader_epoch: LeaderEpoch },
    /// Applies the owner's change.
    Write(Write),
    /// Checks that `token` still owns the share-partition, and changes nothing.
    Check { key: Key, token: Token },
    /// Replaces the state, and fences its owner.
    Reset { key: Key, start: Option<Offset>, finished: Vec<Range> },
    /// Deletes the state of one topic, or of all. Repeat it after [`Outcome::Unfinished`].
    Delete { group: Arc<str>, topic: Option<TopicId> },
    /// Reads a page of the group's progress.
    Describe { group: Arc<str>, after: Option<PartitionId> },
    /// This obsolete operation is refused; `DueLettersIn` replaces it. It stays to keep the
    /// variants' indexes.
    DueLetters { key: Key, token: Token, topic: TopicId },
    /// Reads the offsets from which the shard needs dead-letter topics to be kept (`Holds`). This
    /// operation belongs to no group.
    Holds,
    /// Claims a share-partition: reads its state, and fences its earlier owner.
    Load { key: Key, leader_epoch: LeaderEpoch },
    /// Like `Describe`, but lists at most `SUMMARY_RANGES_MAX` finished ranges for each partition.
    /// One more range stands for the rest, and only its length is exact.
    Summarize { group: Arc<str>, after: Option<PartitionId> },
    /// Reads the ranges from `first` to `last` that wait for their dead letters. It fails unless
    /// the owner may write those letters to `topic` now.
    DueLettersIn { key: Key, token: Token, topic: TopicId, first: Offset, last: Offset },
    /// Like `Reset`, but offsets that are already finished stay finished.
    Finish { key: Key, start: Offset, finished: Vec<Range> },
    /// A write that also replaces the count of expired records.
    Expire(Write, ExpiredCount),
    /// Like `Expire`, and replaces pages of the job index too. [`Outcome::Unfinished`] means that
    /// some pages did not fit.
    WriteIndex(Write, ExpiredCount, Vec<IndexPage>),
    /// Reads a bounded number of job index pages, from an offset on.
    ReadIndex { key: Key, token: Token, from: Offset },
    /// Reads the leader epoch that the partition had when the group first read its topic.
    InitialEpoch { key: Key },
}

/// The outcome of an operation that succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The operation was applied in part: a `Delete` has more to delete, or some pages of a
    /// `WriteIndex` did not fit.
    Unfinished,
    /// No operation has this outcome. It keeps the indexes of the later ones.
    ClaimedState,
    /// A page of the group's progress, for `Describe` or `Summarize`.
    Described {
        rows: Vec<Progress>,
        is_last: bool,
    },
    /// The ranges whose dead letters the owner may write now.
    DueLetters(Vec<Range>),
    /// The offsets from which dead-letter topics must be kept.
    Holds(Holds),
    /// The state that `Load` claimed.
    Loaded(ClaimedState, ExpiredCount),
    /// Pages of the job index. If more pages follow, `next` is the offset to read from.
    Index {
        pages: Vec<IndexPage>,
        next: Option<Offset>,
    },
    InitialEpoch(Option<LeaderEpoch>),
}

impl Operation {
    pub(crate) fn group(&self) -> &str {
        match self {
            Self::Initialize { group, .. }
            | Self::Delete { group, .. }
            | Self::Describe { group, .. }
            | Self::Summarize { group, .. } => group,
            Self::Claim { key, .. }
            | Self::Write(Write { key, .. })
            | Self::Expire(Write { key, .. }, _)
            | Self::WriteIndex(Write { key, .. }, ..)
            | Self::ReadIndex { key, .. }
            | Self::InitialEpoch { key }
            | Self::Check { key, .. }
            | Self::DueLetters { key, .. }
            | Self::Reset { key, .. }
            | Self::Load { key, .. }
            | Self::DueLettersIn { key, .. }
            | Self::Finish { key, .. } => &key.group,
            Self::Holds => "",
        }
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Check { .. }
                | Self::Describe { .. }
                | Self::Summarize { .. }
                | Self::ReadIndex { .. }
                | Self::InitialEpoch { .. }
        )
    }

    /// An upper bound of its encoded size.
    pub(crate) fn bytes(&self) -> usize {
        let items = match self {
            Self::Initialize { topics, .. } => topics.len(),
            Self::Write(Write { ranges, .. })
            | Self::Expire(Write { ranges, .. }, _)
            | Self::WriteIndex(Write { ranges, .. }, ..)
            | Self::Reset { finished: ranges, .. }
            | Self::Finish { finished: ranges, .. } => ranges.len(),
            _ => 0,
        };
        let pages = match self {
            Self::WriteIndex(.., pages) => pages.iter().map(IndexPage::size).sum(),
            _ => 0,
        };
        ROW_BYTES + self.group().len() + items * RANGE_BYTES + pages
    }
}

impl Outcome {
    /// An upper bound of its encoded size.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Done | Self::Unfinished | Self::ClaimedState | Self::InitialEpoch(_) => 0,
            Self::Loaded(claimed, _) => ROW_BYTES + claimed.ranges.packed_bytes(),
            Self::DueLetters(ranges) => ranges.len() * RANGE_BYTES,
            Self::Index { pages, .. } => pages.iter().map(IndexPage::size).sum(),
            Self::Holds(holds) => holds.len() * ROW_BYTES,
            Self::Described { rows, .. } => rows.iter().map(Progress::bytes).sum(),
        }
    }
}

impl Progress {
    pub(crate) fn bytes(&self) -> usize {
        ROW_BYTES + size_of_val(self.finished.as_slice())
    }

    /// Moves the start past what retention has deleted, and counts the unfinished offsets below
    /// `end`. Returns `None` if there is no start offset.
    pub(crate) fn lag(&mut self, log_start: Offset, end: Offset) -> Option<i64> {
        let mut start = self.start?.max(log_start);
        self.finished.retain(|(first, last)| {
            let is_above = *first > start;
            if !is_above {
                start = start.max(last.next());
            }
            is_above
        });
        self.start = Some(start);
        let below_end =
            |(first, last): &(Offset, Offset)| end.min(last.next()).since(*first).max(0);
        Some((end.since(start) - self.finished.iter().map(below_end).sum::<i64>()).max(0))
    }
}
