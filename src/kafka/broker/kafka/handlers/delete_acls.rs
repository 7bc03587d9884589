//! DeleteAcls: removes the ACLs that match filters, and lists them (KIP-140).

use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::access_changes::{
    acl_filter, check_count, commit, latest, outcome, require_authorizer, selects,
};
use super::resources::ResourceError;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse,
};
use purlin_base::protocol::{ApiKey, Str};
use purlin_security::access::{Acl, Change};

/// The ACLs that one filter matches, or why the filter is invalid.
type Matches = Result<Vec<Arc<Acl>>, ResourceError>;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let filter_results = match delete(broker, call, &request.filters).await {
        Ok(results) => results.iter().map(row).collect(),
        Err(refused) => vec![row(&Err(refused)); request.filters.len()],
    };
    DeleteAclsResponse { filter_results, ..Default::default() }
}

async fn delete(
    broker: &Broker,
    call: &Call,
    filters: &[DeleteAclsFilter],
) -> Result<Vec<Matches>, ResourceError> {
    require_authorizer(broker)?;
    check_count(filters.len())?;
    // `latest` waits until this node has every acknowledged change, so that no ACL is missed.
    let rules = latest(broker).await?;
    let acls: Vec<&Arc<Acl>> = rules.acls().iter().collect();
    let mut results = Vec::new();
    let mut count = 0;
    for filter in filters {
        let matches: Matches = acl_filter(filter).map(|filter| {
            // `false` is `knows_subjects`. Kafka's tools cannot show or restore an ACL on a schema
            // registry subject, so a filter deletes one only if it names that resource type.
            acls.iter().copied().filter(|acl| selects(&filter, acl, false)).cloned().collect()
        });
        count += matches.as_ref().map_or(0, Vec::len);
        check_count(count)?;
        results.push(matches);
        // Yield to other tasks, because each filter visits every ACL.
        tokio::task::yield_now().await;
    }
    let matched: BTreeSet<&Acl> =
        results.iter().flatten().flatten().map(|acl| &**acl).collect_tree();
    let changes = matched.into_iter().cloned().map(Change::RemoveAcl).collect();
    commit(broker, call, ApiKey::DeleteAcls, changes).await?;
    Ok(results)
}

/// The response's entry for one filter.
fn row(matches: &Matches) -> DeleteAclsFilterResult {
    let (error_code, error_message) = outcome(matches);
    let acls = matches.iter().flatten().map(|acl| DeleteAclsMatchingAcl {
        resource_type: acl.resource_type as i8,
        resource_name: Str::from(&acl.name),
        pattern_type: acl.pattern_type as i8,
        principal: Str::from(&acl.principal),
        host: Str::from(&acl.host),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
        ..Default::default()
    });
    let matching_acls = acls.collect();
    DeleteAclsFilterResult { error_code, error_message, matching_acls, ..Default::default() }
}
