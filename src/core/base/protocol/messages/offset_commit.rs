//! OffsetCommit: how far a group has come. KIP-848 (member epochs, from version 9), topics by
//! id from version 10.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

request!(OffsetCommitRequest => OffsetCommitResponse, OffsetCommit, 2..=10, flexible 8);

schema! {
    /// Commits offsets.
    struct OffsetCommitRequest {
        /// The group.
        group_id: Str, 0..;
        /// The member's generation (classic) or epoch (KIP-848); -1 for a consumer outside of any.
        generation_id_or_member_epoch: i32, 1.., default -1;
        /// The member; empty for a consumer outside of any group's protocol.
        member_id: Str, 1..;
        /// Its `group.instance.id`, if it is a static member.
        group_instance_id: Option<Str>, 7.., nullable 7..;
        /// Milliseconds for which the offsets are to be kept; -1 for the broker's default.
        retention_time_ms: i64, 2..=4, default -1;
        /// The topics.
        topics: Vec<OffsetCommitTopic>, 0..;
    }

    /// A topic whose offsets are committed.
    struct OffsetCommitTopic {
        /// Its name.
        name: Str, 0..=9;
        /// Its id.
        topic_id: TopicId, 10..;
        /// Its partitions.
        partitions: Vec<OffsetCommitPartition>, 0..;
    }

    /// An offset that is committed.
    struct OffsetCommitPartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The next offset to be read.
        committed_offset: Offset, 0..;
        /// The leader epoch of the last record that was read; -1 if unknown.
        committed_leader_epoch: LeaderEpoch, 6.., default LeaderEpoch::NONE;
        /// Whatever the client wants to find there again.
        committed_metadata: Option<Str>, 0.., nullable 0..;
    }

    /// The result for the offsets.
    struct OffsetCommitResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 3..;
        /// The topics.
        topics: Vec<OffsetCommitTopicResult>, 0..;
    }

    /// The result for a topic's offsets.
    struct OffsetCommitTopicResult {
        /// Its name.
        name: Str, 0..=9;
        /// Its id.
        topic_id: TopicId, 10..;
        /// Its partitions.
        partitions: Vec<OffsetCommitPartitionResult>, 0..;
    }

    /// The result for one offset.
    struct OffsetCommitPartitionResult {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
    }
}
