//! The client side of a bulk connection: each caller writes its own request, and the connection's
//! task reads the responses.
//!
//! A bulk connection carries partition replication between two nodes: fetches, flush reports and
//! reads for repairs.
//!
//! The time in which a large response trickles in does not count against any call. Otherwise a
//! follower on a slow link would give up responses that are on their way, and its retries would
//! queue behind them.

use crate::connection_table::CLOSED_LOCALLY;
use crate::limits::RPC_BULK_CALLS_PER_CONNECTION_MAX as CALLS_MAX;
use crate::service::{WireRequest, WireResponse};
use crate::tls::Socket;
use crate::transport::{CloseSignal, Transport};
use futures::{SinkExt as _, StreamExt as _};
use purlin_base::env::alarm::Alarm;
use purlin_base::env::sync::Mutex;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tarpc::client::RpcError;
use tarpc::{ClientMessage, Request, Response, context};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

type Wire<Req, Resp> = Transport<Socket, Response<Resp>, ClientMessage<Req>>;

/// If a response takes at least this long from its first byte to its last, that time is added to
/// the deadlines of the other calls. Faster ones do not, so that an unanswered call still times out
/// on a busy connection.
const SLOW_RESPONSE_THRESHOLD: Duration = Duration::from_millis(250);

/// The most by which slow responses extend a call's deadline.
const DEADLINE_EXTENSION_MAX: Duration = Duration::from_secs(120);

/// A call that waits for its response.
struct Call<Resp> {
    id: u64,
    deadline: Instant,
    /// The latest time to which slow responses may extend `deadline`.
    deadline_max: Instant,
    caller: oneshot::Sender<Result<Resp, RpcError>>,
}

/// The connection's state. Its task owns it, so that the task's end closes the socket and fails the
/// calls.
struct State<Req, Resp> {
    transport: Wire<Req, Resp>,
    /// The waker of the connection's task. The socket and the timer wake only that task, even if a
    /// caller has polled them.
    task: Waker,
    calls: Vec<Call<Resp>>,
    next_id: u64,
    /// When the large response that is being received began to arrive.
    receiving_since: Option<Instant>,
    /// The one timer for all calls, which is set to the earliest deadline.
    alarm: Alarm,
    close_signal: CloseSignal,
}

/// Makes calls on one bulk connection. Dropping it ends the connection.
pub(crate) struct Client<Req, Resp> {
    state: Weak<Mutex<State<Req, Resp>>>,
    /// Limits the number of calls in flight.
    permits: Semaphore,
    close_signal: CloseSignal,
}

impl<Req, Resp> fmt::Debug for Client<Req, Resp> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

impl<Req, Resp> Drop for Client<Req, Resp> {
    fn drop(&mut self) {
        self.close_signal.set(CLOSED_LOCALLY.to_owned());
    }
}

impl<Req: WireRequest, Resp: WireResponse> Client<Req, Resp> {
    /// Returns the client, and a future that must be polled for as long as the connection is used.
    pub(crate) fn new(
        transport: Wire<Req, Resp>,
        close_signal: CloseSignal,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let task = Waker::noop().clone();
        let (calls, next_id, alarm) = Default::default();
        let state = Arc::new(Mutex::new(State {
            transport,
            task,
            calls,
            next_id,
            receiving_since: None,
            alarm,
            close_signal: close_signal.clone(),
        }));
        let client = Self {
            state: Arc::downgrade(&state),
            permits: Semaphore::new(CALLS_MAX),
            close_signal,
        };
        (client, poll_fn(move |cx| state.lock().poll(cx)))
    }

    pub(crate) async fn call(
        &self,
        context: context::Context,
        message: Req,
    ) -> Result<Resp, RpcError> {
        let _permit = match self.permits.try_acquire() {
            Ok(permit) => Ok(permit),
            Err(_) => timeout_at(context.deadline.into(), self.permits.acquire())
                .await
                .map_err(|_| RpcError::DeadlineExceeded)?,
        };
        let (caller, response) = oneshot::channel();
        let id =
            self.with(|state| state.begin(context, message, caller)).ok_or(RpcError::Shutdown)?;
        let cancellation = Cancellation(self, id);
        let response = response.await;
        std::mem::forget(cancellation);
        response.unwrap_or(Err(RpcError::Shutdown))
    }

