//! JoinGroup: a member of a classic group joins, and is told whom it is in the group with. KIP-345
//! (static members), KIP-394 (a member id before anything is stored), KIP-814 (a leader whose
//! assignment stands).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use bytes::Bytes;

request!(JoinGroupRequest => JoinGroupResponse, JoinGroup, 0..=9, flexible 6);

schema! {
    /// Joins a group, or joins it again.
    struct JoinGroupRequest {
        /// The group.
        group_id: Str, 0..;
        /// Milliseconds without a heartbeat after which the member is removed.
        session_timeout_ms: i32, 0..;
        /// Milliseconds that the other members are given to join when the group rebalances.
        rebalance_timeout_ms: i32, 1.., default -1;
        /// The member's id; empty at first.
        member_id: Str, 0..;
        /// The name by which a static member is known over its restarts.
        group_instance_id: Option<Str>, 5.., nullable 5..;
        /// What kind of group it is, for instance `consumer` or `connect`.
        protocol_type: Str, 0..;
        /// The protocols (for consumers: the assignors) that the member can work with, best first.
        protocols: Vec<JoinGroupProtocol>, 0..;
        /// Why the member joins, for people.
        reason: Option<Str>, 8.., nullable 8..;
    }

    /// A protocol that a member can work with.
    struct JoinGroupProtocol {
        /// Its name.
        name: Str, 0..;
        /// What the member tells the leader; opaque to the broker.
        metadata: Bytes, 0..;
    }

    /// The new generation.
    struct JoinGroupResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 2..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The generation.
        generation_id: i32, 0.., default -1;
        /// What kind of group it is.
        protocol_type: Option<Str>, 7.., nullable 7..;
        /// The protocol that was chosen.
        protocol_name: Option<Str>, 0.., nullable 7..;
        /// The member that assigns.
        leader: Str, 0..;
        /// Whether the leader must leave the assignment as it is.
        skip_assignment: bool, 9..;
        /// The member's id.
        member_id: Str, 0..;
        /// All members, for the leader alone.
        members: Vec<JoinGroupMember>, 0..;
    }

    /// A member, as the leader sees it.
    struct JoinGroupMember {
        /// Its id.
        member_id: Str, 0..;
        /// Its `group.instance.id`, if it is a static member.
        group_instance_id: Option<Str>, 5.., nullable 5..;
        /// What it said about the chosen protocol.
        metadata: Bytes, 0..;
    }
}
