//! DescribeGroups: classic groups and their members. KIP-1043 (an error for unknown groups, from
//! version 6).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use bytes::Bytes;

request!(DescribeGroupsRequest => DescribeGroupsResponse, DescribeGroups, 0..=6, flexible 5);

schema! {
    /// Asks about groups.
    struct DescribeGroupsRequest {
        /// The groups.
        groups: Vec<Str>, 0..;
        /// Whether to tell what the client may do with them (KIP-430).
        include_authorized_operations: bool, 3..;
    }

    /// The groups.
    struct DescribeGroupsResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 1..;
        /// One row for each group that was asked about.
        groups: Vec<DescribedGroup>, 0..;
    }

    /// One group.
    struct DescribedGroup {
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The error message, if any.
        error_message: Option<Str>, 6.., nullable 6..;
        /// The group.
        group_id: Str, 0..;
        /// Its state, for instance `Stable`.
        group_state: Str, 0..;
        /// What kind of group it is.
        protocol_type: Str, 0..;
        /// The protocol that was chosen (for consumers: the assignor).
        protocol_data: Str, 0..;
        /// Its members.
        members: Vec<DescribedGroupMember>, 0..;
        /// What the client may do with it, as bits.
        authorized_operations: i32, 3.., default i32::MIN;
    }

    /// One member.
    struct DescribedGroupMember {
        /// Its id.
        member_id: Str, 0..;
        /// Its `group.instance.id`, if it is a static member.
        group_instance_id: Option<Str>, 4.., nullable 4..;
        /// The client's `client.id`.
        client_id: Str, 0..;
        /// Where it connects from.
        client_host: Str, 0..;
        /// What it said about the chosen protocol.
        member_metadata: Bytes, 0..;
        /// What it was assigned.
        member_assignment: Bytes, 0..;
    }
}
