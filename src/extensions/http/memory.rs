//! The HTTP port's part of the node's memory budget: one pool for request bodies, which is split in
//! three, and one for responses. Unsent output is the responses that clients have not yet received.
//! A *write* is a request that produces records, and a *reader* fetches records for a response.
//!
//! ```text
//! http_bodies:     small bodies 1/4 | bytes that have arrived 3/8 | reserve 3/8
//! http_responses:  readers at work, and output until it is sent
//! ```
//!
//! Invariants:
//! - A large body takes memory from `arrived` as its bytes arrive. Only when that pool is exhausted
//!   does it queue for `reserve`, where it takes all that it can ever need. A body that has memory
//!   from `reserve` never waits again, so one body can always finish.
//! - Small bodies are charged when they are whole, and never wait for a slow upload.
//! - Responses get shorter as unsent output nears half of their pool, so slow readers leave memory
//!   for other requests.
//! - A write or a reader asks for no more memory than unsent output leaves free, but may always ask
//!   for an eighth of the response pool.

use crate::Error;
use bytes::Bytes;
use purlin_base::env::budget::{Budget, Lease};
use purlin_base::types::memory::{MemoryBudget, Pool};
use purlin_http_server::WAIT_MAX;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The largest reservation that counts as small.
pub(crate) const SMALL_BYTES: usize = 32 * 1024;

/// The lowest size limit that a response gets, however short memory is.
const OUTPUT_BYTES_MIN: usize = 64 * 1024;

/// How often a waiting write or reader checks whether unsent output has taken the memory that it
/// waits for.
const CAPACITY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The port's memory pools. A reservation that is larger than its pool takes the whole pool.
#[derive(Debug)]
pub struct Memory {
    small_bodies: Budget,
    /// The pool for the bytes of large bodies that have arrived.
    arrived: Budget,
    /// The pool from which a body takes its maximum size at once, when `arrived` is exhausted.
    reserve: Budget,
    responses: Budget,
    /// Tracks how much of `responses` is held by unsent output. It is only a counter, and nothing
    /// waits for it.
    unsent: Budget,
    /// How many requests failed because no memory became free for their bodies.
    refused_bodies: AtomicU64,
    /// How many requests failed because they waited too long for `responses`.
    refused_responses: AtomicU64,
}

/// The memory of one body, which grows with it.
#[derive(Debug, Default)]
pub(crate) struct BodyReservation {
    lease: Option<Lease>,
    /// Whether the lease is from the `reserve` pool, and so already covers the body's maximum size.
    is_from_reserve_pool: bool,
    has_waited: bool,
}

impl BodyReservation {
    /// Whether the body has any memory yet.
    pub(crate) fn is_held(&self) -> bool {
        self.lease.is_some()
    }

    /// Whether the body has had to wait for memory.
    pub(crate) fn has_waited(&self) -> bool {
        self.has_waited
    }

    fn add_arrived_lease(&mut self, arrived: Lease) {
        match &mut self.lease {
            Some(held) => held.merge(arrived),
            None => self.lease = Some(arrived),
        }
    }

    fn switch_to_reserve_lease(&mut self, reserved: Lease) {
        (self.lease, self.is_from_reserve_pool) = (Some(reserved), true);
    }

    /// Keeps `bytes` reserved for as long as a slice of `body` lives.
    pub(crate) fn attach(self, bytes: usize, body: Bytes) -> Bytes {
        let Some(mut lease) = self.lease else { return body };
        lease.shrink_to(bytes);
        lease.attach(body)
    }
}

/// Leases `bytes` from `pool`. Returns `None` if they do not become free within `WAIT_MAX`.
async fn take_with_timeout(pool: &Budget, bytes: usize) -> Option<Lease> {
    match pool.try_take(bytes) {
        None => Box::pin(timeout(WAIT_MAX, pool.take(bytes))).await.ok(),
        lease => lease,
    }
}

fn count_refusal(count: &AtomicU64) -> Error {
    count.fetch_add(1, Relaxed);
    Error::out_of_memory()
}

impl Memory {
    pub fn new(budget: MemoryBudget) -> Self {
        let bodies = budget.share(Pool::HTTP_BODIES);
        let responses = budget.share(Pool::HTTP_RESPONSES);
        Self {
            small_bodies: Budget::new(bodies / 4),
            arrived: Budget::new(bodies / 8 * 3),
            reserve: Budget::new(bodies / 8 * 3),
            responses: Budget::new(responses),
            unsent: Budget::new(responses),
            refused_bodies: AtomicU64::new(0),
            refused_responses: AtomicU64::new(0),
        }
    }

    /// Reserves memory for a whole body of at most [`SMALL_BYTES`].
    pub(crate) async fn for_small_body(&self, bytes: usize) -> Result<Lease, Error> {
        take_with_timeout(&self.small_bodies, bytes).await.ok_or_else(|| self.refuse_body())
    }

