//! ShareGroupDescribe: the members and assignments of share groups (KIP-932).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{PartitionIndex, TopicId};

request!(
    ShareGroupDescribeRequest => ShareGroupDescribeResponse,
    ShareGroupDescribe, 1..=1, flexible 0
);

schema! {
    /// The groups to describe.
    struct ShareGroupDescribeRequest {
        /// The groups.
        group_ids: Vec<Str>, 0..;
        /// Whether to report what the caller may do.
        include_authorized_operations: bool, 0..;
    }

    /// The descriptions.
    struct ShareGroupDescribeResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// One row for each group.
        groups: Vec<DescribedShareGroup>, 0..;
    }

    /// One group.
    struct DescribedShareGroup {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The group.
        group_id: Str, 0..;
        /// `Empty` or `Stable`.
        group_state: Str, 0..;
        /// Rises with each change of members, subscriptions or topics.
        group_epoch: i32, 0..;
        /// The group epoch for which the assignment was computed.
        assignment_epoch: i32, 0..;
        /// The assignor.
        assignor_name: Str, 0..;
        /// The members.
        members: Vec<DescribedShareMember>, 0..;
        /// What the caller may do, as bits; `i32::MIN` if not requested.
        authorized_operations: i32, 0.., default i32::MIN;
    }

    /// One member.
    struct DescribedShareMember {
        /// Its id.
        member_id: Str, 0..;
        /// Its rack.
        rack_id: Option<Str>, 0.., nullable 0..;
        /// Its epoch.
        member_epoch: i32, 0..;
        /// Its client id.
        client_id: Str, 0..;
        /// Its address.
        client_host: Str, 0..;
        /// Its subscription.
        subscribed_topic_names: Vec<Str>, 0..;
        /// Its current assignment.
        assignment: ShareAssignment, 0..;
    }

    /// A member's partitions.
    struct ShareAssignment {
        /// The partitions, by topic.
        topic_partitions: Vec<ShareAssignedTopic>, 0..;
    }

    /// Assigned partitions of one topic.
    struct ShareAssignedTopic {
        /// The topic.
        topic_id: TopicId, 0..;
        /// The topic's name.
        topic_name: Str, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
    }
}
