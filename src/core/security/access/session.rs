//! The identity behind a connection's requests, by which ACLs and quotas are applied.

use super::TokenGroups;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

const USER_PREFIX: &str = "User:";

/// An authenticated identity, as ACLs name it: `User:alice`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    pub fn user(name: &str) -> Self {
        Self(format!("{USER_PREFIX}{name}").into())
    }

    /// The principal of a listener without authentication.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    pub fn is_anonymous(&self) -> bool {
        self.name() == "ANONYMOUS"
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name without `User:`.
    pub fn name(&self) -> &str {
        self.0.strip_prefix(USER_PREFIX).unwrap_or(&self.0)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The sender of a connection's requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub principal: Principal,
    pub address: IpAddr,
    /// The name of the listener that accepted the connection.
    pub listener: Arc<str>,
    /// The user groups that the login's OAuth token lists. The groups that the cluster's metadata
    /// assigns to the user are not included, because each authorization reads those anew.
    pub groups: TokenGroups,
}

impl Session {
    /// Creates the session of a login without a token.
    pub fn new(principal: Principal, address: IpAddr, listener: Arc<str>) -> Self {
        Self { principal, address, listener, groups: TokenGroups::default() }
    }
}
