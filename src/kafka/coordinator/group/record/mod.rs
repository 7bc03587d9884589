//! What is stored of groups, in the formats that Kafka has for `__consumer_offsets`, so that
//! Kafka's own tools can read them.
//!
//! A record's key and value each begin with a two-byte version. The key's version gives the kind of
//! record. A null value is a tombstone.
//!
//! Invariant: decoding what was encoded gives the same record. Kinds that we do not know are left
//! alone, as a newer release may have written them.

mod layout;
pub(crate) mod share;
pub(crate) mod streams;
#[cfg(test)]
mod tests;

pub use crate::machine::EncodedRecord;
pub use layout::{
    ClassicGroupValue, ClassicMemberMetadata, ClassicMemberValue, ClassicProtocol,
    ConsumerGroupValue, CurrentMemberValue, MemberValue, OffsetValue, PatternValue,
    TargetMemberValue, TargetValue, TopicPartitions,
};

use crate::machine::versioned;
use bytes::Bytes;
use layout::{GroupKey, GroupMemberKey, GroupPatternKey, OffsetKeyLayout};
use purlin_base::protocol::primitives::DecodeError;
use purlin_base::protocol::{Message, Reader, Str};
use purlin_base::types::PartitionIndex;

/// The key of a committed offset.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetKey {
    /// The group.
    pub group: Str,
    /// The topic.
    pub topic: Str,
    /// The partition.
    pub partition: PartitionIndex,
}

/// A record of a group or an offset. Without a value it is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum Record {
    /// A committed offset.
    Offset {
        /// The group, topic and partition.
        key: OffsetKey,
        /// The offset.
        value: Option<OffsetValue>,
    },
    /// A classic group with its members.
    ClassicGroup {
        /// The group.
        group: Str,
        /// The stored value, or `None` for a tombstone.
        value: Option<ClassicGroupValue>,
    },
    /// A consumer group's epoch.
    ConsumerGroup {
        /// The group.
        group: Str,
        /// The stored value, or `None` for a tombstone.
        value: Option<ConsumerGroupValue>,
    },
    /// A member of a consumer group, with its subscription.
    Member {
        /// The group.
        group: Str,
        /// The member.
        member: Str,
        /// The stored value, or `None` for a tombstone.
        value: Option<MemberValue>,
    },
    /// The epoch of a consumer group's target assignment.
    Target {
        /// The group.
        group: Str,
        /// The epoch.
        value: Option<TargetValue>,
    },
    /// The target assignment of a consumer group's member.
    TargetMember {
        /// The group.
        group: Str,
        /// The member.
        member: Str,
        /// The partitions.
        value: Option<TargetMemberValue>,
    },
    /// The current assignment of a consumer group's member.
    CurrentMember {
        /// The group.
        group: Str,
        /// The member.
        member: Str,
        /// Epoch and partitions.
        value: Option<CurrentMemberValue>,
    },
    /// The topics that match a regular expression with which a consumer group subscribes.
    Pattern {
        /// The group.
        group: Str,
        /// The pattern.
        pattern: Str,
        /// The topics.
        value: Option<PatternValue>,
    },
}

impl EncodedRecord {
    /// Whether this is a committed offset, which can be told without decoding.
    pub(crate) fn is_offset(&self) -> bool {
        self.key.starts_with(&kind::OFFSET.to_be_bytes())
    }
}

/// Kinds of keys, by the version that they begin with.
mod kind {
    /// An earlier key version of a committed offset, which is read but never written.
    pub(super) const OLD_OFFSET: i16 = 0;
    pub(super) const OFFSET: i16 = 1;
    pub(super) const CLASSIC_GROUP: i16 = 2;
    pub(super) const CONSUMER_GROUP: i16 = 3;
    pub(super) const MEMBER: i16 = 5;
    pub(super) const TARGET: i16 = 6;
    pub(super) const TARGET_MEMBER: i16 = 7;
    pub(super) const CURRENT_MEMBER: i16 = 8;
    pub(super) const PATTERN: i16 = 16;
}

/// Encodes a value in the version that this release writes.
fn value<M: Message + layout::VersionedValue>(value: Option<&M>) -> Option<Bytes> {
    value.map(|value| versioned(value.version(), value))
}

/// Writes an absent `classic` field (tag 0) as an explicit null, because Kafka assumes that a
/// member without that field uses the classic protocol.
fn with_explicit_null_classic(mut member: MemberValue) -> MemberValue {
    if member.classic.is_none() {
        member.unknown_tagged_fields.push(0, Bytes::from_static(&[0]));
    }
    member
}

