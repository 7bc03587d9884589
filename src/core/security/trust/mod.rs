//! Trust between nodes: the built-in CA, node certificates, join tokens and the pre-shared secret.
//!
//! Every member holds the CA's key and issues its own certificate, so renewal needs neither a
//! quorum nor another node. A node's private key never leaves its machine. The CA's key travels
//! only over TLS: to a peer that proved that it knows a token or the secret, and to members at
//! their registered addresses.

pub mod control;
mod credentials;
pub mod join;
mod keyring;
mod state;
pub mod store;
mod subject;
#[cfg(test)]
mod tests;
mod token;

pub use credentials::Credentials;
pub use credentials::JOIN_PROTOCOL;
pub use credentials::KEYRING_PROTOCOL;
pub use credentials::PEER_PROTOCOL;
pub use credentials::joining_config;
pub use credentials::placeholder;
pub use keyring::Keyring;
pub use keyring::Revision;
pub use keyring::Stage;
pub use state::Issuance;
pub use state::Source;
pub use state::Trust;
pub use store::PeerFiles;
pub use subject::Subject;
pub use token::Token;

use super::tls::{self, Secret};
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use purlin_base::env::clock::{Clock as _, SystemClock};
use std::net::SocketAddr;
use zeroize::Zeroizing;

/// An error whose text gives the cause, and what the operator can do about it. It never contains a
/// secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

impl From<tls::Error> for Error {
    fn from(error: tls::Error) -> Self {
        Self(error.to_string())
    }
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self(format!("cannot issue a certificate: {error}"))
    }
}

impl From<rustls::Error> for Error {
    fn from(error: rustls::Error) -> Self {
        Self(format!("cannot set up TLS: {error}"))
    }
}

/// The sender of a request to the admin port. Every request carries it as an HTTP extension, except
/// the health probes that need no login.
#[derive(Debug, Clone)]
pub struct AdminCaller {
    pub address: SocketAddr,
    /// `None` if the port needs no login.
    pub login: Option<AdminLogin>,
}

/// HTTP Basic credentials.
#[derive(Debug, Clone)]
pub struct AdminLogin {
    pub user: String,
    pub password: Secret,
}

impl AdminLogin {
    /// Reads the value of an `Authorization` header (RFC 7617).
    pub fn parse(value: &[u8]) -> Option<Self> {
        let (scheme, encoded) = std::str::from_utf8(value).ok()?.trim().split_once(' ')?;
        scheme.eq_ignore_ascii_case("basic").then_some(())?;
        let decoded = Zeroizing::new(STANDARD.decode(encoded.trim()).ok()?);
        let (user, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some(Self { user: user.to_owned(), password: Secret::new(password) })
    }
}

/// Seconds since 1970.
pub fn now_s() -> i64 {
    SystemClock.now().0.div_euclid(1000)
}

/// A point in time as RFC 3339.
pub fn time_text(unix_s: i64) -> String {
    jiff::Timestamp::from_second(unix_s)
        .map_or_else(|_| unix_s.to_string(), |timestamp| timestamp.to_string())
}

/// HMAC-SHA-256 over the parts. Each is prefixed with its length, so boundaries are unambiguous.
pub(crate) fn mac(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    context.sign().as_ref().try_into().expect("invariant: SHA-256 has 32 bytes")
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = digest::digest(&digest::SHA256, bytes);
    digest.as_ref().try_into().expect("invariant: SHA-256 has 32 bytes")
}
