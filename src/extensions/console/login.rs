//! The identity of a web console user: the Kafka client that acts as that user, and what the ACLs
//! allow the user. `Local` has the metadata, config and listeners of the node that serves the
//! console.

mod denials;

use super::error::Error;
use super::{Host, Local};
use crate::limits::console::NODE_WAIT_MS;
use denials::RecentDenials;
use purlin_base::metrics;
use purlin_client_core::{Address, Cluster, ClusterOptions};
use purlin_metadata::Image;
use purlin_metadata::state::Endpoint;
use purlin_security::access::{
    EnforcedRules, Operation, Policy, Principal, Resource, ResourceType, Session, audit,
};
use purlin_security::login::Protocol;
use purlin_security::trust::{AdminCaller, AdminLogin};
use purlin_settings::broker::SSL_CLIENT_AUTH;
use purlin_settings::config::ListenerScope;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// How often a long request checks that its user still exists.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

static DENIALS: LazyLock<RecentDenials> = LazyLock::new(RecentDenials::default);

/// The ACLs for one caller, at the address of its browser.
pub(super) struct Permissions {
    policy: Policy,
    image: Arc<Image>,
    /// Whether ACLs for groups of users are in force.
    applies_groups: bool,
    session: Session,
    /// Whether a denial that was audited lately is audited again. An open page repeats its
    /// requests, so this is set only for actions.
    audits_repeats: bool,
}

impl Permissions {
    pub(super) fn of(local: &Local, caller: &AdminCaller) -> Self {
        let session = session(caller, "admin");
        Self {
            policy: local.config.access_policy(),
            image: Arc::clone(&local.image),
            applies_groups: local.image.applies_groups(local.node, &local.config),
            session,
            audits_repeats: false,
        }
    }

    /// As [`Self::of`], but every denial is audited.
    pub(super) fn for_action(local: &Local, caller: &AdminCaller) -> Self {
        Self { audits_repeats: true, ..Self::of(local, caller) }
    }

    /// The access rules that are in force, in the form that `Policy` takes.
    pub(super) fn enforced(&self) -> EnforcedRules<'_> {
        EnforcedRules { rules: self.image.state().access(), applies_groups: self.applies_groups }
    }

    /// Whether the ACLs allow the operation. A denial is not audited, so this suits listings.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.policy.allows(self.enforced(), &self.session, operation, resource)
    }

    /// Whether the ACLs allow the operation on at least one resource of this type.
    pub(super) fn allows_any(&self, operation: Operation, kind: ResourceType) -> bool {
        self.policy.allows_any(self.enforced(), &self.session, operation, kind)
    }

    /// The names of the allowed operations, among those that the console uses.
    pub(super) fn operations(&self, resource: Resource<'_>) -> Vec<&'static str> {
        use Operation::{
            Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
        };
        let all = [Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
        all.into_iter()
            .filter(|operation| self.allows(*operation, resource))
            .map(Operation::name)
            .collect()
    }

    pub(super) fn is_super_user(&self, principal: &Principal) -> bool {
        self.policy.is_enabled() && !self.policy.restricts(principal)
    }

    /// Writes an action's line in the audit log.
    pub(super) fn audit(&self, action: &str, subject: &str, outcome: &str) {
        audit::attempted(&self.session, None, &format!("console {action}"), subject, outcome);
    }

    pub(super) fn can_see_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::topic(name))
    }

    /// Fails unless the ACLs allow the operation, and audits a denial. `action` completes the
    /// message "may not …", which then names the missing right.
    pub(super) fn require(
        &self,
        operation: Operation,
        resource: Resource<'_>,
        action: &str,
    ) -> Result<(), Error> {
        if self.allows(operation, resource) {
            return Ok(());
        }
        let message = format!(
            "{} may not {action}: that needs {operation} on {}",
            self.session.principal,
            in_words(resource)
        );
        if self.audits_repeats || DENIALS.is_new((self.session.address, &message), Instant::now()) {
            self.policy.authorize(self.enforced(), &self.session, operation, resource, "console");
        } else {
            metrics::denied(resource.kind.name(), operation.name());
        }
        Err(Error::Forbidden(message))
    }
}

