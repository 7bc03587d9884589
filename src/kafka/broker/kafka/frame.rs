//! Reads request frames, each a 32-bit length and then that many bytes, within memory budgets.
//!
//! A *lease* is a reservation in a budget. Some APIs reserve memory for their response, from an
//! estimate, before they are handled. In this module's names, `estimated` means a request of such
//! an API.
//!
//! Invariants:
//! - A peer costs no more than [`limits::UNBUDGETED_FRAME_BYTES_MAX`] outside the budgets. A larger frame is
//!   budgeted as it arrives (`request_admission`).
//! - A large frame has its own buffer, so that its batches can be given their offsets and be cached
//!   without a copy.
//! - This module parses no more of a frame than its API key, and leaves the rest to
//!   `oversized_batches`.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::future::OptionFuture;
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};
use tokio::time::{Instant, timeout_at};

use super::batch_size::BatchSizeLimits;
use super::request_admission::{PartialRequest, RequestAdmission};
use super::{apis, oversized_batches};
use crate::limits;
use crate::limits::memory::FRAME_STEP_BYTES;
use purlin_base::env::alarm::Alarm;
use purlin_base::env::budget::{Budget, Lease};
use purlin_base::protocol::ApiKey;
use purlin_base::types::mutant::Mutant;

/// The lowest average rate at which a large frame must arrive. The frame gets
/// [`FrameOptions::stall_max`] as extra time.
const FRAME_BYTES_PER_SECOND_MIN: usize = 32 * 1024;
/// First capacity of a large request's buffer; typical produce requests never outgrow it.
const FRAME_CAPACITY_BYTES_MIN: usize = 2 * 1024 * 1024;

/// The fewest bytes that a read asks for, so that small frames share a system call.
const READ_BYTES_MIN: usize = 4096;
/// A large frame reserves no memory until its first bytes have arrived, so that a length prefix
/// alone cannot take any. It waits for `length / UNRESERVED_FRACTION_DIVISOR` bytes, or for
/// `UNBUDGETED_FRAME_BYTES_MAX` if that is less.
const UNRESERVED_FRACTION_DIVISOR: usize = 32;
const LENGTH_BYTES: usize = 4;

/// Why no further frame comes.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    /// The peer closed the connection between two frames: the ordinary end.
    #[error("closed by the client")]
    Closed,
    /// The peer closed the connection in the middle of a frame.
    #[error("the client closed the connection in the middle of a request")]
    Truncated,
    /// The client sent no request for a long time.
    #[error("no request for {0:?}")]
    Idle(Duration),
    /// The frame came too slowly.
    #[error("the request arrived too slowly")]
    TooSlow,
    /// The frame stalled while others needed its memory.
    #[error("the request stalled while other requests waited for memory")]
    Evicted,
    /// The length is negative or larger than allowed.
    #[error("the request claims a length of {length} bytes; at most {max} are allowed")]
    Length {
        /// The length that the frame claims.
        length: i32,
        /// The largest allowed length.
        max: usize,
    },
    /// The length is the start of a TLS handshake.
    #[error("the client began a TLS handshake, but this listener has no TLS")]
    Tls,
    /// The socket failed.
    #[error("the socket failed: {0}")]
    Io(#[from] io::Error),
}

/// A request's three leases: one in the connection's budget, one in the node's budget, and, for an
/// oversized request, the permit to be that large.
pub(super) type Leases = (Lease, Lease, Option<Lease>);

/// One request, with the memory that is reserved for it.
#[derive(Debug)]
pub(super) struct Frame {
    /// The bytes after the length.
    pub(super) bytes: Bytes,
    /// The request's leases, which are held until the response is written.
    pub(super) leases: Leases,
    /// The permit of a large request to queue for the memory of its response. It comes from
    /// [`RequestAdmission::admit_estimated`], and is held until the request is handled.
    pub(super) admission: Option<Lease>,
    /// How long the request has waited for the node's memory while it was read.
    pub(super) memory_wait: Duration,
}

/// The memory budgets within which frames are read.
#[derive(Debug, Clone)]
pub(super) struct FrameBudgets {
    /// The request budget that all connections of the node share.
    pub(super) node: Budget,
    /// Limits how much of the node's budget frames may take while they are still arriving.
    pub(super) request_admission: RequestAdmission,
    /// The sizes beyond which a produced batch is discarded while it is read.
    pub(super) batch_sizes: BatchSizeLimits,
    /// The request budget of this connection alone.
    pub(super) connection: Budget,
    /// Whether the connection writes its responses in the order of their requests.
    pub(super) is_ordered: bool,
}

