//! ConsumerGroupDescribe: consumer groups whose partitions the broker assigns (KIP-848).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{PartitionIndex, TopicId};

request!(
    ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse,
    ConsumerGroupDescribe, 0..=1, flexible 0
);

schema! {
    /// Asks about groups.
    struct ConsumerGroupDescribeRequest {
        /// The groups.
        group_ids: Vec<Str>, 0..;
        /// Whether to tell what the client may do with them (KIP-430).
        include_authorized_operations: bool, 0..;
    }

    /// The groups.
    struct ConsumerGroupDescribeResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// One row for each group that was asked about.
        groups: Vec<DescribedConsumerGroup>, 0..;
    }

    /// One group.
    struct DescribedConsumerGroup {
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The error message, if any.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The group.
        group_id: Str, 0..;
        /// Its state, for instance `Stable`.
        group_state: Str, 0..;
        /// Counts the changes of members and subscriptions.
        group_epoch: i32, 0..;
        /// The group epoch that the target assignment was made for.
        assignment_epoch: i32, 0..;
        /// The assignor that made it.
        assignor_name: Str, 0..;
        /// Its members.
        members: Vec<DescribedConsumerGroupMember>, 0..;
        /// What the client may do with it, as bits.
        authorized_operations: i32, 0.., default i32::MIN;
    }

    /// One member.
    struct DescribedConsumerGroupMember {
        /// Its id.
        member_id: Str, 0..;
        /// Its `group.instance.id`, if it is a static member.
        instance_id: Option<Str>, 0.., nullable 0..;
        /// The consumer's rack.
        rack_id: Option<Str>, 0.., nullable 0..;
        /// Its epoch.
        member_epoch: i32, 0..;
        /// The client's `client.id`.
        client_id: Str, 0..;
        /// Where it connects from.
        client_host: Str, 0..;
        /// The topics that it wants.
        subscribed_topic_names: Vec<Str>, 0..;
        /// The pattern of topics that it wants.
        subscribed_topic_regex: Option<Str>, 0.., nullable 0..;
        /// What it has.
        assignment: DescribedAssignment, 0..;
        /// What it should have.
        target_assignment: DescribedAssignment, 0..;
        /// -1: unknown; 0: speaks the classic protocol; 1: the new one.
        member_type: i8, 1.., default -1;
    }

    /// What a member has or should have.
    struct DescribedAssignment {
        /// The partitions.
        topic_partitions: Vec<DescribedTopicPartitions>, 0..;
    }

    /// Partitions of one topic.
    struct DescribedTopicPartitions {
        /// The topic's id.
        topic_id: TopicId, 0..;
        /// The topic's name.
        topic_name: Str, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
    }
}
