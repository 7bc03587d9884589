//! The stream that hyper uses, with hooks for what hyper does not report.

use super::delivery::{Buffered, Flushed};
use super::idle::Activity;
use super::stray::Tail;
use std::io::{self, IoSlice};
use std::os::fd::RawFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct Tap<'a, S> {
    stream: &'a mut S,
    activity: &'a Activity,
    tail: &'a Tail,
    flushed: Flushed,
}

impl<'a, S> Tap<'a, S> {
    /// `socket` is the one that `stream` owns.
    pub(super) fn new(
        stream: &'a mut S,
        socket: RawFd,
        activity: &'a Activity,
        tail: &'a Tail,
        buffered: &Buffered,
    ) -> Self {
        Self { stream, activity, tail, flushed: Flushed::new(socket, buffered.clone()) }
    }

    fn poll_settled(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.flushed.poll_settled(context, || self.activity.note())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Tap<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *self.stream).poll_read(context, buffer))?;
        self.tail.note(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Tap<'_, S> {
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
        // Afterwards, the unsent bytes would be those of the next response.
        self.flushed.check();
        Pin::new(&mut *self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper calls it whenever its task wakes and its own buffer is empty.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut *self.stream).poll_flush(context))?;
        self.flushed.note_flush();
        // The next request need not wait for it.
        let _ = self.poll_settled(context);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_settled(context));
        Pin::new(&mut *self.stream).poll_shutdown(context)
    }
}
