//! ConsumerGroupHeartbeat: the whole life of a member of a consumer group whose partitions the
//! broker assigns (KIP-848).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{PartitionIndex, TopicId};

request!(
    ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse,
    ConsumerGroupHeartbeat, 0..=1, flexible 0
);

schema! {
    /// Joins, stays, or leaves. What is null has not changed since the last heartbeat.
    struct ConsumerGroupHeartbeatRequest {
        /// The group.
        group_id: Str, 0..;
        /// The member's id: made by the client from version 1, by the broker if empty in version 0.
        member_id: Str, 0..;
        /// The member's epoch; 0 joins, -1 leaves, -2 leaves for a while (static members).
        member_epoch: i32, 0..;
        /// The name by which a static member is known over its restarts.
        instance_id: Option<Str>, 0.., nullable 0..;
        /// The consumer's rack.
        rack_id: Option<Str>, 0.., nullable 0..;
        /// Milliseconds that the member may take to give up partitions; -1 if unchanged.
        rebalance_timeout_ms: i32, 0.., default -1;
        /// The topics that the member wants.
        subscribed_topic_names: Option<Vec<Str>>, 0.., nullable 0..;
        /// A pattern in RE2's syntax for the topics that the member wants.
        subscribed_topic_regex: Option<Str>, 1.., nullable 1..;
        /// The assignor that the member wants.
        server_assignor: Option<Str>, 0.., nullable 0..;
        /// The partitions that the member has.
        topic_partitions: Option<Vec<AssignedTopicPartitions>>, 0.., nullable 0..;
    }

    /// Partitions of one topic.
    struct AssignedTopicPartitions {
        /// The topic.
        topic_id: TopicId, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
    }

    /// What the member should do.
    struct ConsumerGroupHeartbeatResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The error message, if any.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The member's id, if the broker made it.
        member_id: Option<Str>, 0.., nullable 0..;
        /// The member's epoch.
        member_epoch: i32, 0..;
        /// Milliseconds between two heartbeats.
        heartbeat_interval_ms: i32, 0..;
        /// What the member should have; null if unchanged.
        assignment: Option<MemberAssignment>, 0.., nullable 0..;
    }

    /// What a member should have.
    struct MemberAssignment {
        /// The partitions.
        topic_partitions: Vec<AssignedTopicPartitions>, 0..;
    }
}
