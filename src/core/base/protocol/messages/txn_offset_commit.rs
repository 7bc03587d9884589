//! TxnOffsetCommit: commits a group's offsets as part of a transaction. KIP-98.
//!
//! Version 3 names the group member (KIP-447), version 5 selects transaction version 2 (KIP-890),
//! and version 6 names topics by id.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId};

request!(TxnOffsetCommitRequest => TxnOffsetCommitResponse, TxnOffsetCommit, 0..=6, flexible 3);

schema! {
    /// Stores offsets that take effect when the transaction commits.
    struct TxnOffsetCommitRequest {
        /// The transactional id.
        transactional_id: Str, 0..;
        /// The group.
        group_id: Str, 0..;
        /// The producer id.
        producer_id: ProducerId, 0..;
        /// The producer epoch.
        producer_epoch: ProducerEpoch, 0..;
        /// The member's generation (classic) or epoch (KIP-848); -1 for none.
        generation_id: i32, 3.., default -1;
        /// The member id; empty for none.
        member_id: Str, 3..;
        /// The static member's instance id.
        group_instance_id: Option<Str>, 3.., nullable 3..;
        /// The offsets by topic.
        topics: Vec<TxnOffsetCommitRequestTopic>, 0..;
    }

    /// The offsets of one topic.
    struct TxnOffsetCommitRequestTopic {
        /// The topic name.
        name: Str, 0..=5;
        /// The topic id.
        topic_id: TopicId, 6..;
        /// The offsets by partition.
        partitions: Vec<TxnOffsetCommitRequestPartition>, 0..;
    }

    /// The offset of one partition.
    struct TxnOffsetCommitRequestPartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The next offset to read.
        committed_offset: Offset, 0..;
        /// The leader epoch of the last record read; -1 if unknown.
        committed_leader_epoch: LeaderEpoch, 2.., default LeaderEpoch::NONE;
        /// Client-defined text stored with the offset.
        committed_metadata: Option<Str>, 0.., nullable 0..;
    }

    /// The result for each partition.
    struct TxnOffsetCommitResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// The results by topic.
        topics: Vec<TxnOffsetCommitResponseTopic>, 0..;
    }

    /// The results for one topic.
    struct TxnOffsetCommitResponseTopic {
        /// The topic name.
        name: Str, 0..=5;
        /// The topic id.
        topic_id: TopicId, 6..;
        /// The results by partition.
        partitions: Vec<TxnOffsetCommitResponsePartition>, 0..;
    }

    /// The result for one partition.
    struct TxnOffsetCommitResponsePartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
    }
}
