//! The options of one HTTP port: its limits and its TLS.

use rustls::ServerConfig;
use std::sync::Arc;
use std::time::Duration;

/// What one port allows its clients. The sizes of request bodies are limited by the port's routes,
/// not here.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Returns the most connections that may be open. It is called for each new connection, because
    /// the process's limit of open files can change.
    pub connections: fn() -> usize,
    /// The most bytes of the request line and the headers.
    pub head_bytes: usize,
    /// The timeout of the TLS handshake. It also limits how long a closing connection waits for the
    /// client to read the last response.
    pub handshake: Duration,
    /// A connection closes after this long without a byte of a response.
    pub idle: Duration,
}

impl Limits {
    pub const DEFAULT: Self = Self {
        connections: || 64,
        head_bytes: 400 * 1024,
        handshake: Duration::from_secs(10),
        idle: Duration::from_secs(120),
    };
}

/// TLS on one port.
pub struct Tls {
    /// The port's name in metrics and logs.
    pub name: &'static str,
    /// Gives the TLS config. Each new connection calls it, because certificates are renewed.
    pub config: Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>,
    /// The raw HTTP response that refuses a request without TLS. With `None`, such requests are
    /// served, as during a migration to TLS.
    pub refusal: Option<&'static [u8]>,
    /// Whether a failed handshake is written to the audit log as a failed login.
    pub is_audited: bool,
}
