//! The caller's identity: its Kafka client, and what the ACLs allow it.

use super::error::Error;
use super::{Host, Local};
use crate::client::{Address, Cluster, ClusterOptions, Security};
use crate::config::ListenerScope;
use crate::limits::console::NODE_WAIT_MS;
use crate::metadata::Image;
use crate::metadata::state::Endpoint;
use crate::security::access::{
    Enforced, Operation, Policy, Principal, Resource, ResourceType, ScramMechanism, Session, audit,
};
use crate::security::login::Protocol;
use crate::security::trust::{AdminCaller, AdminLogin};
use crate::settings::broker::{
    SASL_ENABLED_MECHANISMS, SSL_CLIENT_AUTH, SSL_KEYSTORE_LOCATION, SSL_TRUSTSTORE_LOCATION,
};
use crate::types::version::Feature;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How often a long request checks that its user still exists.
const RECHECK: Duration = Duration::from_millis(250);

/// The ACLs for one caller, at the address of its browser.
pub(super) struct Permissions {
    policy: Policy,
    image: Arc<Image>,
    applies_groups: bool,
    session: Session,
}

impl Permissions {
    pub(super) fn of(local: &Local, caller: &AdminCaller) -> Self {
        let session = session(caller, "admin");
        Self {
            policy: local.config.access_policy(),
            image: Arc::clone(&local.image),
            applies_groups: local.image.applies_groups(local.node, &local.config),
            session,
        }
    }

    pub(super) fn enforced(&self) -> Enforced<'_> {
        Enforced { rules: self.image.state().access(), applies_groups: self.applies_groups }
    }

    /// For listings; a denial is not audited.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.policy.allows(self.enforced(), &self.session, operation, resource)
    }

    pub(super) fn allows_any(&self, operation: Operation, kind: ResourceType) -> bool {
        self.policy.allows_any(self.enforced(), &self.session, operation, kind)
    }

    /// The names of the allowed operations, among those that the console uses.
    pub(super) fn operations(&self, resource: Resource<'_>) -> Vec<&'static str> {
        use Operation::{
            Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
        };
        let all = [Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
        all.into_iter().filter(|one| self.allows(*one, resource)).map(Operation::name).collect()
    }

    pub(super) fn is_super_user(&self, principal: &Principal) -> bool {
        self.policy.is_enabled() && !self.policy.restricts(principal)
    }

    /// Writes an action's line in the audit log.
    pub(super) fn audit(&self, action: &str, subject: &str, outcome: &str) {
        audit::attempted(&self.session, None, &format!("console {action}"), subject, outcome);
    }

    pub(super) fn see_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::topic(name))
    }

    /// Audits a denial. `action` completes "may not …".
    pub(super) fn require(
        &self,
        operation: Operation,
        resource: Resource<'_>,
        action: &str,
    ) -> Result<(), Error> {
        if self.policy.authorize(self.enforced(), &self.session, operation, resource, "console") {
            return Ok(());
        }
        Err(Error::Forbidden(format!("{} may not {action}", self.session.principal)))
    }
}

