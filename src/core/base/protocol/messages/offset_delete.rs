//! OffsetDelete: forgets committed offsets of topics that the group does not read (KIP-496).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::PartitionIndex;

request!(OffsetDeleteRequest => OffsetDeleteResponse, OffsetDelete, 0..=0, flexible i16::MAX);

schema! {
    /// Which offsets to forget.
    struct OffsetDeleteRequest {
        /// The group.
        group_id: Str, 0..;
        /// The topics.
        topics: Vec<OffsetDeleteTopic>, 0..;
    }

    /// A topic whose offsets are to be forgotten.
    struct OffsetDeleteTopic {
        /// Its name.
        name: Str, 0..;
        /// Its partitions.
        partitions: Vec<OffsetDeletePartition>, 0..;
    }

    /// A partition whose offset is to be forgotten.
    struct OffsetDeletePartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
    }

    /// What was forgotten.
    struct OffsetDeleteResponse {
        /// What went wrong with the whole request, if anything.
        error_code: ErrorCode, 0..;
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// The topics.
        topics: Vec<OffsetDeleteTopicResult>, 0..;
    }

    /// The result for a topic's offsets.
    struct OffsetDeleteTopicResult {
        /// Its name.
        name: Str, 0..;
        /// Its partitions.
        partitions: Vec<OffsetDeletePartitionResult>, 0..;
    }

    /// The result for one offset.
    struct OffsetDeletePartitionResult {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
    }
}
