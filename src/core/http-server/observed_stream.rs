//! Wraps a connection's stream to observe what hyper does not report: that a client has stopped
//! reading, has closed its sending side or has sent stray bytes, and that a response has left the
//! machine.
//!
//! A *delivery* is an action that a handler wants run once the kernel has sent its whole response.
//! Confirming the delivery runs the action.

use super::Handler;
use super::delivery::{BufferedDeliveries, FlushedDeliveries};
use super::idle::Activity;
use super::stall::StallDetector;
use super::stray_bytes::InputTracker;
use purlin_security::tls::Stream;
use std::io::{self, IoSlice};
use std::os::fd::RawFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The stream of one HTTP connection, as hyper reads and writes it.
pub(super) struct ObservedStream<'a> {
    stream: &'a mut Stream,
    socket: RawFd,
    handler: &'a dyn Handler,
    /// Tracks whether the connection is busy or idle. `touch` restarts its idle time.
    activity: &'a Activity,
    /// Detects bytes that follow the head of a request without a body.
    input: &'a InputTracker,
    /// The deliveries that wait for the kernel. Their responses have been written to the socket,
    /// but may not have been sent yet.
    flushed: FlushedDeliveries,
    /// Measures for how long the client has read nothing. It exists only while a write is blocked.
    stall: Option<StallDetector>,
}

impl<'a> ObservedStream<'a> {
    /// `socket` is the one that `stream` owns.
    pub(super) fn new(
        stream: &'a mut Stream,
        socket: RawFd,
        handler: &'a dyn Handler,
        activity: &'a Activity,
        input: &'a InputTracker,
        buffered: &BufferedDeliveries,
    ) -> Self {
        let flushed = FlushedDeliveries::new(socket, buffered.clone());
        Self { stream, socket, handler, activity, input, flushed, stall: None }
    }

    /// While a write is blocked, returns an error once the stalled client must be disconnected.
    fn poll_eviction(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let stall = self.stall.get_or_insert_with(|| StallDetector::new(self.socket));
        loop {
            match ready!(stall.poll_check(context)) {
                None => self.activity.touch(),
                Some(stalled) if self.handler.evicts_stalled(stalled) => {
                    return Poll::Ready(io::ErrorKind::OutOfMemory.into());
                }
                Some(stalled) if self.activity.must_evict(stalled) => {
                    self.handler.note_eviction();
                    return Poll::Ready(io::ErrorKind::OutOfMemory.into());
                }
                Some(_) => {}
            }
        }
    }

    /// Confirms the deliveries whose responses have been sent, and is ready once none is left.
    fn poll_delivered(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.flushed.poll_delivered(context, || self.activity.touch())
    }
}

impl AsyncRead for ObservedStream<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *self.stream).poll_read(context, buffer))?;
        let received = &buffer.filled()[before..];
        // A client may close its sending side and still wait for the response, so the end of the
        // input can be hidden from hyper until `reveal_eof`.
        if received.is_empty() && self.activity.half_close().hides_eof(context) {
            return Poll::Pending;
        }
        self.input.note(received);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ObservedStream<'_> {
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
        // Earlier responses' deliveries are checked before the write, because afterwards the
        // socket's count of unsent bytes would include the new response.
        self.flushed.check();
        let written = Pin::new(&mut *self.stream).poll_write_vectored(context, slices);
        if written.is_pending() {
            return self.poll_eviction(context).map(Err);
        }
        self.stall = None;
        self.input.note_response();
        self.activity.touch();
        written
    }

    /// This is always true, because hyper would otherwise copy bodies into a buffer that no budget
    /// covers and that never shrinks.
    fn is_write_vectored(&self) -> bool {
        true
    }

    /// hyper calls this method whenever its task wakes and its own buffer is empty.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut *self.stream).poll_flush(context))?;
        self.flushed.note_flush();
        if !self.activity.is_busy() {
            self.activity.half_close().reveal_eof();
        }
        // Polling confirms the finished deliveries and sets a timer for the others. `Pending` is
        // ignored, because the next request need not wait for them.
        let _ = self.poll_delivered(context);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_delivered(context));
        Pin::new(&mut *self.stream).poll_shutdown(context)
    }
}
