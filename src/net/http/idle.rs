//! How long a connection has gone without a response. What a client sends does not count, or else it
//! could hold a connection by sending slowly.

use super::Handler;
use crate::env::sync::Mutex;
use crate::security::tls::Stream;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};

/// A client that takes no byte of its response for this long has stalled.
const STALL: Duration = Duration::from_secs(2);

pub(super) struct Activity {
    /// When the connection opened, was last written to, or began a protected request.
    last: Mutex<Instant>,
    /// A protected request holds a clone until its response ends.
    requests: Arc<()>,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self { last: Mutex::new(Instant::now()), requests: Arc::default() }
    }

    pub(super) fn last(&self) -> Instant {
        *self.last.lock()
    }

    pub(super) fn note(&self) {
        *self.last.lock() = Instant::now();
    }

    pub(super) fn begin_request(&self) -> Arc<()> {
        self.note();
        Arc::clone(&self.requests)
    }

    pub(super) fn is_busy(&self) -> bool {
        Arc::strong_count(&self.requests) > 1
    }

    pub(super) async fn idle_for(&self, limit: Duration) {
        while self.last().elapsed() < limit {
            sleep_until(self.last() + limit).await;
        }
    }
}

/// A response's body, which keeps its connection busy.
pub(super) struct Outgoing {
    body: Body,
    _request: Option<Arc<()>>,
}

impl Outgoing {
    pub(super) fn new(body: Body, request: Option<Arc<()>>) -> Self {
        Self { body, _request: request }
    }
}

impl HttpBody for Outgoing {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A stream whose writes are activity.
pub(super) struct Watched<'a> {
    stream: Stream,
    activity: &'a Activity,
    handler: &'a dyn Handler,
    /// Runs while a write is blocked.
    stall: Option<Pin<Box<Sleep>>>,
}

impl<'a> Watched<'a> {
    pub(super) fn new(stream: Stream, activity: &'a Activity, handler: &'a dyn Handler) -> Self {
        Self { stream, activity, handler, stall: None }
    }

    pub(super) fn into_inner(self) -> Stream {
        self.stream
    }

    fn poll_eviction(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.stall.get_or_insert_with(|| Box::pin(sleep(STALL))).as_mut().poll(context));
            self.stall = None;
            if self.handler.evicts_stalled() {
                return Poll::Ready(io::ErrorKind::OutOfMemory.into());
            }
        }
    }
}

impl AsyncRead for Watched<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Watched<'_> {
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
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        if written.is_pending() {
            return self.poll_eviction(context).map(Err);
        }
        self.stall = None;
        self.activity.note();
        written
    }

    /// Otherwise hyper copies bodies into a buffer that no budget pays for, and that never shrinks.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
