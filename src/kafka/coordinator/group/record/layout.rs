//! The layouts of keys and values, field by field, as in Kafka's schemas for the group coordinator.

use bytes::Bytes;
use purlin_base::protocol::Str;
use purlin_base::protocol::schema::{request, schema};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};

/// A record value that has several versions. It says which version to write, and the newest one
/// that can be read.
pub(super) trait VersionedValue {
    /// The newest version whose fields are known.
    const VERSION_MAX: i16;
    /// The version that is written.
    fn version(&self) -> i16;
}

/// Implements encoding and decoding for each struct. `flexible` is its first flexible version
/// (`i16::MAX` for none), `written` the version to write, and `known` the newest to read.
macro_rules! layouts {
    ($($name:ident, flexible $flexible:expr $(, written $version:literal, known $max:literal)?;)*) => {$(
        request!(@message $name, $flexible);
        $(impl VersionedValue for $name {
            const VERSION_MAX: i16 = $max;
            fn version(&self) -> i16 {
                $version
            }
        })?
    )*};
}

layouts! {
    OffsetKeyLayout, flexible i16::MAX;
    GroupKey, flexible i16::MAX;
    GroupMemberKey, flexible i16::MAX;
    GroupPatternKey, flexible i16::MAX;
    OffsetValue, flexible 4;
    ClassicGroupValue, flexible 4, written 3, known 4;
    ConsumerGroupValue, flexible 0, written 0, known 0;
    MemberValue, flexible 0, written 0, known 0;
    TargetValue, flexible 0, written 0, known 0;
    TargetMemberValue, flexible 0, written 0, known 0;
    CurrentMemberValue, flexible 0, written 0, known 0;
    PatternValue, flexible 0, written 0, known 0;
}

impl VersionedValue for OffsetValue {
    const VERSION_MAX: i16 = 4;
    fn version(&self) -> i16 {
        // Only version 1 can say when an offset expires; it is used only for that, because it lacks
        // the leader epoch and the topic id.
        if self.expire_time == TimestampMs::NONE { Self::VERSION_MAX } else { 1 }
    }
}