impl FrameBudgets {
    /// Waits until a request of `bytes` may go on to queue for the memory of its response.
    async fn admit_estimated(&self, bytes: usize, waited: &mut Duration) -> Option<Lease> {
        if self.is_ordered {
            // Taking the connection's whole budget waits until all earlier responses are written.
            // Otherwise the new response would hold its memory while it queues behind them.
            drop(self.connection.take(self.connection.bytes()).await);
        }
        if bytes <= limits::UNBUDGETED_FRAME_BYTES_MAX {
            return None;
        }
        Some(timed(pin!(self.request_admission.admit_estimated(bytes)), waited).await)
    }
}

/// How large frames may be, and how slow.
#[derive(Debug, Clone, Copy)]
pub(super) struct FrameOptions {
    /// The largest allowed frame, in bytes.
    pub(super) bytes_max: usize,
    /// Time without a request after which the connection is given up.
    pub(super) idle_max: Duration,
    /// The longest time that a frame may stall while it arrives. A large frame must also keep up
    /// [`FRAME_BYTES_PER_SECOND_MIN`].
    pub(super) stall_max: Duration,
}

/// Reads the frames of one connection.
#[derive(Debug)]
pub(super) struct FrameReader<R> {
    socket: R,
    buffer: BytesMut,
    /// The timer that ends the connection after `idle_max` without a request.
    idle: Alarm,
    /// The size of the last large frame. A similar frame gets its whole buffer at once, without
    /// regrowing.
    last_large_frame_bytes: usize,
    budgets: FrameBudgets,
    options: FrameOptions,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// A reader on `socket`.
    pub(super) fn new(socket: R, budgets: FrameBudgets, options: FrameOptions) -> Self {
        Self {
            socket,
            buffer: BytesMut::new(),
            idle: Alarm::default(),
            last_large_frame_bytes: 0,
            budgets,
            options,
        }
    }

    /// The next frame.
    pub(super) async fn next(&mut self) -> Result<Frame, FrameError> {
        let mut first_read = 0;
        if self.buffer.is_empty() {
            let idle_max = self.options.idle_max;
            // An idle time that the clock cannot express never ends.
            let deadline = Instant::now().checked_add(idle_max);
            tokio::select! {
                biased;
                read = read(&mut self.socket, &mut self.buffer, limits::UNBUDGETED_FRAME_BYTES_MAX) => match read {
                    Err(FrameError::Truncated) => return Err(FrameError::Closed),
                    read => read?,
                },
                Some(()) = OptionFuture::from(deadline.map(|at| self.idle.until(at))) => {
                    return Err(FrameError::Idle(idle_max));
                }
            }
            first_read = self.buffer.len();
        }
        let stalled_at = Instant::now() + self.options.stall_max;
        self.fill_buffer(LENGTH_BYTES, stalled_at).await?;
        // A length that no API may have is refused before the API is known: the peer may wait for
        // us to hang up and never send a byte more.
        self.check_length(purlin_base::limits::REQUEST_BYTES_MAX)?;
        self.fill_buffer(LENGTH_BYTES + 2, stalled_at).await?;
        let api = ApiKey::from_i16((&self.buffer[LENGTH_BYTES..]).get_i16());
        let (length, weight) = self.check_length_for_api(api)?;
        // The length itself is not part of the frame.
        self.buffer.advance(LENGTH_BYTES);
        let is_small = length <= limits::UNBUDGETED_FRAME_BYTES_MAX;
        let first = if is_small {
            length
        } else {
            (length / UNRESERVED_FRACTION_DIVISOR).min(limits::UNBUDGETED_FRAME_BYTES_MAX)
        };
        self.fill_buffer(first, stalled_at).await?;

        let mut memory_wait = Duration::ZERO;
        let admission = match api {
            Some(api) if apis::is_estimated(api) => {
                Box::pin(self.budgets.admit_estimated(length * weight, &mut memory_wait)).await
            }
            _ => None,
        };
        let connection = self.budgets.connection.take(length * weight).await;
        let (bytes, node, oversize) = if is_small {
            let FrameBudgets { node, request_admission, .. } = &self.budgets;
            let admitting = pin!(request_admission.admit_small(node, length * weight));
            let node = timed(admitting, &mut memory_wait).await;
            // If the buffer holds exactly this frame, the frame takes all of it. Nothing else then
            // refers to that memory, so the leader can write the offsets into a produced batch in
            // place, without copying it.
            let bytes = match first_read == LENGTH_BYTES + length {
                true => std::mem::take(&mut self.buffer),
                false => self.buffer.split_to(length),
            };
            (bytes, node, None)
        } else {
            self.read_large_frame(length, weight, admission.is_some(), &mut memory_wait).await?
        };
        let leases = (connection, node, oversize);
        Ok(Frame { bytes: bytes.freeze(), leases, admission, memory_wait })
    }

