//! TLS on the admin port of a secure node.

use crate::limits::console::BODY_BYTES_MAX;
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

/// Counts the bytes of one request. Only a POST has a body, which the server reads after the login.
#[derive(Default)]
struct Allowance {
    taken: usize,
    /// The first and the latest four bytes of the head.
    first: u32,
    latest: u32,
    has_body: bool,
}

impl Allowance {
    /// Returns whether the request is still within its limit.
    fn take(&mut self, bytes: &[u8]) -> bool {
        for (at, byte) in (self.taken..).zip(bytes) {
            if self.latest.to_be_bytes() == *b"\r\n\r\n" {
                self.has_body = self.first.to_be_bytes() == *b"POST";
                break;
            }
            self.latest = (self.latest << 8) | u32::from(*byte);
            self.first = if at < 4 { self.latest } else { self.first };
        }
        self.taken += bytes.len();
        self.taken <= ADMIN_REQUEST_BYTES_MAX + if self.has_body { BODY_BYTES_MAX } else { 0 }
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
        let mut allowance = Allowance::default();
        loop {
            let responding = async {
                let count = loop {
                    tokio::select! {
                        count = server.read(&mut response) => break count?,
                        count = client.read(&mut request) => {
                            let count = count?;
                            if count == 0 || !allowance.take(&request[..count]) {
                                break 0;
                            }
                            server.write_all(&request[..count]).await?;
                        }
                    }
                };
                // After "100 Continue", the body of the same request follows.
                if !response[..count].starts_with(b"HTTP/1.1 100") {
                    allowance = Allowance::default();
                }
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
