//! TLS on the admin port of a secure node, which is one that requires TLS and logins.

use purlin_http_server::Tls;
use purlin_security::tls;
use purlin_security::trust::{self, Trust};
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::{Arc, OnceLock};

/// The response to a client that speaks plain HTTP.
const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\n\
    content-length: 37\r\nconnection: close\r\n\r\nthis port requires TLS; use https://\n";

/// What a secure node's admin port requires of a connection.
#[derive(Debug, Clone)]
pub(crate) struct Guard {
    config: Arc<ServerConfig>,
    /// While a plaintext cluster is being converted to a secure one, the port also serves plain
    /// HTTP, and needs no login.
    pub(crate) allows_plaintext: bool,
}

/// The node's current certificate, or a temporary one while it has none.
#[derive(Debug)]
struct Certificate {
    trust: Arc<OnceLock<Arc<Trust>>>,
    temporary: Arc<CertifiedKey>,
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let current = self.trust.get().map(|trust| Arc::clone(&trust.credentials().key));
        current.or_else(|| Some(Arc::clone(&self.temporary)))
    }
}

impl Guard {
    pub(crate) fn new(
        trust: Arc<OnceLock<Arc<Trust>>>,
        allows_plaintext: bool,
    ) -> Result<Self, trust::Error> {
        let certificate = Certificate { trust, temporary: trust::placeholder()? };
        let config = ServerConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(certificate));
        Ok(Self { config: Arc::new(config), allows_plaintext })
    }

    /// Converts this to the HTTP server's TLS settings for the port.
    pub(crate) fn into_tls(self) -> Tls {
        Tls {
            name: "admin",
            refusal: (!self.allows_plaintext).then_some(USE_HTTPS),
            config: Box::new(move || Arc::clone(&self.config)),
            is_audited: false,
        }
    }
}
