//! What the handlers for ACLs, users and quotas share: preconditions, filters and the commit.

use std::sync::Arc;

use super::resources::ResourceError;
use crate::kafka::audit::Entry;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events;
use purlin_base::limits::access::{CHANGES_PER_REQUEST_MAX, MEMBERSHIPS_MAX};
use purlin_base::protocol::messages::delete_acls::DeleteAclsFilter;
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_security::access::{
    Acl, AclFilter, Change, NameMatch, Operation, PatternType, Permission, ResourceType, Rules,
};

/// The most ACLs that a cluster may have.
const ACLS_MAX: usize = 100_000;
/// The most SCRAM credentials that a cluster may have. A user has one per mechanism.
const CREDENTIALS_MAX: usize = 100_000;
/// The most quota values that a cluster may have.
const QUOTAS_MAX: usize = 100_000;

/// The wire value with which a filter matches every value.
const ANY: i8 = 1;
/// Kafka's pattern type MATCH. A filter with it finds the literal, prefixed and wildcard ACLs that
/// apply to a name.
const MATCH: i8 = 2;

/// The code and message of a response row.
pub(super) fn outcome<T>(result: &Result<T, ResourceError>) -> (ErrorCode, Option<Str>) {
    match result {
        Ok(_) => (ErrorCode::None, None),
        Err(refused) => (refused.code, Some(Str::from(&refused.message))),
    }
}

/// Fails if this node has no authoriser, because ACLs that nothing enforces give a false sense of
/// safety.
pub(super) fn require_authorizer(broker: &Broker) -> Result<(), ResourceError> {
    if broker.policy.is_enabled() {
        return Ok(());
    }
    let message = "this node has no authorizer; set authorizer.class.name=standard on every node";
    Err(ResourceError { code: ErrorCode::SecurityDisabled, message: message.to_owned() })
}

/// The ACLs, users and quotas as this node has applied them, which may lag behind the controller.
pub(super) fn applied(broker: &Broker) -> Arc<Rules> {
    Arc::clone(broker.context.metadata.image().state().access())
}

/// Returns the ACLs, users and quotas, including every change that was acknowledged so far. A
/// removal needs this in order to miss nothing. It commits an empty change to catch up.
pub(super) async fn latest(broker: &Broker) -> Result<Arc<Rules>, ResourceError> {
    broker.context.metadata.alter_access(Vec::new()).await?;
    Ok(applied(broker))
}

/// Refuses a request that changes more than `CHANGES_PER_REQUEST_MAX` items.
pub(super) fn check_count(items: usize) -> Result<(), ResourceError> {
    if items <= CHANGES_PER_REQUEST_MAX {
        return Ok(());
    }
    let message = format!("one request may change {CHANGES_PER_REQUEST_MAX} items; split it");
    Err(ResourceError { code: ErrorCode::PolicyViolation, message })
}

/// Commits validated changes, all or none, and audits them.
pub(super) async fn commit(
    broker: &Broker,
    call: &Call,
    api: ApiKey,
    changes: Vec<Change>,
) -> Result<(), ResourceError> {
    if changes.is_empty() {
        return Ok(());
    }
    check_count(changes.len())?;
    check_capacity(&applied(broker), &changes)?;
    let entry = Entry::new(call, api, changes.iter().map(Change::to_string).collect());
    let committing = events::cause(call).scope(broker.context.metadata.alter_access(changes));
    let result = committing.await.map_err(ResourceError::from);
    entry.finish(result.as_ref().err().map(|refused| refused.code).as_slice());
    result
}

/// Refuses changes that would give the cluster too many ACLs, credentials, quotas or memberships of
/// users in access groups. Concurrent requests do not see each other's changes, so together they
/// can still exceed a limit.
fn check_capacity(rules: &Rules, changes: &[Change]) -> Result<(), ResourceError> {
    let mut acls = rules.acls().len();
    let mut credentials = rules.credentials().len();
    let mut quotas = rules.quotas().len();
    let mut memberships = rules.memberships().len();
    for change in changes {
        let (count, limit, what) = match change {
            Change::AddAcl(acl) if !rules.acls().contains(acl) => (&mut acls, ACLS_MAX, "ACLs"),
            Change::SetCredential { user, mechanism, .. }
                if rules.credential(user, *mechanism).is_none() =>
            {
                (&mut credentials, CREDENTIALS_MAX, "credentials")
            }
            Change::SetQuota(quota) if rules.quota(&quota.entity, quota.kind).is_none() => {
                (&mut quotas, QUOTAS_MAX, "quotas")
            }
            Change::AddMembership(membership) if !rules.memberships().contains(membership) => {
                (&mut memberships, MEMBERSHIPS_MAX, "memberships")
            }
            _ => continue,
        };
        *count += 1;
        if *count > limit {
            let message = format!("a cluster may have {limit} {what}; remove some first");
            return Err(ResourceError { code: ErrorCode::PolicyViolation, message });
        }
    }
    Ok(())
}

/// Whether `filter` selects `acl`. Kafka's tools cannot show or restore an ACL on a schema registry
/// subject. So such ACLs are skipped, unless the filter names their resource type or the client has
/// said that it understands them (`knows_subjects`).
pub(super) fn selects(filter: &AclFilter, acl: &Acl, knows_subjects: bool) -> bool {
    let is_visible = acl.resource_type != ResourceType::Subject
        || knows_subjects
        || filter.resource_type.is_some();
    is_visible && filter.matches(acl)
}

pub(super) fn acl_filter(wire: &DeleteAclsFilter) -> Result<AclFilter, ResourceError> {
    fn optional<T>(
        code: i8,
        read: fn(i8) -> Result<T, String>,
    ) -> Result<Option<T>, ResourceError> {
        (code != ANY).then(|| read(code)).transpose().map_err(ResourceError::invalid_request)
    }
    let text = |text: &Option<Str>| text.as_deref().map(str::to_owned);
    Ok(AclFilter {
        resource_type: optional(wire.resource_type_filter, ResourceType::from_wire)?,
        name: text(&wire.resource_name_filter),
        name_match: match wire.pattern_type_filter {
            MATCH => NameMatch::Selecting,
            code => {
                optional(code, PatternType::from_wire)?.map_or(NameMatch::Any, NameMatch::Exact)
            }
        },
        principal: text(&wire.principal_filter),
        host: text(&wire.host_filter),
        operation: optional(wire.operation, Operation::from_wire)?,
        permission: optional(wire.permission_type, Permission::from_wire)?,
    })
}