    /// Grows `reservation` to `bytes`, for a body that will never need more than `bytes_max`.
    pub(crate) async fn grow(
        &self,
        reservation: &mut BodyReservation,
        bytes: usize,
        bytes_max: usize,
        deadline: Instant,
    ) -> Result<(), Error> {
        let missing = bytes.saturating_sub(reservation.lease.as_ref().map_or(0, Lease::bytes));
        if missing == 0 || reservation.is_from_reserve_pool {
            return Ok(());
        }
        // A body that is larger than the `arrived` pool skips it. It would otherwise wait for
        // memory that it holds itself, and block the queue.
        let fits = bytes <= self.arrived.bytes();
        if let Some(lease) = fits.then(|| self.arrived.try_take(missing)).flatten() {
            reservation.add_arrived_lease(lease);
            return Ok(());
        }
        if let Some(lease) = self.reserve.try_take(bytes_max) {
            reservation.switch_to_reserve_lease(lease);
            return Ok(());
        }
        reservation.has_waited = true;
        let either = async {
            tokio::select! {
                biased;
                lease = self.reserve.take(bytes_max) => reservation.switch_to_reserve_lease(lease),
                lease = self.arrived.take(missing), if fits => reservation.add_arrived_lease(lease),
            }
        };
        Box::pin(timeout_at(deadline, either)).await.map_err(|_| self.refuse_body())
    }

    /// Counts a body that missed its deadline for lack of memory, and returns its error.
    pub(crate) fn refuse_body(&self) -> Error {
        count_refusal(&self.refused_bodies)
    }

    pub(crate) fn has_waiting_bodies(&self) -> bool {
        self.reserve.has_waiters()
    }

    /// Reserves memory for a response. The caller should shrink the lease to the response's final
    /// size and attach it to the bytes. While a request waits here, clients that have stopped
    /// reading are disconnected.
    pub async fn for_response(&self, bytes: usize) -> Result<Lease, Error> {
        take_with_timeout(&self.responses, bytes).await.ok_or_else(|| self.refuse_response())
    }

    /// Reserves memory for the records of a write or a reader, from the pool of responses. If it
    /// has to wait, it asks only for as much as unsent output leaves free, so the lease may be
    /// smaller than `bytes`. A larger request could be granted only once slow clients have received
    /// their output, and every request behind it in the pool's queue would wait that long too.
    pub(crate) async fn for_records(&self, bytes: usize) -> Result<Lease, Error> {
        if let Some(lease) = self.responses.try_take(bytes) {
            return Ok(lease);
        }
        let request_bytes = || bytes.min(self.unsent.left().max(self.responses.bytes() / 8));
        let wait = async {
            loop {
                let requested = request_bytes();
                let shrunk = async {
                    while request_bytes() >= requested {
                        sleep(CAPACITY_CHECK_INTERVAL).await;
                    }
                };
                tokio::select! {
                    biased;
                    lease = self.responses.take(requested) => return lease,
                    () = shrunk => {}
                }
            }
        };
        Box::pin(timeout(WAIT_MAX, wait)).await.map_err(|_| self.refuse_response())
    }

    /// Counts a request that has waited too long for the pool of responses.
    pub(crate) fn refuse_response(&self) -> Error {
        count_refusal(&self.refused_responses)
    }

    /// The pool behind [`Self::for_response`].
    pub fn responses(&self) -> &Budget {
        &self.responses
    }

    /// The current size limit for a response that can leave records for the next one. It is
    /// `(pool / 2 - unsent output) / 2`, and at least `OUTPUT_BYTES_MIN`, where `pool` is the size
    /// of the pool of responses.
    pub(crate) fn output_bytes_max(&self) -> usize {
        let free_bytes = (self.unsent.bytes() / 2).saturating_sub(self.unsent.held());
        (free_bytes / 2).max(OUTPUT_BYTES_MIN)
    }

    /// Shrinks a lease from [`Self::for_response`] to the size of `output`, and counts it as unsent
    /// output until the returned bytes are dropped.
    pub(crate) fn hold_output(&self, mut lease: Lease, output: Bytes) -> Bytes {
        lease.shrink_to(output.len());
        match self.unsent.try_take(output.len().min(self.unsent.left())) {
            Some(unsent) => lease.join(unsent).attach(output),
            None => lease.attach(output),
        }
    }

    /// The reserved bytes in each pool.
    pub fn held(&self) -> [(Pool, usize); 2] {
        let bodies = self.small_bodies.held() + self.arrived.held() + self.reserve.held();
        [(Pool::HTTP_BODIES, bodies), (Pool::HTTP_RESPONSES, self.responses.held())]
    }

    /// How many waits for each pool have failed.
    pub(crate) fn refusals(&self) -> [(Pool, u64); 2] {
        [
            (Pool::HTTP_BODIES, self.refused_bodies.load(Relaxed)),
            (Pool::HTTP_RESPONSES, self.refused_responses.load(Relaxed)),
        ]
    }
}
