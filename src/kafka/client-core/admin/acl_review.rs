//! Reviews ACLs before they are added, for `purlin acl add` and the console.
//!
//! `Acl::check_effect` refuses an ACL that can never match. This review knows the cluster's users
//! and ACLs, and finds those that exist already or probably match nothing.

use super::Admin;
use purlin_security::access::{
    Acl, AclFilter, MembershipList, PatternType, Principal, ResourceType, WILDCARD,
};

/// What a person should know about new ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclReview {
    /// The ACLs that the cluster has already.
    pub duplicates: Vec<Acl>,
    /// Names that probably match nothing, each as a sentence.
    pub warnings: Vec<String>,
}

impl AclReview {
    /// Reviews `acls`. A listing that fails only leaves out its findings, because a review must not
    /// prevent the change.
    pub async fn of(admin: &Admin, acls: &[Acl]) -> Self {
        let principal = acls.first().map(|acl| acl.principal.clone());
        let principal = principal.filter(|first| acls.iter().all(|acl| acl.principal == *first));
        let filter = AclFilter { principal, ..AclFilter::default() };
        let existing = admin.acls().list(&filter).await.unwrap_or_default();
        let credentials = admin.users().list().await.unwrap_or_default();
        let users: Vec<&str> = credentials.iter().map(|credential| &*credential.user).collect();
        let stored = admin.users().memberships().await.ok().flatten().unwrap_or_default();
        let mut review = Self::default();
        for acl in acls {
            review.duplicates.extend(existing.contains(acl).then(|| acl.clone()));
            for warning in unknown_principal(acl, &users, &stored).into_iter().chain(pattern(acl)) {
                if !review.warnings.contains(&warning) {
                    review.warnings.push(warning);
                }
            }
        }
        review
    }
}

/// Warns of a user or a group that the cluster does not store. A cluster that stores none gets all
/// its names from tokens or certificates, so no name is suspect there.
fn unknown_principal(acl: &Acl, users: &[&str], stored: &MembershipList) -> Option<String> {
    let memberships = &stored.memberships;
    if let Some(group) = acl.group() {
        let is_known =
            memberships.is_empty() || memberships.iter().any(|member| member.group == group);
        return (!is_known).then(|| {
            format!("the group {group:?} has no members, so only a token that lists it matches")
        });
    }
    let principal = Principal::parse(&acl.principal).ok()?;
    let name = principal.name();
    let is_known = users.is_empty()
        || name == WILDCARD
        || principal.is_anonymous()
        || users.contains(&name)
        || stored.groups_of(name).next().is_some();
    (!is_known).then(|| {
        format!("there is no user {name:?}, so only a token or certificate of that name matches")
    })
}

/// Warns of a name that looks like a pattern or a list. Unlike a topic, a group, a transactional id
/// and a subject may have such a name.
fn pattern(acl: &Acl) -> Option<String> {
    let name = &acl.name;
    let is_suspect = acl.resource_type != ResourceType::Topic
        && name != WILDCARD
        && (name.contains(WILDCARD) || name.contains(", "));
    let selected = match acl.pattern_type {
        PatternType::Literal => "exactly that name",
        PatternType::Prefixed => "names that begin with exactly that",
    };
    is_suspect.then(|| format!("{name:?} is neither a pattern nor a list, and matches {selected}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_security::access::{Membership, Operation, Permission};

    fn acl(principal: &str, group: &str) -> Acl {
        Acl {
            resource_type: ResourceType::Group,
            pattern_type: PatternType::Literal,
            name: group.to_owned(),
            principal: principal.to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::Read,
            permission: Permission::Deny,
        }
    }

    #[test]
    fn a_principal_is_unknown_only_where_the_cluster_stores_others() {
        let member = Membership { user: "cy".to_owned(), group: "devs".to_owned() };
        let stored = MembershipList { is_enforced: true, memberships: vec![member] };
        for principal in ["User:ann", "User:cy", "User:*", "User:ANONYMOUS", "Group:devs"] {
            assert_eq!(unknown_principal(&acl(principal, "g"), &["ann"], &stored), None);
        }
        for principal in ["User:anne", "Group:dev"] {
            let acl = acl(principal, "g");
            assert!(unknown_principal(&acl, &["ann"], &stored).is_some(), "{principal}");
            assert_eq!(unknown_principal(&acl, &[], &MembershipList::default()), None);
        }
    }

    #[test]
    fn a_name_that_looks_like_a_pattern_or_a_list_is_suspect() {
        for (name, is_suspect) in [("app-*", true), ("a, b", true), ("*", false), ("app", false)] {
            assert_eq!(pattern(&acl("User:ann", name)).is_some(), is_suspect, "{name}");
        }
    }
}
