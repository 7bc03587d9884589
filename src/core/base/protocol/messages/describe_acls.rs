//! DescribeAcls: lists the ACLs that match a filter. KIP-140, KIP-290.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(DescribeAclsRequest => DescribeAclsResponse, DescribeAcls, 1..=3, flexible 2);

schema! {
    /// A filter.
    struct DescribeAclsRequest {
        /// The resource type; 1 for any.
        resource_type_filter: i8, 0..;
        /// The resource name; null for any.
        resource_name_filter: Option<Str>, 0.., nullable 0..;
        /// 1: any; 2: patterns that select the name; 3: literal; 4: prefixed.
        pattern_type_filter: i8, 1.., default 3;
        /// The principal; null for any.
        principal_filter: Option<Str>, 0.., nullable 0..;
        /// The host; null for any.
        host_filter: Option<Str>, 0.., nullable 0..;
        /// The operation; 1 for any.
        operation: i8, 0..;
        /// 1: any; 2: deny; 3: allow.
        permission_type: i8, 0..;
    }

    /// The matching ACLs.
    struct DescribeAclsResponse {
        /// Milliseconds that the client must wait, because of a quota.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Details of the error.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The ACLs, by resource pattern.
        resources: Vec<DescribeAclsResource>, 0..;
    }

    /// A resource pattern.
    struct DescribeAclsResource {
        /// 2: topic; 3: group; 4: cluster; 5: transactional id.
        resource_type: i8, 0..;
        /// The resource name or prefix.
        resource_name: Str, 0..;
        /// 3: literal; 4: prefixed.
        pattern_type: i8, 1.., default 3;
        /// Its ACLs.
        acls: Vec<AclDescription>, 0..;
    }

    /// One ACL of a resource pattern.
    struct AclDescription {
        /// The principal, as `User:NAME`.
        principal: Str, 0..;
        /// An address, a CIDR range, or `*`.
        host: Str, 0..;
        /// The operation's number.
        operation: i8, 0..;
        /// 2: deny; 3: allow.
        permission_type: i8, 0..;
    }
}
