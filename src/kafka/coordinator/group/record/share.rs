//! The records that describe share groups and their members in `__consumer_offsets`, in Kafka's
//! formats.
//!
//! A node joins a group on behalf of its HTTP callers, as a member with `has_receipts`. That member
//! hands out a receipt with each message. The caller uses the receipt to acknowledge the message.

use super::layout::{GroupKey, GroupMemberKey, VersionedValue};
use super::{
    EncodedRecord, TargetMemberValue, TargetValue, TopicPartitions, read, value, versioned,
};
use bytes::Bytes;
use purlin_base::protocol::schema::{request, schema};
use purlin_base::protocol::{DecodeError, Message, Reader, Str};

// The key versions, which identify the type of a record. Each matches a `ShareRecord` variant.
const MEMBER_KEY_VERSION: i16 = 10;
const GROUP_KEY_VERSION: i16 = 11;
const TARGET_KEY_VERSION: i16 = 12;
const TARGET_MEMBER_KEY_VERSION: i16 = 13;
const CURRENT_MEMBER_KEY_VERSION: i16 = 14;

/// A record of one group. Without a value it is a tombstone. A `Str` is a member id.
#[derive(Debug)]
pub(crate) enum ShareRecord {
    /// The group epoch, and a hash of the subscribed topics.
    Group(Option<ShareGroupValue>),
    /// The epoch of the target assignment, which is the one that the assignor last computed.
    Target(Option<TargetValue>),
    /// A member's subscription and client details.
    Member(Str, Option<ShareMemberValue>),
    /// A member's part of the target assignment.
    TargetMember(Str, Option<TargetMemberValue>),
    /// A member's epoch, and the partitions that it currently has.
    CurrentMember(Str, Option<ShareCurrentValue>),
}

schema! {
    /// `ShareGroupMetadataValue`.
    struct ShareGroupValue {
        /// The group epoch.
        epoch: i32, 0..;
        /// A hash of the subscribed topics.
        topics_hash: i64, 0..;
    }

    /// `ShareGroupMemberMetadataValue`.
    struct ShareMemberValue {
        /// The member's rack.
        rack: Option<Str>, 0.., nullable 0..;
        /// Its client id.
        client_id: Str, 0..;
        /// Its address.
        client_host: Str, 0..;
        /// Its subscription, sorted.
        topics: Vec<Str>, 0..;
        /// Purlin's extension: the session timeout that it gets after a failover.
        session_timeout_ms: i32, 0.., tag 10_400, default 45_000;
        /// Purlin's extension: it hands out receipts for all partitions, and the assignor ignores
        /// it.
        has_receipts: bool, 0.., tag 10_402;
    }

    /// `ShareGroupCurrentMemberAssignmentValue`.
    struct ShareCurrentValue {
        /// The member's epoch.
        epoch: i32, 0..;
        /// The epoch that it had before.
        previous_epoch: i32, 0..;
        /// Always 0, stable.
        state: i8, 0..;
        /// Its partitions.
        assigned: Vec<TopicPartitions>, 0..;
    }
}

/// Implements encoding and decoding for record values whose only version, 0, is flexible.
macro_rules! values {
    ($($name:ident),*) => {$(
        request!(@message $name, 0);
        impl VersionedValue for $name {
            const VERSION_MAX: i16 = 0;
            fn version(&self) -> i16 {
                0
            }
        }
    )*};
}

pub(super) use values;

values!(ShareGroupValue, ShareMemberValue, ShareCurrentValue);

impl ShareRecord {
    pub(crate) fn has_value(&self) -> bool {
        !matches!(
            self,
            Self::Group(None)
                | Self::Target(None)
                | Self::Member(_, None)
                | Self::TargetMember(_, None)
                | Self::CurrentMember(_, None)
        )
    }

    pub(crate) fn encode(&self, group: &Str) -> EncodedRecord {
        let (kind, member, value) = match self {
            Self::Group(stored) => (GROUP_KEY_VERSION, None, value(stored.as_ref())),
            Self::Target(stored) => (TARGET_KEY_VERSION, None, value(stored.as_ref())),
            Self::Member(id, stored) => (MEMBER_KEY_VERSION, Some(id), value(stored.as_ref())),
            Self::TargetMember(id, stored) => {
                (TARGET_MEMBER_KEY_VERSION, Some(id), value(stored.as_ref()))
            }
            Self::CurrentMember(id, stored) => {
                (CURRENT_MEMBER_KEY_VERSION, Some(id), value(stored.as_ref()))
            }
        };
        EncodedRecord { key: key(kind, group, member), value }
    }

    /// The group and the record; `None` for records of other kinds.
    pub(crate) fn decode(
        key: Bytes,
        value: Option<Bytes>,
    ) -> Result<Option<(Str, Self)>, DecodeError> {
        let mut reader = Reader::new(key);
        let kind = i16::from_be_bytes(reader.array()?);
        Ok(Some(match kind {
            GROUP_KEY_VERSION => {
                (GroupKey::decode(&mut reader, kind)?.group, Self::Group(read(value)?))
            }
            TARGET_KEY_VERSION => {
                (GroupKey::decode(&mut reader, kind)?.group, Self::Target(read(value)?))
            }
            MEMBER_KEY_VERSION | TARGET_MEMBER_KEY_VERSION | CURRENT_MEMBER_KEY_VERSION => {
                let GroupMemberKey { group, member, .. } =
                    GroupMemberKey::decode(&mut reader, kind)?;
                let record = match kind {
                    MEMBER_KEY_VERSION => Self::Member(member, read(value)?),
                    TARGET_MEMBER_KEY_VERSION => Self::TargetMember(member, read(value)?),
                    _ => Self::CurrentMember(member, read(value)?),
                };
                (group, record)
            }
            _ => return Ok(None),
        }))
    }
}

/// Encodes the key of a record. `kind` is the key version, which identifies the type of record.
pub(super) fn key(kind: i16, group: &Str, member: Option<&Str>) -> Bytes {
    let group = group.clone();
    match member.cloned() {
        Some(member) => versioned(kind, &GroupMemberKey { group, member, ..Default::default() }),
        None => versioned(kind, &GroupKey { group, ..Default::default() }),
    }
}
