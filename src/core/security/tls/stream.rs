//! A TCP stream that may be encrypted, or an in-process pipe, and the reading and writing halves of
//! either.
//!
//! A connection that closes without TLS's `close_notify` reads as an ordinary end of stream. That
//! is safe because every protocol that uses these streams frames its messages, and so detects a
//! truncated one.

use super::socket::{self, Socket};
use super::{Failure, Pipe, PipeReader, PipeWriter};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ServerConfig};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The most encrypted bytes that a connection buffers for one socket write.
const TLS_WRITE_BUFFER_BYTES: usize = 256 * 1024;

/// A fatal `protocol_version` alert, which is sent to a peer that speaks plaintext to a TLS port.
/// Kafka clients recognise it, and suggest TLS to their user.
const NOT_TLS_ALERT: [u8; 7] = [0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 0x46];

/// How long a connection stays open after a failed handshake, so that the peer can read the alert.
const LINGER: Duration = Duration::from_millis(500);

/// An established TLS connection.
type Session = Box<TlsStream<Socket>>;

/// Whether a connection that begins with this byte opens a TLS handshake.
pub fn is_tls(first_byte: u8) -> bool {
    first_byte == 0x16
}

/// A connection. TLS buffers writes, so flush after the last one.
#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Session),
    Pipe(Pipe),
}

/// The reading half of a [`Stream`].
#[derive(Debug)]
pub enum ReadHalf {
    Plain(OwnedReadHalf),
    Tls(tokio::io::ReadHalf<Session>),
    Pipe(PipeReader),
}

/// The writing half of a [`Stream`].
#[derive(Debug)]
pub enum WriteHalf {
    Plain(Arc<OwnedWriteHalf>),
    /// The underlying socket, which is kept so that it can be closed, and the half that encrypts.
    Tls(Arc<OwnedWriteHalf>, tokio::io::WriteHalf<Session>),
    Pipe(PipeWriter),
}

impl Stream {
    /// Runs the server's side of a handshake. The caller bounds the time.
    pub async fn accept(mut tcp: TcpStream, config: Arc<ServerConfig>) -> Result<Self, Failure> {
        let mut first = [0];
        if !matches!(tcp.peek(&mut first).await, Ok(1)) {
            return Err(Failure::new(Failure::CLOSED, "the peer left before the TLS handshake"));
        }
        if !is_tls(first[0]) {
            let _ = tcp.write_all(&NOT_TLS_ALERT).await;
            linger(tcp).await;
            return Err(Failure::new("plaintext", "the peer sent plaintext to a TLS port"));
        }
        let accepting = TlsAcceptor::from(config).accept_with(Socket::new(tcp), |session| {
            session.set_buffer_limit(Some(TLS_WRITE_BUFFER_BYTES));
        });
        match accepting.into_fallible().await {
            Ok(session) => Ok(Self::Tls(Box::new(session.into()))),
            Err((error, socket)) => {
                linger(socket).await;
                Err(Failure::from_handshake_error(&error))
            }
        }
    }

    /// Runs the client's side of a handshake with `host`. The caller bounds the time.
    pub async fn connect(
        tcp: TcpStream,
        config: Arc<ClientConfig>,
        host: &str,
    ) -> Result<Self, Failure> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            Failure::new("wrong_name", format!("{host:?} is neither a DNS name nor an IP address"))
        })?;
        let connecting =
            TlsConnector::from(config).connect_with(name, Socket::new(tcp), |session| {
                session.set_buffer_limit(Some(TLS_WRITE_BUFFER_BYTES));
            });
        let session = connecting.await.map_err(|error| Failure::from_handshake_error(&error))?;
        Ok(Self::Tls(Box::new(session.into())))
    }

    /// The peer's verified chain, leaf first; empty if it sent none.
    pub fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        match self {
            Self::Plain(_) | Self::Pipe(_) => &[],
            Self::Tls(session) => session.get_ref().1.peer_certificates().unwrap_or_default(),
        }
    }

    /// Splits the stream. The halves of a plain stream share no lock.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Self::Plain(tcp) => {
                let (read, write) = tcp.into_split();
                (ReadHalf::Plain(read), WriteHalf::Plain(Arc::new(write)))
            }
            Self::Tls(session) => {
                let socket = Arc::clone(&session.get_ref().0.write);
                let (read, write) = tokio::io::split(session);
                (ReadHalf::Tls(read), WriteHalf::Tls(socket, write))
            }
            Self::Pipe(pipe) => (ReadHalf::Pipe(pipe.reader), WriteHalf::Pipe(pipe.writer)),
        }
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self {
            Self::Plain(tcp) => Pin::new(tcp),
            Self::Tls(session) => Pin::new(session),
            Self::Pipe(pipe) => Pin::new(&mut pipe.writer),
        }
    }
}

/// Shuts down writing, and discards input for a moment. Closing with unread bytes resets the
/// connection, which can discard the alert that was just sent.
async fn linger(mut socket: impl AsyncRead + AsyncWrite + Unpin) {
    let _ = socket.shutdown().await;
    let mut rest = socket.take(64 * 1024);
    let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
}

/// Reads all TLS records that have arrived and fit into the buffer. rustls returns one at a time.
fn read_tls_records(
    session: &mut (impl AsyncRead + Unpin),
    context: &mut Context<'_>,
    buffer: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    let start = buffer.filled().len();
    loop {
        let before = buffer.filled().len();
        match Pin::new(&mut *session).poll_read(context, buffer) {
            Poll::Ready(Ok(())) if buffer.filled().len() > before && buffer.remaining() > 0 => {}
            // If any bytes were read, they are returned now. An error or the end of the stream that
            // followed them occurs again in the next call.
            _ if before > start => return Poll::Ready(Ok(())),
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Poll::Ready(Ok(()));
            }
            polled => return polled,
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(context, buffer),
            Self::Tls(session) => read_tls_records(session, context, buffer),
            Self::Pipe(pipe) => Pin::new(&mut pipe.reader).poll_read(context, buffer),
        }
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(context, buffer),
            Self::Tls(session) => read_tls_records(session, context, buffer),
            Self::Pipe(pipe) => Pin::new(pipe).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writer().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writer().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer().poll_shutdown(context)
    }
}

impl WriteHalf {
    /// The TCP socket, for closing it from elsewhere.
    pub fn socket(&self) -> Option<&Arc<OwnedWriteHalf>> {
        match self {
            Self::Plain(socket) | Self::Tls(socket, _) => Some(socket),
            Self::Pipe(_) => None,
        }
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Plain(tcp) => socket::poll_write(tcp, context, slices),
            Self::Pipe(pipe) => Pin::new(pipe).poll_write_vectored(context, slices),
            Self::Tls(_, session) => Pin::new(session).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(_) | Self::Pipe(_) => Poll::Ready(Ok(())),
            Self::Tls(_, session) => Pin::new(session).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(tcp) => Poll::Ready(socket::shutdown(tcp)),
            Self::Pipe(pipe) => Pin::new(pipe).poll_shutdown(context),
            Self::Tls(_, session) => Pin::new(session).poll_shutdown(context),
        }
    }
}