/// Decodes a value of any version.
fn read<M: Message + layout::VersionedValue>(
    bytes: Option<Bytes>,
) -> Result<Option<M>, DecodeError> {
    let Some(bytes) = bytes else { return Ok(None) };
    let mut reader = Reader::new(bytes);
    let version = i16::from_be_bytes(reader.array()?);
    // A version from a newer release is read as the newest known one, since it begins with the same
    // fields.
    M::decode(&mut reader, version.clamp(0, M::VERSION_MAX)).map(Some)
}

impl Record {
    /// The record as it is written.
    #[must_use]
    pub fn encode(&self) -> EncodedRecord {
        let group_key = |group: &Str| GroupKey { group: group.clone(), ..Default::default() };
        let member_key = |group: &Str, member: &Str| GroupMemberKey {
            group: group.clone(),
            member: member.clone(),
            ..Default::default()
        };
        let (key, value) = match self {
            Self::Offset { key, value: offset } => {
                let key = OffsetKeyLayout {
                    group: key.group.clone(),
                    topic: key.topic.clone(),
                    partition: key.partition,
                    ..Default::default()
                };
                (versioned(kind::OFFSET, &key), value(offset.as_ref()))
            }
            Self::ClassicGroup { group, value: classic } => {
                (versioned(kind::CLASSIC_GROUP, &group_key(group)), value(classic.as_ref()))
            }
            Self::ConsumerGroup { group, value: consumer } => {
                (versioned(kind::CONSUMER_GROUP, &group_key(group)), value(consumer.as_ref()))
            }
            Self::Member { group, member, value: metadata } => {
                let metadata = metadata.clone().map(with_explicit_null_classic);
                (versioned(kind::MEMBER, &member_key(group, member)), value(metadata.as_ref()))
            }
            Self::Target { group, value: target } => {
                (versioned(kind::TARGET, &group_key(group)), value(target.as_ref()))
            }
            Self::TargetMember { group, member, value: target } => {
                let key = versioned(kind::TARGET_MEMBER, &member_key(group, member));
                (key, value(target.as_ref()))
            }
            Self::CurrentMember { group, member, value: current } => {
                let key = versioned(kind::CURRENT_MEMBER, &member_key(group, member));
                (key, value(current.as_ref()))
            }
            Self::Pattern { group, pattern, value: topics } => {
                let key = GroupPatternKey {
                    group: group.clone(),
                    pattern: pattern.clone(),
                    ..Default::default()
                };
                (versioned(kind::PATTERN, &key), value(topics.as_ref()))
            }
        };
        EncodedRecord { key, value }
    }

    /// Decodes a record. Returns `None` for an unknown kind.
    ///
    /// # Errors
    /// When the key or the value is malformed.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, DecodeError> {
        let mut reader = Reader::new(key);
        let version = i16::from_be_bytes(reader.array()?);
        let reader = &mut reader;
        let group = |reader: &mut Reader| GroupKey::decode(reader, version).map(|key| key.group);
        let member = |reader: &mut Reader| {
            GroupMemberKey::decode(reader, version).map(|key| (key.group, key.member))
        };
        Ok(Some(match version {
            kind::OLD_OFFSET | kind::OFFSET => {
                let OffsetKeyLayout { group, topic, partition, .. } =
                    OffsetKeyLayout::decode(reader, version)?;
                Self::Offset { key: OffsetKey { group, topic, partition }, value: read(value)? }
            }
            kind::CLASSIC_GROUP => {
                Self::ClassicGroup { group: group(reader)?, value: read(value)? }
            }
            kind::CONSUMER_GROUP => {
                Self::ConsumerGroup { group: group(reader)?, value: read(value)? }
            }
            kind::MEMBER => {
                let (group, member) = member(reader)?;
                Self::Member { group, member, value: read(value)? }
            }
            kind::TARGET => Self::Target { group: group(reader)?, value: read(value)? },
            kind::TARGET_MEMBER => {
                let (group, member) = member(reader)?;
                Self::TargetMember { group, member, value: read(value)? }
            }
            kind::CURRENT_MEMBER => {
                let (group, member) = member(reader)?;
                Self::CurrentMember { group, member, value: read(value)? }
            }
            kind::PATTERN => {
                let GroupPatternKey { group, pattern, .. } =
                    GroupPatternKey::decode(reader, version)?;
                Self::Pattern { group, pattern, value: read(value)? }
            }
            _ => return Ok(None),
        }))
    }
}