    /// Runs `work` on the locked state. Returns `None` if the connection has ended.
    fn with<T>(&self, work: impl FnOnce(&mut State<Req, Resp>) -> T) -> Option<T> {
        self.state.upgrade().map(|state| work(&mut state.lock()))
    }
}

/// Cancels a call whose future is dropped.
struct Cancellation<'a, Req: WireRequest, Resp: WireResponse>(&'a Client<Req, Resp>, u64);

impl<Req: WireRequest, Resp: WireResponse> Drop for Cancellation<'_, Req, Resp> {
    fn drop(&mut self) {
        self.0.with(|state| state.cancel(self.1));
    }
}

impl<Req: WireRequest, Resp: WireResponse> State<Req, Resp> {
    /// Registers a call, starts to write its request, and returns its id.
    fn begin(
        &mut self,
        context: context::Context,
        message: Req,
        caller: oneshot::Sender<Result<Resp, RpcError>>,
    ) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        let deadline = Instant::from(context.deadline);
        self.calls.push(Call {
            id,
            deadline,
            deadline_max: deadline + DEADLINE_EXTENSION_MAX,
            caller,
        });
        let Ok(()) = self.transport.start_send_unpin(ClientMessage::Request(Request {
            context,
            id,
            message,
        }));
        self.advance(&mut Context::from_waker(&self.task.clone()));
        id
    }

    /// Gives `outcome` to the caller of the call `id`, if it still waits.
    fn finish(&mut self, id: u64, outcome: Result<Resp, RpcError>) {
        if let Some(index) = self.calls.iter().position(|call| call.id == id) {
            let _ = self.calls.swap_remove(index).caller.send(outcome);
        }
    }

    /// Fails a call as timed out, and tells the server to stop working on it.
    fn cancel(&mut self, request_id: u64) {
        // The connection is closed if its write queue is full. A cancelled call frees its permit,
        // but its request stays in the queue. If the peer reads nothing, new calls would therefore
        // grow the queue without bound.
        if self.transport.is_full() {
            self.close_signal.set("the peer reads requests too slowly".to_owned());
        }
        self.finish(request_id, Err(RpcError::DeadlineExceeded));
        let Ok(()) = self.transport.start_send_unpin(ClientMessage::Cancel {
            trace_context: Default::default(),
            request_id,
        });
        self.task.wake_by_ref();
    }

    /// Writes what is queued, and ends the overdue calls.
    fn advance(&mut self, cx: &mut Context<'_>) {
        let _ = self.transport.poll_flush_unpin(cx);
        // While a large response is arriving, calls expire only at `deadline_max`. They do not wait
        // that long for a response that stalls, because the transport then ends the connection.
        let is_receiving = self.receiving_since.is_some();
        let due = |call: &Call<Resp>| {
            (if is_receiving { call.deadline_max } else { call.deadline }, call.id)
        };
        while let Some((deadline, id)) = self.calls.iter().map(due).min()
            && self.alarm.has_passed(deadline, cx)
        {
            self.cancel(id);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.task.clone_from(cx.waker());
        while let Poll::Ready(next) = self.transport.poll_next_unpin(cx) {
            let Some(Ok(response)) = next else { return Poll::Ready(()) };
            self.finish(response.request_id, response.message.map_err(RpcError::Server));
            let took = self.receiving_since.take().map(|since| since.elapsed());
            if let Some(took) = took.filter(|took| *took >= SLOW_RESPONSE_THRESHOLD) {
                for call in &mut self.calls {
                    call.deadline = call.deadline_max.min(call.deadline + took);
                }
            }
        }
        if self.transport.is_receiving() {
            self.receiving_since.get_or_insert_with(Instant::now);
        }
        self.advance(cx);
        Poll::Pending
    }
}
