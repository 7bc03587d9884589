//! Authorises schema registry requests by ACLs, and writes changes and denials to the audit log. A
//! node's *policy* is its settings for authorization. *Groups* are groups of users, not consumer
//! groups.

use super::route::{CallKind, Listing, Op, Route, Verb};
use crate::state::{Error, Selector, code};
use purlin_coordinator::SCHEMAS_TOPIC;
use purlin_metadata::Cause;
use purlin_security::access::{
    EnforcedRules, Operation, Policy, Principal, Resource, Rules, Session, TokenGroups, audit,
};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// The name of the request in the audit line of a denial.
const AUDITED_REQUEST_NAME: &str = "schema registry";

/// The sender of a request. It is forwarded with the request to the registry's leader, so that the
/// leader lists only the subjects that the sender may see.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Caller {
    /// The policy of the node that received the request, or `None` if no ACL applies to the caller.
    policy: Option<Policy>,
    user: String,
    address: IpAddr,
    listener: Arc<str>,
    /// The groups in the caller's login token, if the receiving node applies the ACLs of groups.
    /// The serialized form of a caller has no such field, so the groups are forwarded separately.
    #[serde(skip)]
    pub(super) groups: Option<TokenGroups>,
}

/// A caller's rights under the current ACLs. It holds `None` if no ACL applies to the caller.
#[derive(Debug, Clone)]
pub(super) struct Rights(Option<AclContext>);

/// All that is needed to evaluate ACLs for one caller.
#[derive(Debug, Clone)]
struct AclContext {
    policy: Policy,
    rules: Arc<Rules>,
    /// Whether the ACLs of the groups in the caller's login token apply.
    applies_groups: bool,
    session: Session,
}

impl AclContext {
    fn enforced_rules(&self) -> EnforcedRules<'_> {
        EnforcedRules { rules: &self.rules, applies_groups: self.applies_groups }
    }
}

impl Caller {
    pub(super) fn new(policy: &Policy, session: &Session, applies_groups: bool) -> Self {
        Self {
            policy: policy.restricts(&session.principal).then(|| policy.clone()),
            user: session.principal.name().to_owned(),
            address: session.address,
            listener: Arc::clone(&session.listener),
            groups: applies_groups.then(|| session.groups.clone()),
        }
    }

    pub(super) fn user(&self) -> &str {
        &self.user
    }

    /// Who causes this caller's changes, for the history of events.
    pub(super) fn cause(&self) -> Cause {
        if self.user.is_empty() {
            return Cause::rule("the registry is restored, or copied from another cluster");
        }
        let principal = Principal::user(&self.user);
        Cause::user(&Session::new(principal, self.address, Arc::clone(&self.listener)), None)
    }

    /// The caller of the node's own requests, to which no ACL applies.
    pub(super) fn node() -> Self {
        let address = IpAddr::from([0; 4]);
        Self { policy: None, user: String::new(), address, listener: Arc::default(), groups: None }
    }

    pub(super) fn rights(&self, metadata: &purlin_metadata::Handle) -> Rights {
        Rights(self.policy.clone().map(|policy| {
            let principal = Principal::user(&self.user);
            let listener = Arc::clone(&self.listener);
            let groups = self.groups.clone().unwrap_or_default();
            AclContext {
                policy,
                rules: Arc::clone(metadata.image().state().access()),
                applies_groups: self.groups.is_some(),
                session: Session { principal, address: self.address, listener, groups },
            }
        }))
    }

    /// Checks the ACLs that depend only on the request's method and path.
    pub(super) fn authorize(
        &self,
        metadata: &purlin_metadata::Handle,
        op: &Op,
    ) -> Result<(), Error> {
        if self.policy.is_some() && metadata.has_outdated_access() {
            return Err(Error::new(code::UNAVAILABLE, "This node is starting; retry."));
        }
        let (operation, resource) = match op {
            Op::Register(subject) => (Operation::Write, Resource::subject(subject)),
            Op::Version { subject, .. }
            | Op::LookUp(subject)
            | Op::Check(subject, _)
            | Op::List(Listing::ReferencedBy(subject, _)) => {
                (Operation::Read, Resource::subject(subject))
            }
            Op::List(Listing::Versions(subject)) => {
                (Operation::Describe, Resource::subject(subject))
            }
            Op::DeleteSubject(subject) | Op::DeleteVersion(subject, _) => {
                (Operation::Delete, Resource::subject(subject))
            }
            Op::Config(scope, verb) | Op::Mode(scope, verb) => (
                if *verb == Verb::Get {
                    Operation::DescribeConfigs
                } else {
                    Operation::AlterConfigs
                },
                if scope.is_empty() { Resource::CLUSTER } else { Resource::subject(scope) },
            ),
            Op::Export => (Operation::Read, Resource::topic(SCHEMAS_TOPIC)),
            Op::Import => (Operation::Alter, Resource::CLUSTER),
            // These requests name no subject, so they pass here. The leader checks the subjects
            // that their results belong to.
            Op::Probe(_) | Op::List(_) | Op::SchemaById { .. } | Op::SchemaByGuid(_) => {
                return Ok(());
            }
        };
        self.rights(metadata).require(operation, resource)
    }
}

