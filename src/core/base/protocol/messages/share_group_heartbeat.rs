//! ShareGroupHeartbeat: joins, stays in or leaves a share group (KIP-932).

use super::consumer_group_heartbeat::MemberAssignment;
use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(
    ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse,
    ShareGroupHeartbeat, 1..=1, flexible 0
);

schema! {
    /// A heartbeat. Null fields are unchanged since the last one.
    struct ShareGroupHeartbeatRequest {
        /// The group.
        group_id: Str, 0..;
        /// The member's id, which the client generates.
        member_id: Str, 0..;
        /// The member's epoch; 0 joins, -1 leaves.
        member_epoch: i32, 0..;
        /// The consumer's rack.
        rack_id: Option<Str>, 0.., nullable 0..;
        /// The subscription.
        subscribed_topic_names: Option<Vec<Str>>, 0.., nullable 0..;
    }

    /// The member's epoch and assignment.
    struct ShareGroupHeartbeatResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The member's id.
        member_id: Option<Str>, 0.., nullable 0..;
        /// The member's epoch.
        member_epoch: i32, 0..;
        /// Milliseconds until the next heartbeat.
        heartbeat_interval_ms: i32, 0..;
        /// The assignment; null if unchanged.
        assignment: Option<MemberAssignment>, 0.., nullable 0..;
    }
}
