//! Decides whether ACLs allow a request, as Kafka's StandardAuthorizer does (KIP-801).

use super::{
    Acl, Operation, PatternType, Permission, Principal, Resource, ResourceType, Rules, Session,
    WILDCARD, audit,
};
use purlin_base::ordered::CollectTree as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The values of `authorizer.class.name`. The empty one turns authorisation off, and the others all
/// turn it on.
pub const AUTHORIZERS: &[&str] = &[
    "",
    "standard",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
];

/// One node's authorisation settings. The default has no authoriser, and allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    is_enabled: bool,
    super_users: BTreeSet<String>,
    /// The value of `allow.everyone.if.no.acl.found`.
    allows_without_acls: bool,
}

/// The rules that one node enforces at one moment: the cluster's ACLs, and which users belong to
/// which access groups.
#[derive(Debug, Clone, Copy)]
pub struct EnforcedRules<'a> {
    pub rules: &'a Rules,
    /// Whether ACLs for groups of users (`Group:NAME`) apply. If not, such an ACL matches nobody.
    pub applies_groups: bool,
}

impl EnforcedRules<'_> {
    /// A hash that changes whenever a decision about the same session may change.
    pub fn revision(self) -> u64 {
        let acls = self.rules.acls().revision();
        match self.applies_groups {
            true => acls.wrapping_add(self.rules.memberships().revision()).wrapping_add(1),
            false => acls,
        }
    }

    /// Whether the caller is known to be in the access group, by its login token or by a stored
    /// membership.
    pub fn is_member(self, session: &Session, group: &str) -> bool {
        session.groups.contains(group)
            || self.rules.memberships().has(session.principal.name(), group)
    }
}

/// An outcome and its reason, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision<'a> {
    NoAuthorizer,
    SuperUser,
    /// This ACL matched, and its permission is the outcome.
    Acl(&'a Acl),
    /// The resource has no ACL for anyone, and `allow.everyone.if.no.acl.found` is on.
    Unprotected,
    /// No ACL matched, so the request is denied.
    NoMatch,
}

impl Decision<'_> {
    pub fn is_allowed(self) -> bool {
        match self {
            Self::NoAuthorizer | Self::SuperUser | Self::Unprotected => true,
            Self::Acl(acl) => acl.permission == Permission::Allow,
            Self::NoMatch => false,
        }
    }

    pub fn reason(self) -> String {
        match self {
            Self::NoAuthorizer => "authorizer.class.name is not set".to_owned(),
            Self::SuperUser => "the principal is in super.users".to_owned(),
            Self::Acl(acl) => format!("ACL: {acl}"),
            Self::Unprotected => {
                "the resource has no ACLs, and allow.everyone.if.no.acl.found is true".to_owned()
            }
            Self::NoMatch => "no ACL allows it".to_owned(),
        }
    }
}

impl Policy {
    /// Reads the broker settings, by Kafka's names.
    pub fn from_settings<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Self {
        let value = |name| setting(name).unwrap_or_default().trim();
        // Semicolons separate the users, because certificate subjects contain commas.
        let super_users = value("super.users").split(';').map(str::trim);
        Self {
            is_enabled: !value("authorizer.class.name").is_empty(),
            super_users: super_users
                .filter(|name| !name.is_empty())
                .map(str::to_owned)
                .collect_tree(),
            allows_without_acls: value("allow.everyone.if.no.acl.found")
                .eq_ignore_ascii_case("true"),
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether ACLs apply to this principal.
    pub fn restricts(&self, principal: &Principal) -> bool {
        self.is_enabled && !self.super_users.contains(principal.as_str())
    }

    pub fn decide<'a>(
        &self,
        enforced: EnforcedRules<'a>,
        session: &Session,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Decision<'a> {
        if !self.restricts(&session.principal) {
            return if self.is_enabled { Decision::SuperUser } else { Decision::NoAuthorizer };
        }
        let mut is_protected = false;
        let mut allowed_by = None;
        for pattern in enforced.rules.acls().patterns_selecting(resource) {
            is_protected = true;
            for acl in pattern.matching_acls(enforced, session, operation) {
                if acl.permission == Permission::Deny {
                    return Decision::Acl(acl);
                }
                allowed_by = allowed_by.or(Some(acl));
            }
        }
        match allowed_by {
            Some(acl) => Decision::Acl(acl),
            None if self.allows_without_acls && !is_protected => Decision::Unprotected,
            None => Decision::NoMatch,
        }
    }

    /// Decides without writing a denial to the audit log, as for the items of a listing.
    pub fn allows(
        &self,
        enforced: EnforcedRules<'_>,
        session: &Session,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.decide(enforced, session, operation, resource).is_allowed()
    }

    /// Decides, and audits a denial. `request` names the API or route.
    pub fn authorize(
        &self,
        enforced: EnforcedRules<'_>,
        session: &Session,
        operation: Operation,
        resource: Resource<'_>,
        request: &str,
    ) -> bool {
        let decision = self.decide(enforced, session, operation, resource);
        if !decision.is_allowed() {
            let omits_groups = enforced.applies_groups && session.groups.is_incomplete();
            audit::denied(session, operation, resource, request, decision, omits_groups);
        }
        decision.is_allowed()
    }

    /// Whether the operation is allowed on some resource of a type, existing or not (KIP-679).
    pub fn allows_any(
        &self,
        enforced: EnforcedRules<'_>,
        session: &Session,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        // This stands for a resource that no ACL names literally. No real name contains a NUL, so
        // no literal ACL matches a name that ends in one. Only prefixes and the wildcard do.
        const NO_LITERAL_MATCH: &str = "\0";
        let allows =
            |name: &str| self.allows(enforced, session, operation, Resource { kind, name });
        let patterns = enforced.rules.acls().patterns_of_type(kind);
        let mut candidates =
            patterns.flat_map(|pattern| pattern.matching_acls(enforced, session, operation));
        allows(NO_LITERAL_MATCH)
            || candidates.any(|acl| match acl.pattern_type {
                PatternType::Literal => acl.name != WILDCARD && allows(&acl.name),
                PatternType::Prefixed => allows(&format!("{}{NO_LITERAL_MATCH}", acl.name)),
            })
    }
}
