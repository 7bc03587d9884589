//! DeleteGroups: forgets groups without members, with their offsets (KIP-229).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(DeleteGroupsRequest => DeleteGroupsResponse, DeleteGroups, 0..=3, flexible 2);

schema! {
    /// Which groups to forget.
    struct DeleteGroupsRequest {
        /// The groups.
        groups_names: Vec<Str>, 0..;
    }

    /// What was forgotten.
    struct DeleteGroupsResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// One row for each group.
        results: Vec<DeletedGroup>, 0..;
    }

    /// The result for one group.
    struct DeletedGroup {
        /// The group.
        group_id: Str, 0..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 3.., nullable 3..;
    }
}

impl DeletedGroup {
    pub fn new(group_id: Str, error_code: ErrorCode) -> Self {
        let error_message = error_code.is_err().then(|| Str::from_static(error_code.message()));
        Self { group_id, error_code, error_message, ..Default::default() }
    }
}
