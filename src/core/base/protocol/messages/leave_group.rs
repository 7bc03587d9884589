//! LeaveGroup: members of a classic group leave, or are removed by an operator. KIP-345 (several at
//! once, static ones by name), KIP-800 (a reason).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(LeaveGroupRequest => LeaveGroupResponse, LeaveGroup, 0..=5, flexible 4);

schema! {
    /// Who leaves: one member up to version 2, a list from version 3.
    struct LeaveGroupRequest {
        /// The group.
        group_id: Str, 0..;
        /// The member.
        member_id: Str, 0..=2;
        /// The members.
        members: Vec<LeavingMember>, 3..;
    }

    /// A member that leaves.
    struct LeavingMember {
        /// Its id; may be empty where the static name says who it is.
        member_id: Str, 3..;
        /// Its `group.instance.id`, if it is a static member.
        group_instance_id: Option<Str>, 3.., nullable 3..;
        /// Why it leaves, for people.
        reason: Option<Str>, 5.., nullable 5..;
    }

    /// Who has left.
    struct LeaveGroupResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 1..;
        /// What went wrong with the whole request, if anything.
        error_code: ErrorCode, 0..;
        /// One row for each member.
        members: Vec<LeftMember>, 3..;
    }

    /// The result for one member.
    struct LeftMember {
        /// Its id, as it was asked.
        member_id: Str, 3..;
        /// Its static name, as it was asked.
        group_instance_id: Option<Str>, 3.., nullable 3..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 3..;
    }
}
