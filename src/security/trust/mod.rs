//! The built-in CA, join tokens and node identities.

use super::tls::Secret;
use std::net::SocketAddr;

/// Who sent a request to the admin port. An extension of every request except probes.
#[derive(Debug, Clone)]
pub(crate) struct AdminCaller {
    pub(crate) address: SocketAddr,
    /// `None` if the port needs no login.
    pub(crate) login: Option<AdminLogin>,
}

/// HTTP Basic credentials.
#[derive(Debug, Clone)]
pub(crate) struct AdminLogin {
    pub(crate) user: String,
    pub(crate) password: Secret,
}
