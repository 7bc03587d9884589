//! DescribeAcls: the ACLs that match a filter, grouped by resource pattern (KIP-140).

use super::access_changes::{acl_filter, applied, outcome, require_authorizer, selects};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_admin_api::tags::SUBJECT_ACLS_TAG;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::delete_acls::DeleteAclsFilter;
use purlin_base::protocol::messages::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};
use purlin_security::access::{Acl, AclFilter, Acls};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let wire = DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
        ..Default::default()
    };
    let filter = require_authorizer(broker).and_then(|()| acl_filter(&wire));
    let (error_code, error_message) = outcome(&filter);
    let knows_subjects = request.unknown_tagged_fields.get(SUBJECT_ACLS_TAG).is_some();
    let resources = filter.map(|filter| list(applied(broker).acls(), &filter, knows_subjects));
    let resources = resources.unwrap_or_default();
    DescribeAclsResponse { error_code, error_message, resources, ..Default::default() }
}

/// Groups the matching ACLs by resource pattern. `knows_subjects` says that the client understands
/// ACLs on schema registry subjects. For other clients, a filter with the resource type `Any` does
/// not match those ACLs.
fn list(acls: &Acls, filter: &AclFilter, knows_subjects: bool) -> Vec<DescribeAclsResource> {
    let matching: Vec<&Acl> =
        acls.iter().map(|acl| &**acl).filter(|acl| selects(filter, acl, knows_subjects)).collect();
    let patterns = matching.chunk_by(|a, b| {
        (a.resource_type, a.pattern_type, &a.name) == (b.resource_type, b.pattern_type, &b.name)
    });
    let description = |acl: &&Acl| AclDescription {
        principal: Str::from(&acl.principal),
        host: Str::from(&acl.host),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
        ..Default::default()
    };
    let resources = patterns.filter_map(|acls| {
        let first = acls.first()?;
        Some(DescribeAclsResource {
            resource_type: first.resource_type as i8,
            resource_name: Str::from(&first.name),
            pattern_type: first.pattern_type as i8,
            acls: acls.iter().map(description).collect(),
            ..Default::default()
        })
    });
    resources.collect()
}