schema! {
    /// Key of an offset (`OffsetCommitKey`).
    struct OffsetKeyLayout {
        /// The group.
        group: Str, 0..;
        /// The topic.
        topic: Str, 0..;
        /// The partition.
        partition: PartitionIndex, 0..;
    }

    /// The key of a record of which a group has one.
    struct GroupKey {
        /// The group.
        group: Str, 0..;
    }

    /// The key of a record of which each member has one.
    struct GroupMemberKey {
        /// The group.
        group: Str, 0..;
        /// The member.
        member: Str, 0..;
    }

    /// Key of a pattern of topics (`ConsumerGroupRegularExpressionKey`).
    struct GroupPatternKey {
        /// The group.
        group: Str, 0..;
        /// The pattern.
        pattern: Str, 0..;
    }

    /// A committed offset (`OffsetCommitValue`).
    struct OffsetValue {
        /// The next offset to be read.
        offset: Offset, 0..;
        /// The leader epoch of the last record that was read; -1 if unknown.
        leader_epoch: LeaderEpoch, 3.., default LeaderEpoch::NONE;
        /// The metadata that the client committed with the offset.
        metadata: Str, 0..;
        /// When it was committed.
        commit_time: TimestampMs, 0..;
        /// When it expires, in the one version that says so.
        expire_time: TimestampMs, 1..=1, default TimestampMs::NONE;
        /// The topic's id.
        topic_id: TopicId, 4.., tag 0;
    }

    /// A classic group (`GroupMetadataValue`).
    struct ClassicGroupValue {
        /// What kind of group it is, for instance `consumer`.
        protocol_type: Str, 0..;
        /// Counts the rebalances.
        generation: i32, 0..;
        /// The chosen protocol.
        protocol: Option<Str>, 0.., nullable 0..;
        /// The member that assigns.
        leader: Option<Str>, 0.., nullable 0..;
        /// Since when the group is in its state.
        state_time: TimestampMs, 2.., default TimestampMs::NONE;
        /// The members.
        members: Vec<ClassicMemberValue>, 0..;
    }

    /// A member of a classic group.
    struct ClassicMemberValue {
        /// Its id.
        member: Str, 0..;
        /// The `group.instance.id` of a static member.
        instance: Option<Str>, 3.., nullable 3..;
        /// The client id.
        client_id: Str, 0..;
        /// The client's address.
        client_host: Str, 0..;
        /// How long the member may take to rejoin during a rebalance, in milliseconds.
        rebalance_timeout_ms: i32, 1..;
        /// The session timeout, in milliseconds.
        session_timeout_ms: i32, 0..;
        /// The member's metadata for the chosen protocol.
        subscription: Bytes, 0..;
        /// The assignment from the group's leader.
        assignment: Bytes, 0..;
    }

    /// A consumer group (`ConsumerGroupMetadataValue`).
    struct ConsumerGroupValue {
        /// The group epoch.
        epoch: i32, 0..;
        /// Changes when a topic that the group reads changes.
        metadata_hash: i64, 0.., tag 0;
    }

    /// A member of a consumer group (`ConsumerGroupMemberMetadataValue`).
    struct MemberValue {
        /// The `group.instance.id` of a static member.
        instance: Option<Str>, 0.., nullable 0..;
        /// The consumer's rack.
        rack: Option<Str>, 0.., nullable 0..;
        /// The client id.
        client_id: Str, 0..;
        /// The client's address.
        client_host: Str, 0..;
        /// The topics that the member subscribes to by name.
        topics: Vec<Str>, 0..;
        /// The pattern that the member subscribes to.
        pattern: Option<Str>, 0.., nullable 0..;
        /// Milliseconds that it may take to give up partitions.
        rebalance_timeout_ms: i32, 0.., default -1;
        /// The member's preferred server-side assignor.
        assignor: Option<Str>, 0.., nullable 0..;
        /// Set only for a member that uses the classic protocol.
        classic: Option<ClassicMemberMetadata>, 0.., nullable 0.., tag 0;
    }

    /// What a consumer group keeps of a member that speaks the classic protocol.
    struct ClassicMemberMetadata {
        /// The session timeout, in milliseconds.
        session_timeout_ms: i32, 0..;
        /// The protocols that the member supports, in order of preference.
        protocols: Vec<ClassicProtocol>, 0..;
    }

    /// A protocol that such a member can work with.
    struct ClassicProtocol {
        /// Its name.
        name: Str, 0..;
        /// The member's metadata for this protocol.
        metadata: Bytes, 0..;
    }

    /// The target assignment of a consumer group (`ConsumerGroupTargetAssignmentMetadataValue`).
    struct TargetValue {
        /// The group epoch that it was made for.
        epoch: i32, 0..;
        /// When it was made; 0 if unknown.
        time: TimestampMs, 0.., tag 0;
    }

    /// A member's target assignment (`ConsumerGroupTargetAssignmentMemberValue`).
    struct TargetMemberValue {
        /// The partitions.
        partitions: Vec<TopicPartitions>, 0..;
    }

    /// A member's current assignment (`ConsumerGroupCurrentMemberAssignmentValue`).
    struct CurrentMemberValue {
        /// Its epoch.
        epoch: i32, 0..;
        /// Its epoch before that.
        previous_epoch: i32, 0..;
        /// 0: stable; 1: has to give up partitions; 2: waits for partitions of others.
        state: i8, 0..;
        /// The partitions that it has.
        assigned: Vec<TopicPartitions>, 0..;
        /// The partitions that it has to give up.
        pending_revocation: Vec<TopicPartitions>, 0..;
    }

    /// Partitions of one topic.
    struct TopicPartitions {
        /// The topic.
        topic: TopicId, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
        /// For each partition that a member has, the epoch in which it got it (KIP-1251).
        assignment_epochs: Option<Vec<i32>>, 0.., nullable 0.., tag 0, default Some(Vec::new());
    }

    /// The topics that a pattern matches (`ConsumerGroupRegularExpressionValue`).
    struct PatternValue {
        /// The topics that it matches.
        topics: Vec<Str>, 0..;
        /// The version of the metadata in which the pattern was matched.
        version: i64, 0..;
        /// When the pattern was matched.
        time: TimestampMs, 0..;
    }
}
