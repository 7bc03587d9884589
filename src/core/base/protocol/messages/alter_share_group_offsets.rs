//! AlterShareGroupOffsets: sets the start offsets of an empty share group (KIP-932).

use super::describe_share_group_offsets::FinishedRange;
use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{Offset, PartitionIndex, TopicId};

request!(
    AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsets, 0..=0, flexible 0
);

schema! {
    /// The new start offsets.
    struct AlterShareGroupOffsetsRequest {
        /// The group.
        group_id: Str, 0..;
        /// The topics.
        topics: Vec<AlterShareTopic>, 0..;
    }

    /// One topic of a request.
    struct AlterShareTopic {
        /// The topic's name.
        topic_name: Str, 0..;
        /// The partitions.
        partitions: Vec<AlterSharePartition>, 0..;
    }

    /// One partition of a request.
    struct AlterSharePartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The first offset to deliver.
        start_offset: Offset, 0..;
        /// Purlin's extension: offsets above the start to skip, in ascending order, for a restore.
        finished: Vec<FinishedRange>, 0.., tag 10_400;
    }

    /// The outcomes.
    struct AlterShareGroupOffsetsResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The topics.
        responses: Vec<AlteredShareTopic>, 0..;
    }

    /// One topic of a response.
    struct AlteredShareTopic {
        /// The topic's name.
        topic_name: Str, 0..;
        /// The topic.
        topic_id: TopicId, 0..;
        /// The partitions.
        partitions: Vec<AlteredSharePartition>, 0..;
    }

    /// One partition of a response.
    struct AlteredSharePartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
    }
}
