//! OffsetFetch: where groups have come to. KIP-447 (only stable offsets), KIP-709 (several groups
//! in one request, from version 8), KIP-848 (member epochs, from version 9), topics by id from 10.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

request!(OffsetFetchRequest => OffsetFetchResponse, OffsetFetch, 1..=10, flexible 6);

schema! {
    /// Asks for committed offsets: of one group up to version 7, of several from version 8.
    struct OffsetFetchRequest {
        /// The group.
        group_id: Str, 0..=7;
        /// The topics; null for all that have offsets.
        topics: Option<Vec<OffsetFetchTopic>>, 0..=7, nullable 2..=7;
        /// The groups.
        groups: Vec<OffsetFetchGroup>, 8..;
        /// Whether offsets that an open transaction may still change are to be refused.
        require_stable: bool, 7..;
    }

    /// A topic whose offsets are asked for, up to version 7.
    struct OffsetFetchTopic {
        /// Its name.
        name: Str, 0..=7;
        /// Its partitions.
        partition_indexes: Vec<PartitionIndex>, 0..=7;
    }

    /// A group whose offsets are asked for.
    struct OffsetFetchGroup {
        /// The group.
        group_id: Str, 8..;
        /// The member that asks, if it is one of a KIP-848 group.
        member_id: Option<Str>, 9.., nullable 9..;
        /// Its epoch.
        member_epoch: i32, 9.., default -1;
        /// The topics; null for all that have offsets.
        topics: Option<Vec<OffsetFetchGroupTopic>>, 8.., nullable 8..;
    }

    /// A topic whose offsets are asked for, from version 8.
    struct OffsetFetchGroupTopic {
        /// Its name.
        name: Str, 8..=9;
        /// Its id.
        topic_id: TopicId, 10..;
        /// Its partitions.
        partition_indexes: Vec<PartitionIndex>, 8..;
    }

    /// Committed offsets.
    struct OffsetFetchResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 3..;
        /// The topics.
        topics: Vec<OffsetFetchTopicResult>, 0..=7;
        /// What went wrong with the whole group, if anything.
        error_code: ErrorCode, 2..=7;
        /// The groups.
        groups: Vec<OffsetFetchGroupResult>, 8..;
    }

    /// The offsets of one topic, up to version 7.
    struct OffsetFetchTopicResult {
        /// Its name.
        name: Str, 0..=7;
        /// Its partitions.
        partitions: Vec<OffsetFetchPartitionResult>, 0..=7;
    }

    /// The offsets of one group.
    struct OffsetFetchGroupResult {
        /// The group.
        group_id: Str, 8..;
        /// The topics.
        topics: Vec<OffsetFetchGroupTopicResult>, 8..;
        /// What went wrong with the whole group, if anything.
        error_code: ErrorCode, 8..;
    }

    /// The offsets of one topic, from version 8.
    struct OffsetFetchGroupTopicResult {
        /// Its name.
        name: Str, 8..=9;
        /// Its id.
        topic_id: TopicId, 10..;
        /// Its partitions.
        partitions: Vec<OffsetFetchPartitionResult>, 8..;
    }

    /// One committed offset.
    struct OffsetFetchPartitionResult {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The next offset to be read; -1 if none was committed.
        committed_offset: Offset, 0..;
        /// The leader epoch of the last record that was read; -1 if unknown.
        committed_leader_epoch: LeaderEpoch, 5.., default LeaderEpoch::NONE;
        /// What the client left with it.
        metadata: Option<Str>, 0.., nullable 0..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
    }
}
