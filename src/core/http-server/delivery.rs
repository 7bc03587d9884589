//! Tells a handler when the last byte of its response has left this machine.
//!
//! ```text
//! the handler's response → hyper has the whole body → hyper and TLS have flushed → the kernel has sent it
//! ```
//!
//! The last step matters because a socket's buffer can take a whole response that its client never
//! reads. The peer's acknowledgement is not awaited: some proxies reset the connection after a
//! complete response, and that response would then never count as delivered.

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use purlin_base::env::socket;
use purlin_base::env::sync::Mutex;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// The kernel does not announce that it has sent everything, so it is asked at growing intervals.
const CHECK_INTERVAL_FIRST: Duration = Duration::from_millis(2);
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(100);

type Action = Box<dyn FnOnce() + Send>;

/// An action to run once a response is delivered. If the response is truncated, the action is
/// dropped instead.
#[derive(Clone)]
pub struct Delivery(Arc<Mutex<Option<Action>>>);

impl Delivery {
    /// Arranges for `action` to run once `response` is delivered.
    pub fn attach(response: &mut Response, action: impl FnOnce() + Send + 'static) {
        response.extensions_mut().insert(Self(Arc::new(Mutex::new(Some(Box::new(action))))));
    }

    /// Takes the delivery out of a response, for a caller that forwards the response and then calls
    /// [`Self::confirm`].
    pub fn detach(response: &mut Response) -> Option<Self> {
        response.extensions_mut().remove()
    }

    /// Reports the response as delivered, which runs the action unless it has run already.
    pub fn confirm(self) {
        let action = self.0.lock().take();
        if let Some(action) = action {
            action();
        }
    }
}

/// One connection's deliveries that are in hyper's buffer: hyper has taken the body, but has not
/// flushed it.
#[derive(Clone, Default)]
pub(super) struct BufferedDeliveries(Arc<Mutex<Vec<Delivery>>>);

impl BufferedDeliveries {
    /// If the response has a delivery, wraps its body so that the delivery joins this list once
    /// hyper has taken the body's last frame.
    pub(super) fn track(&self, mut response: Response) -> Response {
        let Some(delivery) = Delivery::detach(&mut response) else { return response };
        let buffered = self.clone();
        response.map(|body| Body::new(TrackedBody { body, delivery: Some(delivery), buffered }))
    }
}

/// A response body that moves its delivery to `buffered` when it ends without an error.
struct TrackedBody {
    body: Body,
    delivery: Option<Delivery>,
    buffered: BufferedDeliveries,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if frame.as_ref().is_none_or(|frame| frame.is_ok() && self.body.is_end_stream()) {
            let delivery = self.delivery.take();
            self.buffered.0.lock().extend(delivery);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// One connection's deliveries that are in the socket's buffer. The socket must outlive this value.
pub(super) struct FlushedDeliveries {
    socket: RawFd,
    buffered: BufferedDeliveries,
    /// The deliveries that wait for the kernel to send the rest of their bytes.
    waiting: Vec<Delivery>,
    /// The bytes that the kernel had yet to send at the last check.
    unsent_bytes: usize,
    /// The next check, and the pause before it.
    timer: Option<(Pin<Box<Sleep>>, Duration)>,
}

impl FlushedDeliveries {
    pub(super) fn new(socket: RawFd, buffered: BufferedDeliveries) -> Self {
        Self { socket, buffered, waiting: Vec::new(), unsent_bytes: 0, timer: None }
    }

    /// Notes that hyper and TLS hold no more bytes, so that only the kernel has yet to send them.
    pub(super) fn note_flush(&mut self) {
        self.waiting.append(&mut self.buffered.0.lock());
    }

    /// Confirms the waiting deliveries if the kernel has sent everything, and drops them if the
    /// connection broke. Returns whether the kernel has sent more since the last check.
    pub(super) fn check(&mut self) -> bool {
        if self.waiting.is_empty() {
            return false;
        }
        // The socket's state is read first, so that bytes which leave just before a reset still
        // count.
        let is_broken = socket::is_broken(self.socket);
        let unsent_bytes = socket::unsent_bytes(self.socket);
        if unsent_bytes == 0 {
            self.waiting.drain(..).for_each(Delivery::confirm);
        } else if is_broken {
            self.waiting.clear();
        }
        if self.waiting.is_empty() {
            self.timer = None;
        }
        unsent_bytes < std::mem::replace(&mut self.unsent_bytes, unsent_bytes)
    }

    /// Becomes ready once no delivery waits. Calls `progress` whenever the client has taken more.
    pub(super) fn poll_delivered(
        &mut self,
        context: &mut Context<'_>,
        progress: impl Fn(),
    ) -> Poll<()> {
        loop {
            if self.check() {
                progress();
            }
            if self.waiting.is_empty() {
                return Poll::Ready(());
            }
            let (timer, pause) = self.timer.get_or_insert_with(|| {
                (Box::pin(sleep(CHECK_INTERVAL_FIRST)), CHECK_INTERVAL_FIRST)
            });
            ready!(timer.as_mut().poll(context));
            *pause = CHECK_INTERVAL_MAX.min(*pause * 2);
            timer.set(sleep(*pause));
        }
    }
}

impl Drop for FlushedDeliveries {
    /// Checks once more, because a client may read the rest and close between two checks.
    fn drop(&mut self) {
        self.check();
    }
}
