//! TLS on the admin port of a secure node.

use crate::limits::trust::{ADMIN_HANDSHAKE_MS_MAX, ADMIN_REQUEST_BYTES_MAX, ADMIN_SILENCE_MS_MAX};
use crate::metrics;
use crate::security::tls::{self, Stream};
use crate::security::trust::{self, Trust};
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::net::TcpStream;
use tokio::time::timeout;

const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\n\
    content-length: 37\r\nconnection: close\r\n\r\nthis port requires TLS; use https://\n";

/// What a secure node's admin port requires of a connection.
#[derive(Debug, Clone)]
pub(in crate::node) struct Guard {
    config: Arc<ServerConfig>,
    /// During a migration the port also serves plain HTTP, and needs no login.
    pub(super) allows_plaintext: bool,
}

/// The node's current certificate, or a temporary one while it has none.
#[derive(Debug)]
struct Certificate {
    trust: Arc<OnceLock<Arc<Trust>>>,
    temporary: Arc<CertifiedKey>,
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let own = self.trust.get().map(|trust| Arc::clone(&trust.credentials().key));
        own.or_else(|| Some(Arc::clone(&self.temporary)))
    }
}

impl Guard {
    pub(in crate::node) fn new(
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

    /// Carries a client's bytes to the HTTP server and back. That server limits neither the time
    /// nor, tightly, the size of a request, so both are bounded here, from one response to the next.
    pub(super) async fn relay(self, socket: TcpStream, mut server: DuplexStream) -> io::Result<()> {
        let shaking = timeout(Duration::from_millis(ADMIN_HANDSHAKE_MS_MAX), self.shake(socket));
        let Some(mut client) = shaking.await? else { return Ok(()) };
        let (mut request, mut response) = (vec![0; 4096], vec![0; 16 * 1024]);
        loop {
            let responding = async {
                let mut allowance = ADMIN_REQUEST_BYTES_MAX;
                let count = loop {
                    tokio::select! {
                        count = server.read(&mut response) => break count?,
                        count = client.read(&mut request) => {
                            let count = count?;
                            if count == 0 || count > allowance {
                                break 0;
                            }
                            allowance -= count;
                            server.write_all(&request[..count]).await?;
                        }
                    }
                };
                match count {
                    0 => client.shutdown().await?,
                    _ => client.write_all(&response[..count]).await?,
                }
                client.flush().await.map(|()| count)
            };
            if timeout(Duration::from_millis(ADMIN_SILENCE_MS_MAX), responding).await?? == 0 {
                return Ok(());
            }
        }
    }

    async fn shake(self, mut socket: TcpStream) -> Option<Stream> {
        let mut first = [0];
        socket.peek(&mut first).await.ok().filter(|count| *count > 0)?;
        if tls::is_tls(first[0]) {
            let failed = |failure: &tls::Failure| metrics::tls_failed("admin", failure.reason);
            return Stream::accept(socket, self.config).await.inspect_err(failed).ok();
        }
        if self.allows_plaintext {
            return Some(Stream::Plain(socket));
        }
        metrics::tls_failed("admin", "plaintext");
        socket.write_all(USE_HTTPS).await.ok()?;
        socket.shutdown().await.ok()?;
        // Closing with unread bytes would reset the connection, and lose the response.
        let _ = tokio::io::copy(&mut socket.take(64 * 1024), &mut tokio::io::sink()).await;
        None
    }
}
