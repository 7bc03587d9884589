//! SyncGroup: the leader of a classic group hands out the assignment, and each member fetches its
//! own. KIP-559 (protocol type and name are checked).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use bytes::Bytes;

request!(SyncGroupRequest => SyncGroupResponse, SyncGroup, 0..=5, flexible 4);

schema! {
    /// Asks for the member's assignment; the leader brings everybody's.
    struct SyncGroupRequest {
        /// The group.
        group_id: Str, 0..;
        /// The generation that the member joined.
        generation_id: i32, 0..;
        /// The member.
        member_id: Str, 0..;
        /// Its `group.instance.id`, if it is a static member.
        group_instance_id: Option<Str>, 3.., nullable 3..;
        /// What kind of group the member takes it for.
        protocol_type: Option<Str>, 5.., nullable 5..;
        /// The protocol that the member takes for the chosen one.
        protocol_name: Option<Str>, 5.., nullable 5..;
        /// The assignments, from the leader alone.
        assignments: Vec<SyncGroupAssignment>, 0..;
    }

    /// What one member gets.
    struct SyncGroupAssignment {
        /// The member.
        member_id: Str, 0..;
        /// Its assignment; opaque to the broker.
        assignment: Bytes, 0..;
    }

    /// The member's assignment.
    struct SyncGroupResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 1..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// What kind of group it is.
        protocol_type: Option<Str>, 5.., nullable 5..;
        /// The protocol that was chosen.
        protocol_name: Option<Str>, 5.., nullable 5..;
        /// The assignment; opaque to the broker.
        assignment: Bytes, 0..;
    }
}
