//! Opens the socket to a PostgreSQL server and sets up TLS, for both SQL and replication
//! connections.
//!
//! tokio-postgres has no replication mode. It is therefore given a stream that adds the parameter
//! `replication` to the startup message. After the login, the caller takes that stream back and
//! speaks the replication protocol on it.

use super::tls::{self, Mode};
use crate::error::Error;
use crate::limits::postgres as limits;
use bytes::{Buf as _, Bytes};
use purlin_base::env::sync::Mutex;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio_postgres::Config;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// The message that asks a server for TLS: its length, and a magic number.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// Where a server is, and how to verify it.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
    /// The connection's `sslmode`.
    pub(super) mode: Mode,
    /// The file with the CA certificates that verify the server, if one is given.
    pub(super) root_file: Option<String>,
}

/// A connected stream, which is encrypted if TLS was negotiated.
pub(super) struct Transport {
    io: Box<dyn Io>,
    /// The SCRAM channel binding of a TLS connection. The login takes it out.
    binding: Mutex<Option<ChannelBinding>>,
    /// Whether the next write is a startup message that must ask for replication.
    requests_replication: bool,
    /// The unsent rest of the startup message to which `replication` was added.
    startup: Bytes,
}

impl Transport {
    /// Connects. Also returns the `config` with which to log in. An error starts with "cannot
    /// `action`".
    pub(super) async fn open(
        endpoint: &Endpoint,
        config: &Config,
        action: &str,
    ) -> Result<(Self, Config), Error> {
        let failed = |error: io::Error| {
            let is_tls = error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>());
            if is_tls || error.kind() == io::ErrorKind::InvalidInput {
                return Error::Fatal(format!("cannot {action}: TLS handshake: {error}"));
            }
            Error::Outage(format!("cannot {action}: {error}"))
        };
        let is_direct = config.get_ssl_negotiation() == SslNegotiation::Direct;
        let mut socket = dial(endpoint, config).await.map_err(failed)?;
        let mut has_tls = endpoint.mode != Mode::Disable;
        if has_tls && !is_direct {
            socket.write_all(&SSL_REQUEST).await.map_err(failed)?;
            has_tls = match socket.read_u8().await.map_err(failed)? {
                b'S' => true,
                b'N' if endpoint.mode == Mode::Prefer => false,
                b'N' => {
                    return Err(Error::Fatal(format!(
                        "cannot {action}: server does not support TLS"
                    )));
                }
                // The server sent an error, as when it cannot start a process. The text is not
                // authenticated, so it is not shown.
                _ => {
                    return Err(Error::Outage(format!(
                        "cannot {action}: the server sent an error"
                    )));
                }
            };
        }
        let mut config = config.clone();
        let (io, binding) = if has_tls {
            let connector =
                tls::connector(endpoint.mode, endpoint.root_file.as_deref(), is_direct)?;
            let name = ServerName::try_from(endpoint.host.clone())
                .map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidInput, error)))?;
            let stream = Box::pin(connector.connect(name, socket)).await.map_err(failed)?;
            let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            let binding = certificate.and_then(|der| tls::channel_binding(der));
            let binding = binding.unwrap_or_else(ChannelBinding::none);
            // TLS is already set up. With `Direct`, tokio-postgres calls `EstablishedTls` at once,
            // and does not send the server a second `SSL_REQUEST`.
            config.ssl_mode(SslMode::Require).ssl_negotiation(SslNegotiation::Direct);
            (Box::new(stream) as Box<dyn Io>, Some(binding))
        } else {
            config.ssl_mode(SslMode::Disable);
            (Box::new(socket) as Box<dyn Io>, None)
        };
        let binding = Mutex::new(binding);
        Ok((Self { io, binding, requests_replication: false, startup: Bytes::new() }, config))
    }

    /// Makes the next login on this stream ask for a logical replication connection.
    pub(super) fn request_replication(&mut self) {
        self.requests_replication = true;
    }

    /// Writes what is left of the changed startup message.
    fn poll_startup(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.startup.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(context, &self.startup))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.startup.advance(count),
            }
        }
        Poll::Ready(Ok(()))
    }
}

async fn dial(endpoint: &Endpoint, config: &Config) -> io::Result<TcpStream> {
    let socket = match config.get_hostaddrs().first() {
        Some(address) => TcpStream::connect((*address, endpoint.port)).await?,
        None => TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?,
    };
    socket.set_nodelay(true)?;
    let keepalive =
        TcpKeepalive::new().with_time(limits::TCP_KEEPALIVE).with_interval(limits::TCP_KEEPALIVE);
    SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
    purlin_base::env::platform::limit_unacknowledged(&socket, limits::TCP_TIMEOUT)?;
    Ok(socket)
}

/// Adds the parameter `replication` to a startup message, which is its length, the protocol's
/// version, pairs of strings, and a NUL.
fn with_replication(message: &[u8]) -> Option<Bytes> {
    let (length, rest) = message.split_first_chunk::<4>()?;
    let body = [rest.strip_suffix(b"\0")?, b"replication\0database\0\0"].concat();
    let is_whole = u32::from_be_bytes(*length) as usize == message.len();
    is_whole.then(|| [&(body.len() as u32 + 4).to_be_bytes()[..], &body].concat().into())
}

impl AsyncRead for Transport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if std::mem::take(&mut self.requests_replication) {
            let split = || io::Error::other("the startup message came in parts");
            self.startup = with_replication(bytes).ok_or_else(split)?;
            return Poll::Ready(Ok(bytes.len()));
        }
        ready!(self.poll_startup(context))?;
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_startup(context))?;
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

impl TlsStream for Transport {
    fn channel_binding(&self) -> ChannelBinding {
        self.binding.lock().take().unwrap_or_else(ChannelBinding::none)
    }
}

impl TlsStream for &mut Transport {
    fn channel_binding(&self) -> ChannelBinding {
        (**self).channel_binding()
    }
}

/// A TLS connector that does nothing, because [`Transport::open`] has already made the handshake.
pub(super) struct EstablishedTls;

impl<S: TlsStream + Unpin> TlsConnect<S> for EstablishedTls {
    type Stream = S;
    type Error = Infallible;
    type Future = Ready<Result<S, Infallible>>;

    fn connect(self, stream: S) -> Self::Future {
        ready(Ok(stream))
    }
}
