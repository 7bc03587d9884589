//! LeaveGroup: members of a classic group leave, or are put out by an operator. KIP-345 (several at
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
        /// Its static name, if it has one.
        group_instance_id: Option<Str>, 3.., nullable 3..;
        /// Why it leaves, for people.
        reason: Option<Str>, 5.., nullable 5..;
    }

    /// Who has left.
    struct LeaveGroupResponse {
        /// Milliseconds that the client should stay silent for, by a quota; 0 for none.
        throttle_time_ms: i32, 1..;
        /// What went wrong with the whole request, if anything.
        error_code: ErrorCode, 0..;
        /// One row for each member.
        members: Vec<LeftMember>, 3..;
    }

    /// What became of one member.
    struct LeftMember {
        /// Its id, as it was asked.
        member_id: Str, 3..;
        /// Its static name, as it was asked.
        group_instance_id: Option<Str>, 3.., nullable 3..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 3..;
    }
}