/// Resolves when the caller's user, who exists in `since`, has been deleted.
pub(super) async fn ended(host: &dyn Host, since: &Local, caller: &AdminCaller) -> Error {
    let Some(AdminLogin { user, .. }) = &caller.login else { return std::future::pending().await };
    let earlier = since.image.state().access();
    let is_kept = |now: Local| now.image.state().access().has_kept_user(user, earlier);
    while host.local().is_ok_and(is_kept) {
        tokio::time::sleep(RECHECK).await;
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

/// The listener whose view of the cluster the console shows. A login goes without SASL only if no
/// listener has it, as during a migration; [`Permissions`] still apply then.
pub(super) fn listener(local: &Local, has_login: bool) -> Option<&Endpoint> {
    let preferred: &[Protocol] = if has_login {
        &[Protocol::SaslSsl, Protocol::SaslPlaintext, Protocol::Plaintext, Protocol::Ssl]
    } else {
        &[Protocol::Plaintext, Protocol::Ssl]
    };
    // A listener for the host of a container advertises loopback, where the other nodes are not.
    let is_loopback = |one: &&Endpoint| {
        one.host == "localhost" || one.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    preferred.iter().find_map(|wanted| {
        local.endpoints.iter().filter(|one| protocol(one) == Some(*wanted)).min_by_key(is_loopback)
    })
}

pub(super) fn address(endpoint: &Endpoint) -> Address {
    Address::new(&endpoint.host, endpoint.port)
}

/// Behind a mapped port, a node does not reach itself at its advertised address.
fn direct_address(local: &Local, own: &Endpoint) -> Option<Address> {
    let (_, bound) = local.endpoints.iter().zip(&local.bound).find(|it| it.0 == own)?;
    let host =
        if bound.ip().is_unspecified() { "localhost".to_owned() } else { bound.ip().to_string() };
    Some(Address::new(host, bound.port()))
}

/// A client that acts as the caller.
pub(super) async fn connect(local: &Local, caller: &AdminCaller) -> Result<Arc<Cluster>, Error> {
    let login = caller.login.as_ref();
    // Without a login, the console reaches only what an anonymous Kafka client could.
    let own = listener(local, login.is_some())
        .filter(|own| login.is_some() || !needs_certificate(local, own));
    let own = own.ok_or_else(|| {
        let cause = "every Kafka listener needs a login, and the admin port asks for none";
        Error::Unavailable(format!("{cause}; start the node with --secure"))
    })?;
    let options = ClusterOptions {
        client_id: "purlin-console".to_owned(),
        request_timeout_ms: 2 * NODE_WAIT_MS,
        first_timeout_ms: NODE_WAIT_MS,
        ..ClusterOptions::default()
    };
    if local.image.state().metadata_version().supports(Feature::Tunnels) {
        return Ok((local.connect)(&session(caller, &own.listener), options).await?);
    }
    log_in_again(local, own, login, options).await
}

fn needs_certificate(local: &Local, endpoint: &Endpoint) -> bool {
    let scope = ListenerScope::new(&local.config, &endpoint.listener);
    protocol(endpoint) == Some(Protocol::Ssl) && SSL_CLIENT_AUTH.has(&scope, "required")
}

/// Nodes of older releases are reached only at a listener. They see this node's address, so only
/// [`Permissions`] apply the browser's.
async fn log_in_again(
    local: &Local,
    own: &Endpoint,
    login: Option<&AdminLogin>,
    options: ClusterOptions,
) -> Result<Arc<Cluster>, Error> {
    let others = local.image.brokers().filter(|broker| broker.id != local.node);
    let others = others.filter_map(|broker| broker.endpoint(&own.listener));
    let options = ClusterOptions {
        bootstrap: std::iter::once(own)
            .chain(others)
            .map(address)
            .chain(direct_address(local, own))
            .collect(),
        ..options
    };
    let security = security(local, own, login)?;
    let cluster = Cluster::connect_with(options.clone(), security.clone()).await?;
    if cluster.snapshot().cluster_id == Some(local.image.cluster_id().to_string()) {
        return Ok(cluster);
    }
    // From here, the advertised address leads to another cluster.
    let bootstrap = direct_address(local, own).into_iter().collect();
    Ok(Cluster::connect_with(ClusterOptions { bootstrap, ..options }, security).await?)
}

fn security(
    local: &Local,
    endpoint: &Endpoint,
    login: Option<&AdminLogin>,
) -> Result<Security, Error> {
    let scope = ListenerScope::new(&local.config, &endpoint.listener);
    let protocol = protocol(endpoint).unwrap_or_default();
    let built_in_ca = local.data_dir.join(crate::security::trust::store::CA_FILE);
    // With a certificate of the operator's and no truststore, the system's roots apply.
    let ca = match SSL_KEYSTORE_LOCATION.get(&scope) {
        Some(_) => SSL_TRUSTSTORE_LOCATION.get(&scope),
        None => Some(built_in_ca),
    };
    let ca = ca.as_ref().map(|path| path.to_string_lossy());
    let mut properties = vec![("security.protocol", protocol.name())];
    if protocol.has_tls() {
        properties.extend(ca.as_deref().map(|path| ("ssl.ca.location", path)));
    }
    if let Some(login) = login.filter(|_| protocol.has_sasl()) {
        let enabled = SASL_ENABLED_MECHANISMS.get(&scope).map(|all| all.join(",").to_uppercase());
        let is_usable = |mechanism: &ScramMechanism| {
            enabled.as_ref().is_none_or(|enabled| enabled.contains(mechanism.name()))
                && local.image.state().access().credential(&login.user, *mechanism).is_some()
        };
        let scram = ScramMechanism::ALL.into_iter().find(is_usable);
        properties.extend([
            ("sasl.mechanism", scram.map_or("PLAIN", |mechanism| mechanism.name())),
            ("sasl.username", login.user.as_str()),
            ("sasl.password", login.password.expose()),
        ]);
    }
    Ok(Security::from_literals(properties)?)
}
