//! CreateAcls: adds the valid ACLs of a request. Adding one twice is no error (KIP-140).

use super::access_changes::{check_count, commit, outcome, require_authorizer};
use super::resources::ResourceError;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::ApiKey;
use purlin_base::protocol::messages::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use purlin_security::access::{Acl, Change};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let row = |result: &Result<(), ResourceError>| {
        let (error_code, error_message) = outcome(result);
        AclCreationResult { error_code, error_message, ..Default::default() }
    };
    let count = request.creations.len();
    let accepted = require_authorizer(broker).and_then(|()| check_count(count));
    if accepted.is_err() {
        return CreateAclsResponse { results: vec![row(&accepted); count], ..Default::default() };
    }
    let acls: Vec<_> = request.creations.iter().map(read).collect();
    let changes = acls.iter().flatten().cloned().map(Change::AddAcl).collect();
    let committed = commit(broker, call, ApiKey::CreateAcls, changes).await;
    let results = acls.into_iter().map(|acl| match acl {
        Ok(_) => row(&committed),
        Err(why) => row(&Err(ResourceError::invalid_request(why))),
    });
    CreateAclsResponse { results: results.collect(), ..Default::default() }
}

/// Converts one ACL of the request and validates it. The error says why it is invalid.
fn read(wire: &AclCreation) -> Result<Acl, String> {
    let pattern = (wire.resource_type, wire.resource_pattern_type, &*wire.resource_name);
    let entry = (&*wire.principal, &*wire.host, wire.operation, wire.permission_type);
    let acl = Acl::from_wire(pattern, entry)?;
    acl.check().map(|()| acl)
}