fn in_words(resource: Resource<'_>) -> String {
    let kind = match resource.kind {
        ResourceType::Cluster => return "the cluster".to_owned(),
        ResourceType::TransactionalId => "transactional id".to_owned(),
        kind => kind.name().to_lowercase(),
    };
    format!("{kind} '{}'", resource.name)
}

/// Resolves when the caller's user has been deleted. `since` is the node's state when the request
/// began.
pub(super) async fn user_deleted(host: &dyn Host, since: &Local, caller: &AdminCaller) -> Error {
    let Some(AdminLogin { user, .. }) = &caller.login else { return std::future::pending().await };
    let earlier = since.image.state().access();
    let user_exists = |now: Local| now.image.state().access().user_exists_since(user, earlier);
    while host.local().is_ok_and(user_exists) {
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
    Error::Forbidden(format!("the user {user} was deleted"))
}

fn session(caller: &AdminCaller, listener: &str) -> Session {
    let user = caller.login.as_ref().map(|login| Principal::user(&login.user));
    let principal = user.unwrap_or_else(Principal::anonymous);
    Session::new(principal, caller.address.ip().to_canonical(), listener.into())
}

fn protocol(endpoint: &Endpoint) -> Option<Protocol> {
    Protocol::ALL.into_iter().find(|protocol| *protocol as i16 == endpoint.security_protocol)
}

/// The listener whose view of the cluster the console shows. A caller who has logged in gets a SASL
/// listener. If the node has none, as during a migration to logins, another listener is used, and
/// the console's own [`Permissions`] checks still apply.
pub(super) fn listener(local: &Local, has_login: bool) -> Option<&Endpoint> {
    let preferred: &[Protocol] = if has_login {
        &[Protocol::SaslSsl, Protocol::SaslPlaintext, Protocol::Plaintext, Protocol::Ssl]
    } else {
        &[Protocol::Plaintext, Protocol::Ssl]
    };
    // Listeners that advertise a loopback address are chosen last. In a container, such a listener
    // may be meant for clients on the host machine. The console would not reach the other nodes at
    // the loopback addresses that they advertise.
    let is_loopback = |endpoint: &&Endpoint| {
        endpoint.host == "localhost"
            || endpoint.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    preferred.iter().find_map(|wanted| {
        local
            .endpoints
            .iter()
            .filter(|endpoint| protocol(endpoint) == Some(*wanted))
            .min_by_key(is_loopback)
    })
}

pub(super) fn address(endpoint: &Endpoint) -> Address {
    Address::new(&endpoint.host, endpoint.port)
}

/// A client that acts as the caller.
pub(super) async fn connect(local: &Local, caller: &AdminCaller) -> Result<Arc<Cluster>, Error> {
    let login = caller.login.as_ref();
    // Without a login, the console reaches only what an anonymous Kafka client could.
    let chosen_endpoint = listener(local, login.is_some())
        .filter(|chosen_endpoint| login.is_some() || !needs_certificate(local, chosen_endpoint));
    let chosen_endpoint = chosen_endpoint.ok_or_else(|| {
        let cause = "every Kafka listener needs a login, and the admin port asks for none";
        Error::Unavailable(format!("{cause}; start the node with --secure"))
    })?;
    let options = ClusterOptions {
        client_id: "purlin-console".to_owned(),
        request_timeout_ms: 2 * NODE_WAIT_MS,
        first_timeout_ms: NODE_WAIT_MS,
        ..ClusterOptions::default()
    };
    Ok((local.connect)(&session(caller, &chosen_endpoint.listener), options).await?)
}

fn needs_certificate(local: &Local, endpoint: &Endpoint) -> bool {
    let scope = ListenerScope::new(&local.config, &endpoint.listener);
    protocol(endpoint) == Some(Protocol::Ssl) && SSL_CLIENT_AUTH.has(&scope, "required")
}