impl Rights {
    /// Whether ACLs apply to the caller.
    pub(super) fn is_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Checks an operation on a subject without auditing, for filtering listings.
    pub(super) fn allows(&self, operation: Operation, subject: &str) -> bool {
        self.0.as_ref().is_none_or(|context| {
            context.policy.allows(
                context.enforced_rules(),
                &context.session,
                operation,
                Resource::subject(subject),
            )
        })
    }

    /// Checks an operation, and audits a denial.
    pub(super) fn require(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Error> {
        let Some(context @ AclContext { policy, session, .. }) = &self.0 else { return Ok(()) };
        if policy.authorize(
            context.enforced_rules(),
            session,
            operation,
            resource,
            AUDITED_REQUEST_NAME,
        ) {
            return Ok(());
        }
        let user = &session.principal;
        let Resource { kind, name } = resource;
        let message = format!("{user} needs {operation} on {kind} '{name}'; see `purlin acl`.");
        Err(Error::new(code::FORBIDDEN, message))
    }

    /// Requires Read on at least one subject of a schema. The error does not reveal the subjects.
    pub(super) fn require_read_of_any<'a>(
        &self,
        subjects: impl Iterator<Item = &'a str>,
    ) -> Result<(), Error> {
        let Some(AclContext { session, .. }) = &self.0 else { return Ok(()) };
        let mut denied = None;
        for subject in subjects {
            if self.allows(Operation::Read, subject) {
                return Ok(());
            }
            denied = denied.or(Some(subject));
        }
        // `require` is called only to audit the denial. Its error would reveal the subject.
        if let Some(subject) = denied {
            let _ = self.require(Operation::Read, Resource::subject(subject));
        }
        let user = &session.principal;
        let message = format!("{user} needs Read on a subject of this schema; see `purlin acl`.");
        Err(Error::new(code::FORBIDDEN, message))
    }
}

/// The audit line of a change. It is written on drop, so a client cannot avoid it by disconnecting.
pub(super) struct Audit<'a> {
    session: &'a Session,
    /// The request's name, and a description of what it changes. It is `None` for a read, because
    /// reads are not audited.
    change: Option<(&'static str, String)>,
    /// The result that the audit line reports. It is unknown until `finish` is called.
    outcome: String,
}

impl<'a> Audit<'a> {
    pub(super) fn begin(session: &'a Session, route: &Route) -> Self {
        let scope = |name: &str| match name {
            "" => "the registry".to_owned(),
            _ => format!("subject {name}"),
        };
        let how = if route.flag("permanent") { ", permanently" } else { "" };
        let change = match &route.op {
            _ if route.call_kind() == CallKind::Read => None,
            Op::Register(name) => Some(("RegisterSchema", scope(name))),
            Op::DeleteSubject(name) => Some(("DeleteSubject", scope(name) + how)),
            Op::DeleteVersion(name, version) => {
                let version = match version {
                    Selector::Latest => "latest".to_owned(),
                    Selector::Number(number) => number.to_string(),
                };
                Some(("DeleteSchemaVersion", format!("{}: version {version}{how}", scope(name))))
            }
            Op::Config(name, Verb::Put) => Some(("SetSchemaConfig", scope(name))),
            Op::Config(name, _) => Some(("DeleteSchemaConfig", scope(name))),
            Op::Mode(name, Verb::Put) => Some(("SetSchemaMode", scope(name))),
            Op::Mode(name, _) => Some(("DeleteSchemaMode", scope(name))),
            _ => Some(("ImportSchemas", scope(""))),
        };
        Self { session, change, outcome: "unknown: the connection ended first".to_owned() }
    }

    pub(super) fn finish(mut self, error: Option<&Error>) {
        self.outcome =
            error.map_or_else(|| "ok".to_owned(), |error| format!("error {}", error.code));
    }
}

impl Drop for Audit<'_> {
    fn drop(&mut self) {
        if let Some((request, subject)) = &self.change {
            audit::attempted(self.session, None, request, subject, &self.outcome);
        }
    }
}
