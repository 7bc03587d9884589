//! Handles the rest of a request's body if the handler has responded without reading it.
//!
//! Without this module, hyper would close the connection without saying so in the response. A
//! client that pools its connections would then reuse it, and its next request would fail.

use super::idle::Activity;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use futures::future::poll_fn;
use hyper::body::{Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The most bytes of a body that are read and discarded in order to keep the connection.
const DISCARDED_BYTES_MAX: u64 = 64 * 1024;
const DISCARD_TIME_MAX: Duration = Duration::from_millis(200);

/// Receives a request's body if the handler drops it before its end.
pub(super) struct UnreadBody {
    body: oneshot::Receiver<Incoming>,
    /// Whether the client waits for `100 Continue`. Reading would then make it send a body that
    /// nobody needs.
    awaits_continue: bool,
}

impl UnreadBody {
    /// Wraps the request's body, so that the returned `UnreadBody` receives it if the handler drops
    /// it early.
    pub(super) fn watch(request: Request<Incoming>, activity: &Arc<Activity>) -> (Request, Self) {
        let (sender, body) = oneshot::channel();
        let awaits_continue = request.headers().contains_key(header::EXPECT);
        let wrap = |body| Body::new(ReturningBody(Some((body, sender)), Arc::clone(activity)));
        (request.map(wrap), Self { body, awaits_continue })
    }

    /// Reads and discards the rest of an unread body if it is small and arrives quickly. Otherwise
    /// adds `Connection: close` to the response.
    pub(super) async fn discard_or_close(mut self, response: &mut Response) {
        let Ok(mut body) = self.body.try_recv() else { return };
        let is_small = body.size_hint().exact().is_some_and(|bytes| bytes <= DISCARDED_BYTES_MAX);
        let discard = async {
            while let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
            {
            }
        };
        if self.awaits_continue || !is_small || timeout(DISCARD_TIME_MAX, discard).await.is_err() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// A request body that goes back to `UnreadBody` if the handler drops it early. The first field is
/// `None` once the body has been read to its end. The second is the connection's state, which is
/// told when a read of the body has to wait.
struct ReturningBody(Option<(Incoming, oneshot::Sender<Incoming>)>, Arc<Activity>);

impl Drop for ReturningBody {
    fn drop(&mut self) {
        if let Some((body, sender)) = self.0.take().filter(|(body, _)| !body.is_end_stream()) {
            let _ = sender.send(body);
        }
    }
}

impl HttpBody for ReturningBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some((body, _)) = &mut self.0 else { return Poll::Ready(None) };
        let Poll::Ready(frame) = Pin::new(body).poll_frame(context) else {
            self.1.half_close().on_body_pending();
            return Poll::Pending;
        };
        if frame.is_none() {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}
