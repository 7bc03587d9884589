//! Memory budgets: bytes are reserved before they are read from or written to the network.
//!
//! Invariant: the leased bytes never exceed the budget, and a lease returns its bytes when it is
//! dropped, however its owner ended.

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes are counted in units of this size, so that the count fits tokio's semaphore.
const UNIT_BYTES: usize = 1024;

/// A limit on the bytes that are leased at one time. Clones share it.
#[derive(Debug, Clone)]
pub struct Budget {
    /// Has one permit for each free unit of `UNIT_BYTES`.
    units: Arc<Semaphore>,
    units_max: usize,
    waits: Arc<WaitCounts>,
}

/// How many callers wait now, and how many have got a lease after a wait.
#[derive(Debug, Default)]
struct WaitCounts {
    current: AtomicUsize,
    served: AtomicUsize,
}

/// Decrements the count of waiters when it is dropped.
struct WaiterGuard<'a>(&'a AtomicUsize);

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Bytes taken out of a budget, until dropped.
#[derive(Debug)]
pub struct Lease {
    units: OwnedSemaphorePermit,
    /// A lease of a second budget, if the bytes count against two. It is released with this one.
    joined: Option<OwnedSemaphorePermit>,
}

/// A buffer that keeps its lease until it is dropped.
struct LeasedBytes {
    bytes: Bytes,
    _lease: Lease,
}

impl AsRef<[u8]> for LeasedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Budget {
    /// A budget of `bytes`.
    pub fn new(bytes: usize) -> Self {
        let units_max = bytes.div_ceil(UNIT_BYTES);
        Self { units: Arc::new(Semaphore::new(units_max)), units_max, waits: Arc::default() }
    }

    /// Takes `bytes`, or the whole budget if that is less. Waiters are served in arrival order.
    pub async fn take(&self, bytes: usize) -> Lease {
        // This counts against tokio's own budget for cooperative scheduling, so that a task whose
        // leases are always granted at once still yields to other tasks.
        tokio::task::consume_budget().await;
        if let Some(lease) = self.try_take(bytes) {
            return lease;
        }
        self.waits.current.fetch_add(1, Relaxed);
        let _waiting = WaiterGuard(&self.waits.current);
        let units = self.units_of(bytes);
        let permit = Arc::clone(&self.units).acquire_many_owned(units).await;
        self.waits.served.fetch_add(1, Relaxed);
        Lease::new(permit.expect("invariant: the semaphore is never closed"))
    }

    /// Takes `bytes` if that needs no wait.
    pub fn try_take(&self, bytes: usize) -> Option<Lease> {
        Arc::clone(&self.units).try_acquire_many_owned(self.units_of(bytes)).ok().map(Lease::new)
    }

    /// Takes up to `bytes` without waiting. The lease is capped at half of the free bytes, or at
    /// `bytes_min` if that is more.
    pub fn try_take_some(&self, bytes: usize, bytes_min: usize) -> Option<Lease> {
        self.try_take(bytes.min((self.left() / 2).max(bytes_min)))
    }

    /// As [`Self::try_take_some`], but if that fails, waits for `bytes_min` bytes (or `bytes`, if
    /// fewer).
    pub async fn take_some(&self, bytes: usize, bytes_min: usize) -> Lease {
        match self.try_take_some(bytes, bytes_min) {
            Some(lease) => lease,
            None => self.take(bytes_min.min(bytes)).await,
        }
    }

    pub fn has_waiters(&self) -> bool {
        self.waits.current.load(Relaxed) > 0
    }

    /// Returns once callers have waited for a whole `period` in which none of them got a lease.
    pub async fn wait_for_stall(&self, period: Duration) {
        let served_count = || self.has_waiters().then(|| self.waits.served.load(Relaxed));
        loop {
            let before = served_count();
            tokio::time::sleep(period).await;
            if before.is_some() && before == served_count() {
                return;
            }
        }
    }

    /// The size of the whole budget.
    pub fn bytes(&self) -> usize {
        self.units_max * UNIT_BYTES
    }

    /// The bytes that are leased.
    pub fn held(&self) -> usize {
        self.bytes() - self.left()
    }

    /// The bytes that are not leased.
    pub fn left(&self) -> usize {
        self.units.available_permits() * UNIT_BYTES
    }

    fn units_of(&self, bytes: usize) -> u32 {
        let units = bytes.div_ceil(UNIT_BYTES).min(self.units_max);
        u32::try_from(units).unwrap_or(u32::MAX)
    }
}

impl Lease {
    fn new(units: OwnedSemaphorePermit) -> Self {
        Self { units, joined: None }
    }

    /// Keeps a lease of another budget for as long as this one.
    pub fn join(self, other: Self) -> Self {
        Self { joined: Some(other.units), ..self }
    }

    /// Whether `join` has added a lease of a second budget.
    pub fn is_joint(&self) -> bool {
        self.joined.is_some()
    }

    /// Ties the lease to `bytes`, so that it is released when their last slice is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(LeasedBytes { bytes, _lease: self })
    }

    /// The size of this lease.
    pub fn bytes(&self) -> usize {
        self.units.num_permits() * UNIT_BYTES
    }

    /// Adds another lease of the same budget.
    pub fn merge(&mut self, other: Self) {
        self.units.merge(other.units);
    }

    /// Releases all of the lease except `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        let surplus = self.units.num_permits().saturating_sub(bytes.div_ceil(UNIT_BYTES));
        drop(self.units.split(surplus));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn leases_are_bounded_and_paid_back() {
        let budget = Budget::new(10 * UNIT_BYTES);
        let mut all = budget.take(1 << 40).await;
        assert_eq!((all.bytes(), budget.left()), (10 * UNIT_BYTES, 0));
        all.shrink_to(1);
        assert_eq!(budget.left(), 9 * UNIT_BYTES);
        let some = budget.take_some(100 * UNIT_BYTES, UNIT_BYTES).await;
        assert!(some.bytes() >= UNIT_BYTES && some.bytes() <= 9 * UNIT_BYTES);
        drop((all, some));
        assert_eq!(budget.left(), 10 * UNIT_BYTES);
    }

    #[tokio::test]
    async fn a_lease_waits_for_its_turn() {
        let budget = Budget::new(4 * UNIT_BYTES);
        let first = budget.take(3 * UNIT_BYTES).await;
        let waiting = budget.take(2 * UNIT_BYTES);
        tokio::pin!(waiting);
        assert!(futures::poll!(waiting.as_mut()).is_pending());
        drop(first);
        assert_eq!(waiting.await.bytes(), 2 * UNIT_BYTES);
    }
}
