//! Serves one client connection: reads its requests, and writes their responses in order.
//!
//! ```text
//!  socket → FrameReader → dispatch ─┬─ response now ──────┐
//!                                   ├─ response later ────┴→ queue → writer → socket
//!                                   └─ nothing (acks=0)      (in request order)
//! ```
//!
//! Requests are handled one after the other. A produce is handled once its batches are appended;
//! only the wait for their commit is left to the writer, so that the next request can be appended
//! meanwhile (pipelined idempotent producers depend on appends in request order).
//!
//! A *lease* is a reservation in a memory budget. A connection is *evicted* (closed) if it is slow
//! while others wait for its memory. A *pipe* is a connection that a node opens for its HTTP
//! callers.
//!
//! Invariants:
//! - Responses leave in the order of their requests. The exception is a pipe, whose client is this
//!   cluster's own: it carries unrelated HTTP requests, so a produce that waits for its commit may
//!   be overtaken.
//! - Requests being read and responses being awaited or written are all bounded. A client that
//!   reads slowly is no longer read from, and one that stalls is disconnected.
//! - This module never interprets a request. That is the job of its [`Service`].
//!
//! A request has three leases: `.0` in the connection's budget, `.1` in the node's budget, and
//! `.2`, the permit for an oversized request.

use super::Pools;
use super::activity::Trace;
use super::frame::{FrameBudgets, FrameError, FrameOptions, FrameReader, Leases};
use super::outcome::{Outcome, ResponseFrame};
use super::output::{Output, WRITE_SLICES_MAX};
use super::responses::Watch;
use crate::limits::memory::FRAME_STEP_MS_MAX;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use smallvec::SmallVec;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::mpsc;
use tokio::time::timeout;

use purlin_base::env::budget::{Budget, Lease};

use crate::limits;
use purlin_base::env::shutdown::Shutdown;
use purlin_security::tls::Stream;

/// The most requests of one connection that may queue for the writer.
const CONNECTION_REQUESTS_IN_FLIGHT_MAX: usize = 128;
/// Bytes of responses that may wait on one connection before no further request of it is read.
const CONNECTION_RESPONSE_BYTES_QUEUED_MAX: usize = 1024 * 1024;

/// What a connection may read next.
pub(super) enum NextFrame {
    Request,
    /// A small frame from a client that has not logged in.
    Login {
        bytes_max: usize,
    },
    /// Nothing more is read, and the connection closes after its pending responses.
    Close(String),
}

/// Handles the requests of one connection.
pub(super) trait Service: Send + Sync {
    /// Called once, before the first request.
    fn opened(&self, _socket: &Arc<OwnedWriteHalf>) {}

    /// Whether the request has to be handled even if its sender has left.
    fn outlives_peer(&self, _frame: &[u8]) -> bool {
        false
    }

    /// What the connection may read next. It is called before each frame.
    fn next(&self) -> NextFrame {
        NextFrame::Request
    }

    /// Called before the connection closes, because a frame exceeds the limit of
    /// [`NextFrame::Login`].
    fn refused_login_frame(&self, _bytes: usize, _bytes_max: usize) {}

    /// The time for which no frame may be read, because of a quota.
    fn muted_for(&self) -> Option<Duration> {
        None
    }

    /// Whether an idle client holds something that closing would release, such as record locks.
    fn holds_locks(&self) -> bool {
        false
    }

    /// Called before [`Self::call`], if the frame had to wait for the node's memory.
    fn waited_for_memory(&self, _time: Duration) {}

    /// Handles one frame.
    fn call(&self, frame: Bytes) -> impl Future<Output = Outcome> + Send;
}

/// Settings of a connection.
#[derive(Debug, Clone)]
pub(super) struct ConnectionOptions {
    /// The node's memory budgets, which all connections share.
    pub(super) pools: Arc<Pools>,
    /// How large requests may be, and how slow.
    pub(super) frames: FrameOptions,
    /// A client that reads nothing for this long is disconnected.
    pub(super) write_stall_max: Duration,
}

/// The memory that a connection's queued requests and responses hold.
struct ConnectionMemory {
    /// Limits the bytes of this connection's responses that wait to be written.
    responses: Budget,
    /// Whether the client has sent an oversized request. The node has a single permit for reading
    /// such requests, and this connection may be holding it.
    has_oversize: AtomicBool,
}

