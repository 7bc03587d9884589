//! DescribeShareGroupOffsets: the start offsets and lag of share groups (KIP-932, KIP-1226).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

request!(
    DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsets, 0..=1, flexible 0
);

schema! {
    /// The groups to describe.
    struct DescribeShareGroupOffsetsRequest {
        /// The groups.
        groups: Vec<DescribeShareOffsetsGroup>, 0..;
    }

    /// One group of a request.
    struct DescribeShareOffsetsGroup {
        /// The group.
        group_id: Str, 0..;
        /// The topics; null for all that the group has state for.
        topics: Option<Vec<DescribeShareOffsetsTopic>>, 0.., nullable 0..;
        /// Purlin's extension: whether to report the finished ranges, for a backup.
        include_finished: bool, 0.., tag 10_400;
    }

    /// One topic of a request.
    struct DescribeShareOffsetsTopic {
        /// The topic's name.
        topic_name: Str, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
    }

    /// The offsets.
    struct DescribeShareGroupOffsetsResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// One row for each group.
        groups: Vec<DescribedShareOffsets>, 0..;
    }

    /// One group of a response.
    struct DescribedShareOffsets {
        /// The group.
        group_id: Str, 0..;
        /// The topics.
        topics: Vec<DescribedShareTopic>, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
    }

    /// One topic of a response.
    struct DescribedShareTopic {
        /// The topic's name.
        topic_name: Str, 0..;
        /// The topic.
        topic_id: TopicId, 0..;
        /// The partitions.
        partitions: Vec<DescribedSharePartition>, 0..;
    }

    /// One partition of a response.
    struct DescribedSharePartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The first unfinished offset, or -1 before the first fetch.
        start_offset: Offset, 0..;
        /// The partition's leader epoch.
        leader_epoch: LeaderEpoch, 0..;
        /// Unfinished offsets below the high watermark, or -1 if unknown.
        lag: i64, 1.., default -1;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// Purlin's extension: accepted or archived offsets above the start, in ascending order.
        finished: Vec<FinishedRange>, 0.., tag 10_400;
    }

    /// Offsets that are never delivered again.
    struct FinishedRange {
        /// The first offset.
        first_offset: Offset, 0..;
        /// The last offset, inclusive.
        last_offset: Offset, 0..;
    }
}
