//! Tracks how long a connection has been idle. A request is *protected* if its connection must not
//! be closed to make room for a new connection, which `Handler::protects_requests` decides. Only
//! responses and the start of a protected request count as activity. If received bytes counted too,
//! a client could hold a connection by sending slowly.

use super::half_close::HalfClose;
use super::responses::ChargedPool;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use purlin_base::env::sync::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The state of one connection that its idle timeout and its eviction depend on.
pub(super) struct Activity {
    /// When the connection opened, was last written to, or began a protected request.
    last_active: Mutex<Instant>,
    /// Counts the protected requests in progress: each holds a clone until its response ends.
    requests: Arc<()>,
    /// Hides from hyper that the client has closed its sending side, if the request should still be
    /// served. hyper would otherwise drop the request.
    half_close: HalfClose,
    /// The latest response's memory pool, if the response holds memory that others may need.
    charged: Mutex<Option<ChargedPool>>,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self {
            last_active: Mutex::new(Instant::now()),
            requests: Arc::default(),
            half_close: HalfClose::default(),
            charged: Mutex::new(None),
        }
    }

    pub(super) fn half_close(&self) -> &HalfClose {
        &self.half_close
    }

    pub(super) fn last_active(&self) -> Instant {
        *self.last_active.lock()
    }

    /// Records activity, which restarts the idle time.
    pub(super) fn touch(&self) {
        *self.last_active.lock() = Instant::now();
    }

    /// Notes the start of a protected request. The connection is busy until the result is dropped.
    pub(super) fn begin_request(&self) -> Arc<()> {
        self.touch();
        Arc::clone(&self.requests)
    }

    pub(super) fn begin_response(&self, charged: Option<ChargedPool>) {
        *self.charged.lock() = charged;
    }

    /// Whether to disconnect a client that has read nothing for `stalled`, because others wait for
    /// the memory that its response holds.
    pub(super) fn must_evict(&self, stalled: Duration) -> bool {
        self.charged.lock().as_ref().is_some_and(|charged| charged.must_evict(stalled))
    }

    /// Whether a protected request or its response is in progress.
    pub(super) fn is_busy(&self) -> bool {
        Arc::strong_count(&self.requests) > 1
    }

    /// Returns once the connection has had no activity for `limit`.
    pub(super) async fn wait_until_idle(&self, limit: Duration) {
        while self.last_active().elapsed() < limit {
            sleep_until(self.last_active() + limit).await;
        }
    }
}

/// A response's body, which keeps its connection busy.
pub(super) struct OutgoingBody {
    body: Body,
    /// The guard from `Activity::begin_request`, if the request is protected.
    _request: Option<Arc<()>>,
}

impl OutgoingBody {
    pub(super) fn new(body: Body, request: Option<Arc<()>>) -> Self {
        Self { body, _request: request }
    }
}

impl HttpBody for OutgoingBody {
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
