//! The TCP socket below a TLS session.
//!
//! rustls reads 4 KiB at a time, which would be one system call each. A busy connection therefore
//! reads ahead, and an idle one holds no buffer.

use bytes::{Buf as _, BytesMut};
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// The size of the read-ahead buffer, which a busy connection fills with one system call.
const TLS_READ_AHEAD_BYTES: usize = 96 * 1024;

/// A socket whose write half is shared, so that another thread can close it.
#[derive(Debug)]
pub struct Socket {
    read: OwnedReadHalf,
    pub(super) write: Arc<OwnedWriteHalf>,
    read_ahead: BytesMut,
    /// Whether the last read from the socket suggests that more is coming.
    is_busy: bool,
}

impl Socket {
    pub(super) fn new(tcp: TcpStream) -> Self {
        let (read, write) = tcp.into_split();
        Self { read, write: Arc::new(write), read_ahead: BytesMut::new(), is_busy: false }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.read_ahead.is_empty() {
            if !this.is_busy {
                ready!(Pin::new(&mut this.read).poll_read(context, buffer))?;
                this.is_busy = buffer.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            this.read_ahead.reserve(TLS_READ_AHEAD_BYTES);
            let polled = pin!(this.read.read_buf(&mut this.read_ahead)).poll(context);
            if polled.is_pending() {
                this.read_ahead = BytesMut::new();
            }
            this.is_busy = ready!(polled)? > buffer.remaining();
        }
        let count = buffer.remaining().min(this.read_ahead.len());
        buffer.put_slice(&this.read_ahead[..count]);
        this.read_ahead.advance(count);
        if !this.is_busy && this.read_ahead.is_empty() {
            this.read_ahead = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        poll_write(&self.write, context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll_write(&self.write, context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(shutdown(&self.write))
    }
}

/// Writes to the socket through a shared reference, which tokio's `AsyncWrite` does not allow.
pub(super) fn poll_write(
    socket: &OwnedWriteHalf,
    context: &mut Context<'_>,
    slices: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    loop {
        ready!(socket.as_ref().poll_write_ready(context))?;
        match socket.try_write_vectored(slices) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return Poll::Ready(written),
        }
    }
}

pub(super) fn shutdown(socket: &OwnedWriteHalf) -> io::Result<()> {
    socket2::SockRef::from(socket.as_ref()).shutdown(std::net::Shutdown::Write)
}
