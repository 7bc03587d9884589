//! ShareFetch: acquires records for a member of a share group, and acknowledges earlier ones
//! (KIP-932, KIP-1206, KIP-1222).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use bytes::Bytes;

request!(ShareFetchRequest => ShareFetchResponse, ShareFetch, 1..=2, flexible 0);

schema! {
    /// A fetch in a share session.
    struct ShareFetchRequest {
        /// The group.
        group_id: Option<Str>, 0.., nullable 0..;
        /// The member.
        member_id: Option<Str>, 0.., nullable 0..;
        /// 0 opens a session, -1 closes it, and each request adds 1.
        share_session_epoch: i32, 0..;
        /// The longest wait for records, in milliseconds.
        max_wait_ms: i32, 0..;
        /// The bytes to wait for.
        min_bytes: i32, 0..;
        /// The most bytes to return.
        max_bytes: i32, 0.., default i32::MAX;
        /// The most records to acquire.
        max_records: i32, 1..;
        /// The preferred number of records in an acquired range.
        batch_size: i32, 1..;
        /// 0 rounds `max_records` up to a batch boundary; 1 makes it exact.
        share_acquire_mode: i8, 2..;
        /// Whether the acknowledgements may include renewals (KIP-1222).
        is_renew_ack: bool, 2..;
        /// Partitions to add to the session, or to acknowledge records of.
        topics: Vec<ShareFetchTopic>, 0..;
        /// Partitions to remove from the session.
        forgotten_topics_data: Vec<ShareForgottenTopic>, 0..;
    }

    /// One topic of a request.
    struct ShareFetchTopic {
        /// The topic.
        topic_id: TopicId, 0..;
        /// The partitions.
        partitions: Vec<ShareFetchPartition>, 0..;
    }

    /// One partition of a request.
    struct ShareFetchPartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// Acknowledgements, in ascending order.
        acknowledgement_batches: Vec<AcknowledgementBatch>, 0..;
    }

    /// Acknowledgements for a range of offsets.
    struct AcknowledgementBatch {
        /// The first offset.
        first_offset: Offset, 0..;
        /// The last offset, inclusive.
        last_offset: Offset, 0..;
        /// One type, or one per offset: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
        acknowledge_types: Vec<i8>, 0..;
    }

    /// Partitions of one topic that leave the session.
    struct ShareForgottenTopic {
        /// The topic.
        topic_id: TopicId, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
    }

    /// Acquired records, and the outcome of the acknowledgements.
    struct ShareFetchResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// How long the records stay locked, in milliseconds.
        acquisition_lock_timeout_ms: i32, 1..;
        /// The topics.
        responses: Vec<ShareFetchedTopic>, 0..;
        /// The addresses of the leaders named above.
        node_endpoints: Vec<ShareNodeEndpoint>, 0..;
    }

    /// One topic of a response.
    struct ShareFetchedTopic {
        /// The topic.
        topic_id: TopicId, 0..;
        /// The partitions.
        partitions: Vec<ShareFetchedPartition>, 0..;
    }

    /// One partition of a response.
    struct ShareFetchedPartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The error of the fetch, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The error of the acknowledgements, if any.
        acknowledge_error_code: ErrorCode, 0..;
        /// Its explanation.
        acknowledge_error_message: Option<Str>, 0.., nullable 0..;
        /// The leader, if it is another node.
        current_leader: ShareLeader, 0..;
        /// Whole batches, which may hold records that were not acquired.
        records: Bytes, 0..;
        /// The offsets that the member now owns.
        acquired_records: Vec<AcquiredRecords>, 0..;
    }

    /// A partition's leader.
    struct ShareLeader {
        /// The leader, or -1 if unknown.
        leader_id: NodeId, 0..;
        /// Its epoch.
        leader_epoch: LeaderEpoch, 0..;
    }

    /// A range of acquired offsets.
    struct AcquiredRecords {
        /// The first offset.
        first_offset: Offset, 0..;
        /// The last offset, inclusive.
        last_offset: Offset, 0..;
        /// Deliveries so far, including this one.
        delivery_count: i16, 0..;
    }

    /// A node's address.
    struct ShareNodeEndpoint {
        /// The node.
        node_id: NodeId, 0..;
        /// Its host.
        host: Str, 0..;
        /// Its port.
        port: i32, 0..;
        /// Its rack.
        rack: Option<Str>, 0.., nullable 0..;
    }
}
