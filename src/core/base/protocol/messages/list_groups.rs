//! ListGroups: the groups that a broker coordinates. KIP-518 (by state), KIP-848 (by type).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(ListGroupsRequest => ListGroupsResponse, ListGroups, 0..=5, flexible 3);

schema! {
    /// Asks for groups.
    struct ListGroupsRequest {
        /// Only groups in one of these states; all if empty.
        states_filter: Vec<Str>, 4..;
        /// Only groups of one of these types; all if empty.
        types_filter: Vec<Str>, 5..;
    }

    /// The groups.
    struct ListGroupsResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 1..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The groups.
        groups: Vec<ListedGroup>, 0..;
    }

    /// One group.
    struct ListedGroup {
        /// The group.
        group_id: Str, 0..;
        /// What kind of group it is, for instance `consumer` or `connect`.
        protocol_type: Str, 0..;
        /// Its state.
        group_state: Str, 4..;
        /// `classic` or `consumer`.
        group_type: Str, 5..;
    }
}
