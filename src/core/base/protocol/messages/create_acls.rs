//! CreateAcls: adds ACLs. KIP-140, KIP-290.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(CreateAclsRequest => CreateAclsResponse, CreateAcls, 1..=3, flexible 2);

schema! {
    /// The ACLs to add.
    struct CreateAclsRequest {
        /// The ACLs.
        creations: Vec<AclCreation>, 0..;
    }

    /// One ACL.
    struct AclCreation {
        /// 2: topic; 3: group; 4: cluster; 5: transactional id.
        resource_type: i8, 0..;
        /// The resource name or prefix.
        resource_name: Str, 0..;
        /// 3: literal; 4: prefixed.
        resource_pattern_type: i8, 1.., default 3;
        /// The principal, as `User:NAME`.
        principal: Str, 0..;
        /// An address, a CIDR range, or `*`.
        host: Str, 0..;
        /// The operation's number.
        operation: i8, 0..;
        /// 2: deny; 3: allow.
        permission_type: i8, 0..;
    }

    /// The outcomes.
    struct CreateAclsResponse {
        /// Milliseconds that the client must wait, because of a quota.
        throttle_time_ms: i32, 0..;
        /// One per ACL, in request order.
        results: Vec<AclCreationResult>, 0..;
    }

    /// The outcome for one ACL.
    struct AclCreationResult {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Details of the error.
        error_message: Option<Str>, 0.., nullable 0..;
    }
}
