//! The server side of a bulk connection, which carries partition replication between two nodes. The
//! connection's task polls the calls itself, instead of spawning them.

use crate::frame_bytes_max;
use crate::handshake::Class;
use crate::limits::RPC_BULK_CALLS_PER_CONNECTION_MAX as CALLS_MAX;
use crate::service::{ReplicaRequest, ReplicaResponse};
use crate::tls::Socket;
use crate::transport::{CloseSignal, Transport};
use futures::future::BoxFuture;
use futures::{SinkExt as _, StreamExt as _};
use purlin_base::env::alarm::Alarm;
use purlin_base::env::repoll::RepollWaker;
use purlin_base::env::spawn;
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tarpc::{ClientMessage, Request, Response, ServerError};
use tokio::time::Instant;

/// How many times the task polls the socket and the calls before it yields to other tasks.
const POLL_ROUNDS_MAX: usize = 32;

type Outcome = Result<ReplicaResponse, ServerError>;
/// The handler that turns a request into the future of its response.
type Service = Box<dyn Fn(Request<ReplicaRequest>) -> BoxFuture<'static, Outcome> + Send>;

/// A request that is being served. It is dropped without a response at its deadline.
struct Call {
    id: u64,
    deadline: Instant,
    future: BoxFuture<'static, Outcome>,
}

/// Serves one bulk connection. The future resolves when the connection ends.
pub(crate) struct Connection {
    transport: Transport<Socket, ClientMessage<ReplicaRequest>, Response<ReplicaResponse>>,
    service: Service,
    /// The calls in progress, in order of arrival.
    calls: Vec<Call>,
    /// The responses that were queued since the write queue last had capacity. They count as calls
    /// in flight.
    unsent_responses: usize,
    /// The waker that all calls share. When it is woken, every call is polled again.
    shared_waker: Arc<RepollWaker>,
    /// The one timer for all calls, which is set to the earliest deadline.
    alarm: Alarm,
}

impl Connection {
    pub(crate) fn new(socket: Socket, close_signal: CloseSignal, service: Service) -> Self {
        let transport = Transport::new(socket, frame_bytes_max(Class::Bulk), close_signal);
        let (calls, unsent_responses, shared_waker, alarm) = Default::default();
        Self { transport, service, calls, unsent_responses, shared_waker, alarm }
    }

    fn handle_message(&mut self, message: ClientMessage<ReplicaRequest>) {
        match message {
            ClientMessage::Request(request)
                if self.calls.iter().any(|call| call.id == request.id) => {}
            ClientMessage::Request(request) if self.calls.len() >= CALLS_MAX => {
                let error =
                    ServerError::new(ErrorKind::WouldBlock, "too many calls at once".to_owned());
                self.respond(request.id, Err(error));
            }
            ClientMessage::Request(request) => {
                let id = request.id;
                let deadline = request.context.deadline.into();
                self.calls.push(Call { id, deadline, future: (self.service)(request) });
                self.poll_call(self.calls.len() - 1);
            }
            ClientMessage::Cancel { request_id, .. } => {
                self.calls.retain(|call| call.id != request_id)
            }
            _ => {}
        }
    }

    fn respond(&mut self, request_id: u64, message: Outcome) {
        let Ok(()) = self.transport.start_send_unpin(Response { request_id, message });
        self.unsent_responses += 1;
    }

    /// Polls the call at `index`, and removes it if it has ended. Returns whether it is still open.
    fn poll_call(&mut self, index: usize) -> bool {
        let Some(Call { id, future, .. }) = self.calls.get_mut(index) else { return false };
        let id = *id;
        let waker = self.shared_waker.waker();
        match catch_unwind(AssertUnwindSafe(|| {
            future.as_mut().poll(&mut Context::from_waker(&waker))
        })) {
            Ok(Poll::Pending) => return true,
            Ok(Poll::Ready(outcome)) => self.respond(id, outcome),
            // A call that panicked gets no response, because a refusal would tell the caller that
            // the call had no effect.
            Err(panic) => spawn::count_panic("rpc call", &*panic),
        }
        self.calls.remove(index);
        false
    }

    /// Polls the calls, writes responses and reads requests. Is ready once the connection has
    /// ended.
    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for _ in 0..POLL_ROUNDS_MAX {
            if self.shared_waker.begin() {
                let mut index = 0;
                while index < self.calls.len() {
                    index += usize::from(self.poll_call(index));
                }
            }
            let _ = self.transport.poll_flush_unpin(cx);
            if self.transport.poll_ready_unpin(cx).is_ready() {
                self.unsent_responses = 0;
            }
            // Requests are read even while large responses are still being written, so that a
            // follower's acknowledgements are not delayed. Reading stops when too many calls are in
            // flight.
            if (self.unsent_responses == 0 || self.calls.len() + self.unsent_responses < CALLS_MAX)
                && let Poll::Ready(next) = self.transport.poll_next_unpin(cx)
            {
                let Some(Ok(message)) = next else { return Poll::Ready(()) };
                self.handle_message(message);
                continue;
            }
            while let Some(first) = self.calls.iter().map(|call| call.deadline).min()
                && self.alarm.has_passed(first, cx)
            {
                self.calls.retain(|call| call.deadline > first);
            }
            if self.shared_waker.try_sleep(cx) {
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Future for Connection {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Arc::clone(&self.shared_waker).run_poll(|| self.get_mut().advance(cx))
    }
}