    /// The next frame of a client that has not logged in. It may be a bare SASL message, and takes
    /// nothing from the budgets. The caller bounds the time.
    pub(super) async fn next_login_frame(&mut self, bytes_max: usize) -> Result<Frame, FrameError> {
        while self.buffer.len() < LENGTH_BYTES {
            if let Err(error) = self.read(READ_BYTES_MIN).await {
                return Err(if self.buffer.is_empty() { FrameError::Closed } else { error });
            }
        }
        let claimed = self.buffer.get_i32();
        let length = usize::try_from(claimed).ok().filter(|length| *length <= bytes_max);
        let length = length.ok_or_else(|| bad_length(claimed, bytes_max))?;
        while self.buffer.len() < length {
            self.read(READ_BYTES_MIN).await?;
        }
        let leases =
            (self.budgets.connection.take(0).await, self.budgets.connection.take(0).await, None);
        let bytes = self.buffer.split_to(length).freeze();
        Ok(Frame { bytes, leases, admission: None, memory_wait: Duration::ZERO })
    }

    /// Reads the rest of a large frame into a buffer of its own, and reserves memory step by step.
    async fn read_large_frame(
        &mut self,
        length: usize,
        weight: usize,
        is_estimated: bool,
        memory_wait: &mut Duration,
    ) -> Result<(BytesMut, Lease, Option<Lease>), FrameError> {
        let FrameBudgets { node, request_admission, batch_sizes, .. } = &self.budgets;
        let budgets_announced_length = Mutant::BudgetByAnnouncedLength.is_active();
        let mut lease = node.take(if budgets_announced_length { length * weight } else { 0 }).await;
        // Waiting for the budget does not count against the client.
        let mut time_left = self.options.stall_max
            + Duration::from_secs((length / FRAME_BYTES_PER_SECOND_MIN) as u64);
        let mut frame = BytesMut::new();
        let mut partial_request = PartialRequest::default();
        // `discard_bytes` counts the next unread bytes that belong to an oversized, discarded
        // batch.
        let mut unread = length;
        let mut discard_bytes = 0;
        while unread > 0 {
            let step = FRAME_STEP_BYTES.min(if discard_bytes > 0 { discard_bytes } else { unread });
            if discard_bytes == 0 {
                let reserving = pin!(async {
                    if request_admission.admit(&mut partial_request, step * weight).await {
                        lease.merge(node.take(step * weight).await);
                    }
                });
                timed(reserving, memory_wait).await;
            }
            let end = frame.len() + step;
            if end > frame.capacity() {
                // Capacity that is not written yet takes address space, but no memory.
                let expected_bytes = end.max(self.last_large_frame_bytes);
                let capacity = (4 * expected_bytes).max(FRAME_CAPACITY_BYTES_MIN);
                // A buffer that would exceed a quarter of the frame gets the full length at once,
                // because growing it later would copy most of the frame and nearly double its
                // memory.
                let capacity = if 4 * capacity > length { length } else { capacity };
                let received = std::mem::replace(&mut frame, BytesMut::with_capacity(capacity));
                frame.put(received);
            }
            frame.put((&mut self.buffer).take(step));
            let deadline = Instant::now() + time_left;
            let mut eviction =
                pin!(request_admission.eviction(partial_request.oversize.is_some(), is_estimated));
            while frame.len() < end {
                let missing = end - frame.len();
                let until = deadline.min(Instant::now() + self.options.stall_max);
                tokio::select! {
                    biased;
                    read = timeout_at(until, read(&mut self.socket, &mut frame, missing)) => {
                        read.map_err(|_| FrameError::TooSlow)??;
                    }
                    () = &mut eviction => return Err(FrameError::Evicted),
                }
            }
            time_left = deadline.saturating_duration_since(Instant::now());
            unread -= step;
            if discard_bytes > 0 {
                frame.truncate(end - step);
                discard_bytes -= step;
            } else {
                discard_bytes =
                    oversized_batches::truncate_oversized(&mut frame, unread, *batch_sizes)
                        .unwrap_or(0);
            }
        }
        if frame.len() < length.min(FRAME_CAPACITY_BYTES_MIN) {
            // Oversized batches were discarded, so what remains is copied to a smaller buffer.
            // Otherwise a small batch in the log's cache would keep alive the pages that the
            // discarded batch touched.
            frame = BytesMut::from(&frame[..]);
        }
        self.last_large_frame_bytes = length;
        Ok((frame, lease, partial_request.oversize))
    }

