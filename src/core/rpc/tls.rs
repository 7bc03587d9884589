//! TLS on the rpc port, for both ends. `purlin_security::trust` decides which certificates are
//! trusted.

use purlin_base::metrics;
use purlin_security::tls::Failure;
use purlin_security::trust::{Credentials, JOIN_PROTOCOL, PEER_PROTOCOL, Subject};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, CommonState};
use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, client, server};

/// The prefix of an extra ALPN entry in which the caller states its rpc address. The server never
/// selects that entry. The address is unauthenticated, and lets a proxy between the nodes tell
/// callers apart.
pub const FROM_PREFIX: &str = "purlin-from/";

/// A connection, with or without TLS.
pub(super) type Socket = Box<dyn Io>;

/// A byte stream over a TCP socket, with or without TLS.
pub(super) trait Io: AsyncRead + AsyncWrite + Unpin + Send {
    fn tcp(&mut self) -> &mut TcpStream;

    /// Registers the socket with the current runtime in place of its former one.
    fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let copy = self.tcp().as_fd().try_clone_to_owned()?;
        *self.tcp() = TcpStream::from_std(copy.into())?;
        Ok(())
    }
}

impl Io for TcpStream {
    fn tcp(&mut self) -> &mut TcpStream {
        self
    }
}

impl Io for client::TlsStream<TcpStream> {
    fn tcp(&mut self) -> &mut TcpStream {
        self.get_mut().0
    }
}

impl Io for server::TlsStream<TcpStream> {
    fn tcp(&mut self) -> &mut TcpStream {
        self.get_mut().0
    }
}

/// Counts a TLS failure in the metrics under `reason`, and returns its message.
pub(super) fn count_failure(reason: &'static str, message: impl std::fmt::Display) -> String {
    metrics::tls_failed("rpc", reason);
    message.to_string()
}

/// Explains and counts an error of TLS itself. `None` if the connection merely broke.
pub(super) fn explain(error: &io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref::<rustls::Error>()?;
    let failure = Failure::of(error)?;
    Some(count_failure(failure.reason, format_args!("TLS failed: {}", failure.message)))
}

/// The ALPN entries of a call from the node at `rpc`.
pub(super) fn peer_protocols(rpc: &str) -> Vec<Vec<u8>> {
    let from = [FROM_PREFIX, rpc].concat().into_bytes();
    let fits = from.len() <= usize::from(u8::MAX);
    [PEER_PROTOCOL.to_vec()].into_iter().chain(fits.then_some(from)).collect()
}

pub(super) async fn connect(
    socket: TcpStream,
    config: Arc<ClientConfig>,
) -> io::Result<client::TlsStream<TcpStream>> {
    // The IP address serves as the server name, because the certificate verifiers ignore the name.
    let name = ServerName::from(socket.peer_addr()?.ip());
    TlsConnector::from(config).connect(name, socket).await
}

/// Accepts a TLS connection. It requires a client certificate, except of a node that asks to join.
pub(super) async fn accept(
    socket: TcpStream,
    credentials: &Credentials,
) -> io::Result<server::TlsStream<TcpStream>> {
    let started = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await?;
    let joins =
        started.client_hello().alpn().is_some_and(|mut all| all.any(|p| p == JOIN_PROTOCOL));
    let config = credentials.join_server.as_ref().filter(|_| joins).unwrap_or(&credentials.server);
    started.into_stream(Arc::clone(config)).await
}

/// The identity in the certificate of the other end.
pub(super) fn peer(credentials: &Credentials, session: &CommonState) -> Result<Subject, String> {
    credentials
        .peer(session.peer_certificates())
        .map_err(|error| count_failure("wrong_name", error))
}
