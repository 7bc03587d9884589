//! Heartbeat: a member of a classic group is alive, and hears whether the group rebalances.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(HeartbeatRequest => HeartbeatResponse, Heartbeat, 0..=4, flexible 4);

schema! {
    /// A sign of life.
    struct HeartbeatRequest {
        /// The group.
        group_id: Str, 0..;
        /// The generation that the member is in.
        generation_id: i32, 0..;
        /// The member.
        member_id: Str, 0..;
        /// Its `group.instance.id`, if it is a static member.
        group_instance_id: Option<Str>, 3.., nullable 3..;
    }

    /// Whether the member may go on.
    struct HeartbeatResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 1..;
        /// What went wrong, if anything; REBALANCE_IN_PROGRESS asks the member to join again.
        error_code: ErrorCode, 0..;
    }
}
