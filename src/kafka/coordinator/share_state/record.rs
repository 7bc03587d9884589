//! The records of `__share_group_state`. Their kinds start at 100, so that Kafka's tools skip them.
//!
//! A key is its kind and a [`KeyLayout`]. A value is its version and the kind's layout.
//!
//! A share-partition is stored as a snapshot and later updates. An update's key has a *slot*, which
//! is its position after the snapshot. The share-partition's *owner* is the partition leader that
//! holds the latest fencing token.
//!
//! The *job index* stores the key hashes and delivery times of the records that wait for delivery.
//! Dead letters are the records that the group has given up on. A receipt is the token with which
//! an HTTP caller acknowledges a record.

use super::api::{DeadLetterMark, Key, Range, RecordState};
use crate::machine::{EncodedRecord, versioned};
use bytes::Bytes;
use purlin_base::protocol::schema::{request, schema};
use purlin_base::protocol::{DecodeError, Message, Reader, Str};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

/// The kind of the record with the last fencing token that was issued.
pub(crate) const TOKENS: i16 = 100;
/// The kind of the record that stores how many partitions a topic had when the group first read it.
pub(crate) const TOPIC: i16 = 101;
/// The kind of the record with a share-partition's whole state.
pub(crate) const SNAPSHOT: i16 = 102;
/// The kind of the record with changes since the snapshot.
pub(crate) const UPDATE: i16 = 103;
/// The kind of the record with one page of a job index.
pub(crate) const PAGE: i16 = 104;

request!(@message KeyLayout, i16::MAX);
request!(@message Count, 0);
request!(@message StateValue, 0);
request!(@message PageValue, 0);

schema! {
    /// The key of every kind. The version is the kind.
    struct KeyLayout {
        /// The group.
        group: Str, 101..;
        /// The topic.
        topic: TopicId, 101..;
        /// The partition.
        partition: PartitionIndex, 102..;
        /// The update's position after its snapshot. Reusing positions lets compaction drop
        /// updates.
        slot: i16, 103..;
        /// The page's first offset.
        first: Offset, 104..;
    }

    /// A page of the job index.
    struct PageValue {
        /// The page, as the partition's leader encoded it.
        page: Bytes, 0..;
    }

    /// The last token that was issued, or a topic's partition count when the group first read it.
    struct Count {
        /// The number.
        count: i64, 0..;
        /// The leader epoch of each of those partitions then.
        leader_epochs: Vec<LeaderEpoch>, 0.., tag 0;
    }

    /// A snapshot, or an update to it.
    struct StateValue {
        /// The owner's token; 0 for none.
        token: i64, 0..;
        /// The owner's leader epoch.
        leader_epoch: LeaderEpoch, 0..;
        /// The owner's last applied write.
        sequence: i64, 0..;
        /// Update slots that have been used.
        slots: i16, 0..;
        /// The start offset, or -1.
        start: Offset, 0..;
        /// All ranges in a snapshot; the changed ones in an update.
        ranges: Vec<RangeLayout>, 0..;
        /// Where to search for dead letters.
        mark: Option<MarkLayout>, 0.., nullable 0..;
        /// The ranges of an update or a large snapshot, in place of `ranges`.
        packed: Bytes, 0.., tag 0;
        /// Unfinished offsets that were deleted.
        expired: i64, 0.., tag 1;
        /// When the last of those offsets was deleted.
        expired_at_ms: i64, 0.., tag 2;
    }

    /// A range of offsets.
    struct RangeLayout {
        /// The first offset.
        first: Offset, 0..;
        /// The last offset.
        last: Offset, 0..;
        /// Kafka's number for the state.
        state: i8, 0..;
        /// The delivery count.
        deliveries: u16, 0..;
        /// The hash of the member that has acquired it, or the holder of its receipts.
        member: i64, 0.., tag 0;
    }

    /// A position in a dead-letter topic.
    struct MarkLayout {
        /// The topic.
        topic: TopicId, 0..;
        /// The partition.
        partition: PartitionIndex, 0..;
        /// The offset.
        offset: Offset, 0..;
        /// Whether the group is leaving this topic.
        is_sealed: bool, 0.., tag 0;
    }
}

/// A record that cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum Malformed {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A stored range has impossible offsets, or an unknown record state.
    #[error("an offset range or a record state is invalid")]
    Range,
}

impl KeyLayout {
    /// The record key of a share-partition. Only an update's key includes `slot`.
    pub(crate) fn of(key: &Key, slot: i16) -> Self {
        let group = Str::from(&*key.group);
        let topic = key.topic;
        let partition = key.partition;
        Self { group, topic, partition, slot, ..Default::default() }
    }

    /// Builds the record of this kind that has this key and `value`.
    pub(crate) fn with(&self, kind: i16, value: &impl Message) -> EncodedRecord {
        EncodedRecord { key: versioned(kind, self), value: Some(versioned(0, value)) }
    }

    pub(crate) fn tombstone(&self, kind: i16) -> EncodedRecord {
        EncodedRecord { key: versioned(kind, self), value: None }
    }

    /// Decodes a key and its kind. Returns `None` for a kind that this release does not know.
    pub(crate) fn read(bytes: Bytes) -> Result<Option<(i16, Self)>, DecodeError> {
        let mut reader = Reader::new(bytes);
        let kind = i16::from_be_bytes(reader.array()?);
        let is_known = (TOKENS..=PAGE).contains(&kind);
        is_known.then(|| Ok((kind, Self::decode(&mut reader, kind)?))).transpose()
    }
}

/// Decodes a value of any version, because later ones begin with the fields of version 0.
pub(crate) fn read_value<M: Message>(bytes: Bytes) -> Result<M, DecodeError> {
    let mut reader = Reader::new(bytes);
    let _version: [u8; 2] = reader.array()?;
    M::decode(&mut reader, 0)
}

impl From<Range> for RangeLayout {
    fn from(Range { first, last, state, deliveries }: Range) -> Self {
        let member = match state {
            RecordState::Acquired(member) | RecordState::Held(member) => i64::from_be_bytes(member),
            _ => 0,
        };
        Self {
            first,
            last,
            state: state.number().cast_signed(),
            deliveries,
            member,
            ..Default::default()
        }
    }
}

impl RangeLayout {
    pub(crate) fn parse(&self) -> Result<Range, Malformed> {
        let is_valid = self.first <= self.last && self.last.0 < i64::MAX;
        let state =
            RecordState::of_number(self.state.cast_unsigned(), || Some(self.member.to_be_bytes()));
        let state = state.filter(|_| is_valid).ok_or(Malformed::Range)?;
        Ok(Range { first: self.first, last: self.last, state, deliveries: self.deliveries })
    }
}

impl From<DeadLetterMark> for MarkLayout {
    fn from(DeadLetterMark { topic, partition, offset, is_sealed }: DeadLetterMark) -> Self {
        Self { topic, partition, offset, is_sealed, ..Default::default() }
    }
}

impl From<MarkLayout> for DeadLetterMark {
    fn from(MarkLayout { topic, partition, offset, is_sealed, .. }: MarkLayout) -> Self {
        Self { topic, partition, offset, is_sealed }
    }
}