/// A handled request whose response waits to be written.
struct QueuedResponse {
    outcome: QueuedOutcome,
    /// The request's memory, which stays reserved until its response is written.
    request_leases: Leases,
    /// The response's share of [`ConnectionMemory::responses`].
    _response_lease: Option<Lease>,
}

/// A response that is ready, or the wait for one.
enum QueuedOutcome {
    ResponseFrame(ResponseFrame),
    /// The response is not ready yet, such as that of a produce that waits for its commit.
    Later(BoxFuture<'static, ResponseFrame>),
}

/// The handled requests, in the order in which their responses are written.
struct Queue {
    receiver: mpsc::Receiver<QueuedResponse>,
    /// The requests that still wait for their response. Only a pipe has this, since its responses
    /// may overtake each other.
    waiting: Option<FuturesUnordered<BoxFuture<'static, QueuedResponse>>>,
}

impl Queue {
    async fn next(&mut self) -> Option<QueuedResponse> {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// The next queued request, if there is one without waiting.
    fn next_now(&mut self) -> Option<QueuedResponse> {
        match self.waiting {
            None => self.receiver.try_recv().ok(),
            Some(_) => self.next().now_or_never().flatten(),
        }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<QueuedResponse>> {
        let Some(waiting) = &mut self.waiting else { return self.receiver.poll_recv(context) };
        while waiting.len() < CONNECTION_REQUESTS_IN_FLIGHT_MAX {
            match self.receiver.poll_recv(context) {
                Poll::Ready(Some(
                    queued @ QueuedResponse { outcome: QueuedOutcome::Later(_), .. },
                )) => {
                    waiting.push(queued.wait_until_ready().boxed());
                }
                Poll::Pending | Poll::Ready(None) if !waiting.is_empty() => break,
                received => return received,
            }
        }
        waiting.poll_next_unpin(context)
    }
}

/// The responses of one write. The next write reuses its memory.
#[derive(Default)]
struct WriteBuffer {
    output: Output,
    /// Each request of this write, with the lease for the record batches in its response, and
    /// its trace.
    in_flight: SmallVec<(QueuedResponse, Option<Lease>, Trace), 1>,
}

impl WriteBuffer {
    fn push(&mut self, response: ResponseFrame, request: QueuedResponse) {
        self.output.push(response.chunks, response.deferred);
        self.in_flight.push((request, response.lease, response.trace));
    }

    fn clear(&mut self) {
        self.in_flight = SmallVec::new();
    }
}

/// Serves `stream` until it is closed from either side.
pub(super) async fn run(
    stream: Stream,
    peer: SocketAddr,
    options: &ConnectionOptions,
    service: &impl Service,
    shutdown: Shutdown,
) {
    let waiting = matches!(stream, Stream::Pipe(_)).then(FuturesUnordered::new);
    let (read_half, write_half) = stream.into_split();
    if let Some(socket) = write_half.socket() {
        service.opened(socket);
    }
    let budgets = FrameBudgets {
        node: options.pools.requests.clone(),
        request_admission: options.pools.request_admission.clone(),
        batch_sizes: options.pools.batch_sizes,
        connection: Budget::new(limits::CONNECTION_REQUEST_BYTES_IN_FLIGHT_MAX),
        is_ordered: waiting.is_none(),
    };
    let mut frames = FrameReader::new(read_half, budgets, options.frames);
    let (sender, receiver) = mpsc::channel(CONNECTION_REQUESTS_IN_FLIGHT_MAX);

    let connection_memory = ConnectionMemory {
        responses: Budget::new(CONNECTION_RESPONSE_BYTES_QUEUED_MAX),
        has_oversize: AtomicBool::new(false),
    };
    let writer =
        write_responses(write_half, Queue { receiver, waiting }, options, &connection_memory);
    tokio::pin!(writer);
    let reader =
        read_requests(&mut frames, service, sender, &connection_memory, &options.pools, shutdown)
            .map(|why| why.unwrap_or_else(|| options.pools.evict(peer)));

    let why = tokio::select! {
        // The writer only ends first when the socket failed.
        result = &mut writer => match result {
            Ok(()) => "closed".to_owned(),
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => options.pools.evict(peer),
            Err(error) => format!("responses could not be written: {error}"),
        },
        why = reader => {
            // The reader has closed the queue, but pending responses are still written.
            let drain = Duration::from_millis(limits::DRAIN_MS_MAX);
            let _ = timeout(drain, writer).await;
            why
        }
    };
    purlin_base::debug!(%peer, why, "connection ended");
}

/// Reads and handles requests until the connection has to end. Returns the reason, or `None` if the
/// connection is evicted to free memory.
async fn read_requests(
    frames: &mut FrameReader<impl AsyncRead + Unpin>,
    service: &impl Service,
    sender: mpsc::Sender<QueuedResponse>,
    connection_memory: &ConnectionMemory,
    pools: &Pools,
    mut shutdown: Shutdown,
) -> Option<String> {
    let mut stop = pin!(shutdown.wait());
    // Whether the last response has a batch so large that it leases from a sub-pool of the node's
    // response memory too.
    let mut sends_large_batch = false;
    loop {
        let login_bytes_max = match service.next() {
            NextFrame::Request => None,
            NextFrame::Login { bytes_max } => Some(bytes_max),
            NextFrame::Close(why) => return Some(why),
        };
        let next = async {
            if sends_large_batch {
                // Taking the connection's whole response budget waits until the large response is
                // written. Otherwise the client's next request could wait for that response's
                // memory, and the connection would be evicted for keeping its own request waiting.
                drop(connection_memory.responses.take(connection_memory.responses.bytes()).await);
            }
            if let Some(left) = service.muted_for() {
                tokio::time::sleep(left).await;
            }
            match login_bytes_max {
                None => frames.next().await,
                Some(bytes_max) => Box::pin(frames.next_login_frame(bytes_max)).await,
            }
        };
        let frame = tokio::select! {
            frame = next => frame,
            () = &mut stop => return Some("the node is shutting down".to_owned()),
        };
        let mut frame = match frame {
            Ok(frame) => frame,
            Err(FrameError::Idle(_)) if service.holds_locks() => continue,
            Err(error) => {
                if let FrameError::Length { length: length @ 0.., max } = error
                    && login_bytes_max.is_some()
                {
                    service.refused_login_frame(length.unsigned_abs() as usize, max);
                }
                if !matches!(error, FrameError::Closed | FrameError::Idle(_)) {
                    purlin_base::info!(%error, "closing a client connection");
                }
                return Some(error.to_string());
            }
        };
        if !frame.memory_wait.is_zero() {
            service.waited_for_memory(frame.memory_wait);
        }
        let may_abandon = !service.outlives_peer(&frame.bytes);
        let may_evict = may_abandon && frame.leases.1.bytes() > limits::UNBUDGETED_FRAME_BYTES_MAX;
        if may_abandon && !may_evict {
            // A small request, such as a long poll, may wait for minutes, so it gives its memory
            // back. The memory that is then not counted is bounded, because a connection handles
            // one request at a time.
            frame.leases.1.shrink_to(0);
        }
        let is_oversize = frame.leases.2.is_some();
        connection_memory.has_oversize.fetch_or(is_oversize, Relaxed);
        let outcome = tokio::select! {
            biased;
            outcome = service.call(frame.bytes) => outcome,
            () = async { Box::pin(pools.wait_for_request_stall(is_oversize)).await }, if may_evict => return None,
            () = frames.wait_for_disconnect(), if may_abandon => return Some("the client left while waiting".to_owned()),
            () = &mut stop => return Some("the node is shutting down".to_owned()),
        };
        drop(frame.admission);
        sends_large_batch = matches!(&outcome, Outcome::ResponseFrame(ResponseFrame { lease: Some(lease), .. }) if lease.is_joint());
        let is_last = matches!(&outcome, Outcome::ResponseFrame(encoded) if encoded.is_last);
        let outcome = match outcome {
            Outcome::ResponseFrame(encoded) => QueuedOutcome::ResponseFrame(encoded),
            Outcome::Later(future) => QueuedOutcome::Later(future),
            Outcome::Nothing => continue,
            Outcome::Close(why) => {
                purlin_base::info!(why, "closing a client connection");
                return Some(why);
            }
        };
        // This wait is the backpressure: no request is read until the response fits the budget.
        let response = match &outcome {
            QueuedOutcome::ResponseFrame(encoded) => {
                Some(connection_memory.responses.take(encoded.bytes()).await)
            }
            QueuedOutcome::Later(_) => None,
        };
        let queued =
            QueuedResponse { outcome, request_leases: frame.leases, _response_lease: response };
        if sender.send(queued).await.is_err() {
            return Some("the writer ended".to_owned());
        }
        if is_last {
            return Some("the client was told to bootstrap again".to_owned());
        }
    }
}

/// Writes the queued responses until the queue is closed and empty.
async fn write_responses(
    mut socket: impl AsyncWrite + Unpin + Send,
    mut queue: Queue,
    options: &ConnectionOptions,
    connection_memory: &ConnectionMemory,
) -> io::Result<()> {
    let mut next = queue.next().await;
    let mut write_buffer = WriteBuffer::default();
    while let Some(mut first) = next.take() {
        write_buffer.push(first.take_response().await, first);
        // Whatever is ready too goes out with the same write.
        while write_buffer.in_flight.len() < WRITE_SLICES_MAX {
            let Some(mut queued) = queue.next_now() else { break };
            let Some(response) = queued.response_now() else {
                next = Some(queued);
                break;
            };
            write_buffer.push(response, queued);
        }
        let left = AtomicUsize::new(write_buffer.output.bytes());
        let watch =
            options.pools.responses.watch(write_buffer.in_flight.iter().flat_map(|entry| &entry.1));
        // If other connections' requests wait for the node's request budget, evicting this one
        // helps only if it holds some of that budget. It normally may, because it reads requests
        // during this write. But it reads none while a large batch is written, and then only the
        // requests that this write answers can hold any.
        let holds_request_memory = !watch.has_large_batch()
            || write_buffer
                .in_flight
                .iter()
                .any(|(queued, ..)| queued.request_leases.1.bytes() > 0);
        let eviction = async {
            Box::pin(wait_for_eviction(
                &options.pools,
                &left,
                watch,
                holds_request_memory,
                connection_memory,
            ))
            .await
        };
        tokio::select! {
            biased;
            written = write_buffer.output.write(&mut socket, &left, options.write_stall_max) => written?,
            () = eviction => return Err(io::ErrorKind::OutOfMemory.into()),
        }
        write_buffer.clear();
        if next.is_none() {
            next = queue.next().await;
        }
    }
    socket.shutdown().await
}

impl QueuedResponse {
    /// Waits until the response is ready, and keeps it in `outcome`.
    async fn wait_until_ready(mut self) -> Self {
        self.outcome = QueuedOutcome::ResponseFrame(self.take_response().await);
        self
    }

    async fn take_response(&mut self) -> ResponseFrame {
        match &mut self.outcome {
            QueuedOutcome::ResponseFrame(response) => std::mem::take(response),
            QueuedOutcome::Later(future) => future.await,
        }
    }

    /// Takes the response if it is ready, without waiting.
    fn response_now(&mut self) -> Option<ResponseFrame> {
        match &mut self.outcome {
            QueuedOutcome::ResponseFrame(response) => Some(std::mem::take(response)),
            QueuedOutcome::Later(future) => {
                let response = future.now_or_never()?;
                self.outcome = QueuedOutcome::ResponseFrame(ResponseFrame::default());
                Some(response)
            }
        }
    }
}

/// Resolves when a client with `left` bytes to read is too slow while others need its memory.
async fn wait_for_eviction(
    pools: &Pools,
    left: &AtomicUsize,
    mut watch: Watch<'_>,
    holds_request_memory: bool,
    connection_memory: &ConnectionMemory,
) {
    let responses = async {
        loop {
            let before = left.load(Relaxed);
            tokio::time::sleep(Duration::from_millis(FRAME_STEP_MS_MAX)).await;
            let now = left.load(Relaxed);
            if watch.is_too_slow(before - now, now, connection_memory.responses.held()) {
                return;
            }
        }
    };
    let requests = async {
        // The wait restarts periodically to read `has_oversize` again, because an oversized request
        // may arrive while this write is stalled.
        let period = Duration::from_millis(2 * FRAME_STEP_MS_MAX);
        while timeout(
            period,
            pools.wait_for_request_stall(connection_memory.has_oversize.load(Relaxed)),
        )
        .await
        .is_err()
        {}
    };
    tokio::select! {
        () = responses => {}
        () = requests, if holds_request_memory => {}
    }
}

#[cfg(test)]
mod tests;
