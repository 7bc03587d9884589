//! ShareAcknowledge: accepts, releases, rejects or renews acquired records (KIP-932, KIP-1222).

use super::share_fetch::{AcknowledgementBatch, ShareLeader, ShareNodeEndpoint};
use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{PartitionIndex, TopicId};

request!(ShareAcknowledgeRequest => ShareAcknowledgeResponse, ShareAcknowledge, 1..=2, flexible 0);

schema! {
    /// Acknowledgements in a share session.
    struct ShareAcknowledgeRequest {
        /// The group.
        group_id: Option<Str>, 0.., nullable 0..;
        /// The member.
        member_id: Option<Str>, 0.., nullable 0..;
        /// -1 closes the session; otherwise each request adds 1.
        share_session_epoch: i32, 0..;
        /// Whether the acknowledgements may include renewals (KIP-1222).
        is_renew_ack: bool, 2..;
        /// The topics.
        topics: Vec<ShareAcknowledgeTopic>, 0..;
    }

    /// One topic of a request.
    struct ShareAcknowledgeTopic {
        /// The topic.
        topic_id: TopicId, 0..;
        /// The partitions.
        partitions: Vec<ShareAcknowledgePartition>, 0..;
    }

    /// One partition of a request.
    struct ShareAcknowledgePartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// Acknowledgements, in ascending order.
        acknowledgement_batches: Vec<AcknowledgementBatch>, 0..;
    }

    /// The outcomes.
    struct ShareAcknowledgeResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// How long renewed records stay locked, in milliseconds.
        acquisition_lock_timeout_ms: i32, 2..;
        /// The topics.
        responses: Vec<ShareAcknowledgedTopic>, 0..;
        /// The addresses of the leaders named above.
        node_endpoints: Vec<ShareNodeEndpoint>, 0..;
    }

    /// One topic of a response.
    struct ShareAcknowledgedTopic {
        /// The topic.
        topic_id: TopicId, 0..;
        /// The partitions.
        partitions: Vec<ShareAcknowledgedPartition>, 0..;
    }

    /// One partition of a response.
    struct ShareAcknowledgedPartition {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The leader, if it is another node.
        current_leader: ShareLeader, 0..;
    }
}
