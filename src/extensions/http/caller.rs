//! The sender of an HTTP request, and whether its login and rights still hold.

use crate::{Error, Port, Session, network};
use purlin_http_server::Login;
use purlin_security::access::{self, EnforcedRules, Operation, Principal, Resource};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How often a waiting request checks its login and rights.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An authenticated sender. Cheap to clone.
#[derive(Clone)]
pub struct Caller {
    /// The state of the HTTP port at which the request arrived.
    port: Arc<Port>,
    login: Login,
}

impl Caller {
    pub(crate) fn new(port: Arc<Port>, login: Login) -> Self {
        Self { port, login }
    }

    pub fn port(&self) -> &Arc<Port> {
        &self.port
    }

    pub fn principal(&self) -> &Principal {
        &self.login.session.principal
    }

    pub fn address(&self) -> IpAddr {
        self.login.session.address
    }

    pub(crate) fn login(&self) -> &Login {
        &self.login
    }

    /// The principal, address and user groups by which ACLs are applied to this caller.
    pub(crate) fn identity(&self) -> &access::Session {
        &self.login.session
    }

    /// The Kafka client that acts as this caller.
    pub async fn session(&self) -> Result<Arc<Session>, Error> {
        self.port.sessions().open(self.port.host(), self.identity()).await
    }

    /// A Kafka client for reading `topic`, which thousands of browsers may share. Brokers see the
    /// shared client under the address of the caller's whole network, so they would miss a later
    /// ACL for the caller's own address. The reader must therefore keep checking the caller's
    /// rights with [`Self::ended`]. `decodes` says that records will be decoded with their schemas.
    pub async fn reading_session(&self, topic: &str, decodes: bool) -> Result<Arc<Session>, Error> {
        self.require(Operation::Read, Resource::topic(topic))?;
        // A caller that decodes records and is subject to ACLs does not share a client, because
        // only the brokers check the rights to schemas. For that check they need the caller's real
        // address.
        let may_share = !(decodes && self.port.policy().restricts(self.principal()));
        let rules = self.port.host().rules().filter(|_| may_share);
        let shared = rules.map(|rules| network::representative(&rules, self.identity(), topic));
        self.port
            .sessions()
            .open(self.port.host(), shared.as_ref().unwrap_or(self.identity()))
            .await
    }

    /// Fails unless this node's ACLs allow the operation, and logs a denial for auditing. Brokers
    /// also check the Kafka requests that are then made for the caller.
    pub fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Error> {
        let policy = self.port.policy();
        if !policy.restricts(self.principal()) {
            return Ok(());
        }
        let rules = self.port.host().rules();
        let rules = rules.ok_or_else(|| Error::unavailable("this node is starting"))?;
        let enforced =
            EnforcedRules { rules: &rules, applies_groups: self.port.host().applies_groups() };
        if policy.authorize(enforced, self.identity(), operation, resource, "HTTP") {
            return Ok(());
        }
        let user = self.principal();
        let Resource { kind, name } = resource;
        Err(Error::forbidden(format!("{user} needs {operation} on {kind} '{name}'")))
    }

    /// Fails if the login has expired or was revoked, or if one of `rights` is missing.
    pub fn check(&self, rights: &[(Operation, Resource<'_>)]) -> Result<(), Error> {
        self.login.check(&|| self.port.host().rules())?;
        rights.iter().try_for_each(|(operation, resource)| self.require(*operation, *resource))
    }

    /// Resolves when the login has expired or was revoked.
    pub(crate) async fn login_ended(&self) -> Error {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            if let Err(error) = self.check(&[]) {
                return error;
            }
        }
    }

    /// Resolves when [`Self::check`] fails, or the node begins to stop.
    pub async fn ended(&self, rights: &[(Operation, Resource<'_>)]) -> Error {
        let can_end = self.login.can_end() || self.port.policy().restricts(self.principal());
        loop {
            if let Err(error) = self.check(rights) {
                return error;
            }
            tokio::select! {
                () = self.port.stopping() => return Error::unavailable("this node is stopping"),
                () = tokio::time::sleep(RECHECK_INTERVAL), if can_end => {}
            }
        }
    }
}
