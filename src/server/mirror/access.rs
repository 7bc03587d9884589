//! Copies ACLs, and the users of a Purlin source. It changes only those that it has added.

use super::source::{Source, Topics, is_denied};
use super::{Result, Task};
use crate::client::bulk::or_empty;
use crate::limits::mirror::ROWS_MAX;
use crate::metadata::state::mirror::{Phase, Step};
use crate::security::access::{
    Acl, AclFilter, Change, DecoyKey, Operation, PatternType, Permission, Principal, ResourceType,
    WILDCARD,
};
use std::collections::{BTreeMap, BTreeSet};

/// Why an ACL of the source stays there.
pub(super) fn exclusion(acl: &Acl) -> Option<&'static str> {
    use Operation::{Describe, DescribeConfigs, IdempotentWrite, Write};
    match (acl.resource_type, acl.permission, acl.operation) {
        _ if acl.check().is_err() => Some("it is not valid here"),
        (
            ResourceType::Cluster,
            Permission::Allow,
            Describe | DescribeConfigs | IdempotentWrite,
        ) => None,
        (ResourceType::Cluster, ..) => Some("this cluster has its own administrators"),
        (ResourceType::Topic, Permission::Deny, Write)
            if acl.principal == "User:*" && acl.host == WILDCARD =>
        {
            Some("it fences the source")
        }
        _ => None,
    }
}

pub(super) fn is_copied(acl: &Acl, source: &Source, topics: &Topics) -> bool {
    let is_relevant = match acl.pattern_type {
        _ if acl.resource_type != ResourceType::Topic || source.settings.patterns.is_empty() => {
            true
        }
        PatternType::Literal => acl.name == WILDCARD || source.settings.selects(&acl.name),
        PatternType::Prefixed => topics.keys().any(|it| it.starts_with(&acl.name)),
    };
    is_relevant && exclusion(acl).is_none()
}

/// Returns what the mirror's user may not read.
pub(super) async fn copy(task: &Task, source: &Source, topics: &Topics) -> Result<Vec<String>> {
    if source.settings.without_access {
        return Ok(Vec::new());
    }
    let (acls, users) = (
        source.admin.acls(&AclFilter::default()).await,
        or_empty(source.admin.export_users().await),
    );
    source.confirm().await?;
    let image = task.node.image();
    let (mirror, rules) = (task.mirror(&image)?, image.state().access());
    let (mut changes, mut denied) = (Vec::new(), Vec::new());
    match acls {
        Ok(acls) => {
            let all = BTreeSet::from_iter(acls);
            // Their team has moved, and may clean up or fence the source.
            let opened: BTreeSet<_> = image
                .state()
                .mirrored(&task.name)
                .filter(|it| matches!(it.1.phase, Phase::Ending | Phase::Open))
                .map(|it| it.0.name.as_str())
                .collect();
            let follows = |acl: &&Acl| {
                acl.resource_type != ResourceType::Topic
                    || opened.range(acl.name.as_str()..).next().is_none_or(|topic| {
                        match acl.pattern_type {
                            PatternType::Literal => *topic != acl.name,
                            PatternType::Prefixed => !topic.starts_with(&acl.name),
                        }
                    })
            };
            // Denials first, because a long list takes several entries.
            let mut added: Vec<_> = all
                .iter()
                .filter(follows)
                .filter(|it| !rules.acls().contains(it) && is_copied(it, source, topics))
                .cloned()
                .collect();
            added.sort_by_key(|it| it.permission == Permission::Allow);
            changes.extend(added.into_iter().map(Change::AddAcl).chain(
                mirror.acls.difference(&all).filter(follows).cloned().map(Change::RemoveAcl),
            ));
        }
        Err(error) if is_denied(&error) => denied.push(
            "ACLs are not copied: the mirror's user needs Describe on the source cluster"
                .to_owned(),
        ),
        other => drop(or_empty(other)?),
    }
    match users {
        Err(error) if is_denied(&error) => denied.push(
            "users are not copied: the mirror's user needs Alter on the source cluster".to_owned(),
        ),
        users => {
            let theirs: BTreeMap<_, _> =
                users?.into_iter().map(|it| ((it.user, it.mechanism), it.stored)).collect();
            let (policy, known) = (
                task.node.host.config.access_policy(),
                BTreeSet::from_iter(rules.credentials().map(|it| it.0)),
            );
            let is_super =
                |user: &str| policy.is_enabled() && !policy.restricts(&Principal::user(user));
            let gone = rules.credentials().filter(|(user, by, _)| {
                !is_super(user)
                    && mirror.users.contains(*user)
                    && !theirs.contains_key(&(user.to_string(), *by))
            });
            let gone: Vec<_> =
                gone.map(|(user, mechanism, _)| (user.to_owned(), mechanism)).collect();
            changes.extend(
                gone.iter()
                    .cloned()
                    .map(|(user, mechanism)| Change::RemoveCredential { user, mechanism }),
            );
            for ((user, mechanism), stored) in theirs {
                let is_own =
                    (known.contains(&*user) && !mirror.users.contains(&user)) || is_super(&user);
                // A removal gives up the user, and its other credential claims it again.
                let is_due = rules.credential(&user, mechanism) != stored.as_ref()
                    || gone.iter().any(|it| it.0 == user);
                changes.extend(
                    stored
                        .filter(|it| !is_own && is_due && it.check(mechanism).is_ok())
                        .map(|credential| Change::SetCredential { user, mechanism, credential }),
                );
            }
        }
    }
    if rules.decoy_key().is_none()
        && changes.iter().any(|it| matches!(it, Change::SetCredential { .. }))
    {
        changes.insert(0, Change::SetDecoyKey(Some(DecoyKey::generate())));
    }
    for part in changes.chunks(ROWS_MAX) {
        task.commit(Step::Access(part.to_vec())).await?;
    }
    Ok(denied)
}
