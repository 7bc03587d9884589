//! The web console's API for listing users, ACLs and quotas, and the caller's own rights.

use super::call::{Call, to_json};
use crate::error::Error;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::ErrorCode;
use purlin_client_core::requests::none_if;
use purlin_security::access::{Acl, AclFilter, Operation, Principal, Resource};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The operations that the caller may apply to a topic, a group or the cluster.
pub(super) fn permissions(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["topic", "group"])?;
    let resource = match (params.text("topic"), params.text("group")) {
        (None, None) => Resource::CLUSTER,
        (Some(topic), None) => Resource::topic(topic),
        (None, Some(group)) => Resource::group(group),
        _ => return Err(Error::BadRequest("give only one of topic, group".to_owned())),
    };
    to_json(&json!({ "operations": call.permissions.operations(resource) }))
}

/// Every ACL, or `None` if the cluster has no authorizer.
async fn all_acls(call: &Call<'_>) -> Result<Option<Vec<Acl>>, Error> {
    let acls = call.session().await?.admin.acls().list(&AclFilter::default()).await;
    Ok(none_if(ErrorCode::SecurityDisabled, acls)?)
}

pub(super) async fn users(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "skip", "limit"])?;
    call.permissions.require(Operation::Describe, Resource::CLUSTER, "list users")?;
    let mut credentials = call.session().await?.admin.users().list().await?;
    let matches = params.search();
    credentials.retain(|credential| matches(&credential.user));
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for acl in all_acls(call).await?.unwrap_or_default() {
        *counts.entry(acl.principal).or_default() += 1;
    }
    // These are the users' memberships of access groups, which ACLs can name. They are not consumer
    // groups.
    let group_memberships =
        call.session().await?.admin.users().memberships().await?.unwrap_or_default();
    let users = credentials.chunk_by(|a, b| a.user == b.user).collect();
    let page = params.page(users)?.map(|user_credentials| {
        let name = user_credentials.first().map_or("", |credential| &credential.user);
        let principal = Principal::user(name);
        let count = |principal: &str| counts.get(principal).copied().unwrap_or(0);
        let inherited = group_memberships.inherited_principals(name);
        json!({
            "name": name,
            "mechanisms": user_credentials.iter().map(|credential| credential.mechanism.name()).collect::<Vec<_>>(),
            "super_user": call.permissions.is_super_user(&principal),
            "acls": count(principal.as_str()),
            "inherited_acls": inherited.iter().map(|principal| count(principal)).sum::<usize>(),
            "groups": Vec::from_iter(group_memberships.groups_of(name)),
        })
    });
    to_json(&json!({ "users": page }))
}

/// An ACL in the JSON form that `purlin acl list -o json` prints, and that the requests `add-acls`
/// and `remove-acls` accept.
pub(super) fn acl_row(acl: &Acl) -> Value {
    json!({
        "permission": acl.permission.name(),
        "principal": acl.principal,
        "operation": acl.operation.name(),
        "resource_type": acl.resource_type.name(),
        "pattern_type": acl.pattern_type.name(),
        "name": acl.name,
        "host": acl.host,
    })
}

pub(super) async fn acls(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "principal", "inherited", "skip", "limit"])?;
    call.permissions.require(Operation::Describe, Resource::CLUSTER, "list ACLs")?;
    let all = all_acls(call).await?;
    let matches = params.search();
    let principal = params.text("principal");
    let user = principal.and_then(|principal| principal.strip_prefix("User:"));
    let mut inherited = Vec::new();
    if params.flag("inherited")?
        && let Some(user) = user
    {
        let stored = call.session().await?.admin.users().memberships().await?;
        inherited = stored.unwrap_or_default().inherited_principals(user);
    }
    let mut matching_acls: Vec<&Acl> = all.iter().flatten().collect();
    matching_acls.retain(|acl| {
        principal.is_none_or(|principal| {
            acl.principal == principal || inherited.contains(&acl.principal)
        }) && (matches(&acl.principal) || matches(&acl.name))
    });
    matching_acls.sort_dyn_by_key(|acl| &acl.principal);
    let has_groups = all.iter().flatten().any(|acl| acl.group().is_some());
    to_json(&json!({
        "acls": params.page(matching_acls)?.map(acl_row),
        "enforced": all.is_some(),
        "super_user": user.is_some_and(|user| call.permissions.is_super_user(&Principal::user(user))),
        "ignores_groups": has_groups && !call.permissions.enforced().applies_groups,
    }))
}

pub(super) async fn quotas(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "skip", "limit"])?;
    call.permissions.require(Operation::DescribeConfigs, Resource::CLUSTER, "list quotas")?;
    let mut all = call.session().await?.admin.quotas().list().await?;
    let matches = params.search();
    all.retain(|quota| quota.entity.parts().any(|(kind, name)| matches(name.unwrap_or(kind))));
    let page = params.page(all)?.map(|quota| {
        json!({
            "entity": quota.entity.parts().collect_tree::<BTreeMap<_, _>>(),
            "quota": quota.kind.key(),
            "value": quota.rate.get(),
        })
    });
    to_json(&json!({ "quotas": page }))
}
