//! The port's part of the node's memory budget.
//!
//! Invariant: large bodies queue among themselves for three quarters of their pool, so small ones
//! never wait for a slow upload. Bodies of unknown length may borrow half of the other quarter.

use crate::Error;
use purlin_base::env::budget::{Budget, Lease};
use purlin_base::types::memory::{MemoryBudget, Pool};
use std::time::Duration;
use tokio::time::timeout;

/// How long a request waits for memory before it gets 429.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The largest reservation that counts as small.
pub(crate) const SMALL_BYTES: usize = 32 * 1024;

/// The most that one body may borrow from the small ones.
const BORROWED_BYTES_MAX: usize = 1024 * 1024;

/// A reservation that is larger than its pool takes the whole pool.
#[derive(Debug)]
pub struct Memory {
    small_bodies: Budget,
    large_bodies: Budget,
    responses: Budget,
}

async fn take(pool: &Budget, bytes: usize) -> Result<Lease, Error> {
    if let Some(lease) = pool.try_take(bytes) {
        return Ok(lease);
    }
    let lease = Box::pin(timeout(WAIT_MAX, pool.take(bytes))).await;
    lease.map_err(|_| Error::busy("this node's memory for HTTP is in use"))
}

impl Memory {
    pub fn new(budget: MemoryBudget) -> Self {
        let bodies = budget.share(Pool::HTTP_BODIES);
        Self {
            small_bodies: Budget::new(bodies / 4),
            large_bodies: Budget::new(bodies / 4 * 3),
            responses: Budget::new(budget.share(Pool::HTTP_RESPONSES)),
        }
    }

    /// Pays for bytes of a request. A holder of one such lease must not wait for another.
    pub async fn for_body(&self, bytes: usize) -> Result<Lease, Error> {
        take(if bytes <= SMALL_BYTES { &self.small_bodies } else { &self.large_bodies }, bytes)
            .await
    }

    /// Grows `loan` to `bytes`, if small bodies can spare that. Its holder may wait for a large lease.
    pub(crate) fn try_borrow(&self, loan: &mut Option<Lease>, bytes: usize) -> bool {
        let pool = &self.small_bodies;
        let missing = bytes.saturating_sub(loan.as_ref().map_or(0, Lease::bytes));
        if bytes > BORROWED_BYTES_MAX || pool.held() + missing > pool.bytes() / 2 {
            return false;
        }
        let Some(mut grown) = pool.try_take(missing) else { return false };
        if let Some(held) = loan.take() {
            grown.merge(held);
        }
        *loan = Some(grown);
        true
    }

    /// Pays for a response: shrink the lease to its bytes, and attach it to them. While anyone waits
    /// here, clients that have stopped reading are disconnected.
    pub async fn for_response(&self, bytes: usize) -> Result<Lease, Error> {
        take(&self.responses, bytes).await
    }

    /// The pool behind [`Self::for_response`].
    pub fn responses(&self) -> &Budget {
        &self.responses
    }

    pub(crate) fn has_waiting_bodies(&self) -> bool {
        self.large_bodies.has_waiters()
    }

    /// The bytes in each pool.
    pub fn held(&self) -> [(Pool, usize); 2] {
        [
            (Pool::HTTP_BODIES, self.small_bodies.held() + self.large_bodies.held()),
            (Pool::HTTP_RESPONSES, self.responses.held()),
        ]
    }
}