    /// Waits until the peer is gone, reading ahead a little meanwhile.
    pub(super) async fn wait_for_disconnect(&mut self) {
        while self.buffer.len() < limits::UNBUDGETED_FRAME_BYTES_MAX {
            if self.read(READ_BYTES_MIN).await.is_err() {
                return;
            }
        }
        std::future::pending().await
    }

    /// The checked length of the next frame, and its weight: the bytes of budget that each of its
    /// bytes takes.
    fn check_length_for_api(&self, api: Option<ApiKey>) -> Result<(usize, usize), FrameError> {
        let (max, weight) = if api == Some(ApiKey::Produce) {
            (purlin_base::limits::REQUEST_BYTES_MAX, 1)
        } else {
            (limits::CONTROL_REQUEST_BYTES_MAX, limits::CONTROL_REQUEST_WEIGHT)
        };
        Ok((self.check_length(max)?, weight))
    }

    /// The length at the start of the buffer, if a frame may have it.
    fn check_length(&self, max: usize) -> Result<usize, FrameError> {
        let length = self.buffer.as_ref().get_i32();
        let max = max.min(self.options.bytes_max);
        match usize::try_from(length) {
            // The API key alone takes two bytes.
            Ok(bytes) if (2..=max).contains(&bytes) => Ok(bytes),
            _ => Err(bad_length(length, max)),
        }
    }

    /// Reads until the buffer holds `bytes`, which are few.
    async fn fill_buffer(&mut self, bytes: usize, deadline: Instant) -> Result<(), FrameError> {
        while self.buffer.len() < bytes {
            let ahead = (bytes - self.buffer.len()).max(READ_BYTES_MIN);
            let until = deadline.min(Instant::now() + self.options.stall_max);
            timeout_at(until, self.read(ahead)).await.map_err(|_| FrameError::TooSlow)??;
        }
        Ok(())
    }

    /// Waits for bytes and reads up to `ahead` more.
    async fn read(&mut self, ahead: usize) -> Result<(), FrameError> {
        read(&mut self.socket, &mut self.buffer, ahead).await
    }
}

/// Runs `wait`, and adds its time to `waited`. No clock is read unless it has to wait.
fn timed<T>(
    mut wait: Pin<&mut impl Future<Output = T>>,
    waited: &mut Duration,
) -> impl Future<Output = T> {
    let mut began = None;
    poll_fn(move |context| {
        let polled = wait.as_mut().poll(context);
        match began {
            None if polled.is_pending() => began = Some(Instant::now()),
            Some(began) if polled.is_ready() => *waited += Instant::now() - began,
            _ => {}
        }
        polled
    })
}

/// The error for an invalid length. The bytes 0x16 0x03 begin a TLS handshake.
fn bad_length(length: i32, max: usize) -> FrameError {
    if length >> 16 == 0x1603 {
        purlin_base::metrics::tls_failed("kafka", "no_tls_listener");
        return FrameError::Tls;
    }
    FrameError::Length { length, max }
}

/// Waits for bytes, and reads up to `count` of them into `buffer`. An empty buffer holds no memory
/// during the wait, because there are many idle connections.
async fn read(
    socket: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    count: usize,
) -> Result<(), FrameError> {
    let read = poll_fn(|context| {
        if buffer.is_empty() {
            // Reading into the stack allocates nothing for a wait, and then only what has arrived.
            let mut space = [MaybeUninit::uninit(); limits::UNBUDGETED_FRAME_BYTES_MAX];
            let mut space =
                ReadBuf::uninit(&mut space[..count.min(limits::UNBUDGETED_FRAME_BYTES_MAX)]);
            let read = Pin::new(&mut *socket).poll_read(context, &mut space);
            *buffer = BytesMut::from(space.filled());
            return read.map_ok(|()| buffer.len());
        }
        buffer.reserve(count);
        // `read_buf` is cancel-safe, so its future may be polled once and dropped.
        pin!(socket.read_buf(&mut (&mut *buffer).limit(count))).poll(context)
    });
    if read.await? == 0 { Err(FrameError::Truncated) } else { Ok(()) }
}
