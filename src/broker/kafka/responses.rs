//! The memory of responses on their way out, and which reader has to give it up.
//!
//! Invariant: large batches queue among themselves for three quarters of the pool, however large
//! they are. So other readers neither wait for them, nor cause their eviction. A batch that is
//! cached, or fits the lease that its fetch got at once, does not count as large.

use super::budget::{Budget, Lease};
use crate::limits::quorum::{FRAME_STEP_BYTES, LARGE_RESPONSE_BYTES, WRITE_STEPS_MAX};

/// Progress that a reader may save up, since a socket's buffer empties in bursts.
const CREDIT_BYTES_MAX: usize = 3 * FRAME_STEP_BYTES;

#[derive(Debug)]
pub(super) struct Responses {
    pool: Budget,
    /// The part of the pool that large batches may take.
    large: Budget,
}

impl Responses {
    pub(super) fn new(bytes: usize) -> Self {
        Self { pool: Budget::new(bytes), large: Budget::new(bytes / 4 * 3) }
    }

    pub(super) fn held(&self) -> usize {
        self.pool.held()
    }

    /// See [`Budget::try_take_some`].
    pub(super) fn try_take_some(&self, bytes: usize, least: usize) -> Option<Lease> {
        self.pool.try_take_some(bytes, least)
    }

    /// Waits for room for one `batch`, and takes up to `bytes` if they are free. The lease of a
    /// large batch is [joint](Lease::is_joint), and may be smaller than the batch.
    pub(super) async fn take(&self, bytes: usize, batch: usize) -> Lease {
        if batch <= LARGE_RESPONSE_BYTES {
            return self.pool.take_some(bytes.max(batch), batch).await;
        }
        let place = self.large.take(batch).await;
        self.pool.take(place.bytes()).await.join(place)
    }

    /// Begins to watch a write that holds `leases`.
    pub(super) fn watch<'a>(&self, leases: impl Iterator<Item = &'a Lease>) -> Watch<'_> {
        let mut watch =
            Watch { responses: self, leased: 0, has_large: false, credit: 0, debt: None };
        for lease in leases {
            watch.leased += lease.bytes();
            watch.has_large |= lease.is_joint();
        }
        watch
    }
}

/// Judges the progress of one write, step by step.
pub(super) struct Watch<'a> {
    responses: &'a Responses,
    leased: usize,
    has_large: bool,
    credit: usize,
    /// Only records are paid for ahead. Other responses count once they stay.
    debt: Option<Lease>,
}

impl Watch<'_> {
    pub(super) fn has_large_batch(&self) -> bool {
        self.has_large
    }

    /// Whether a reader is too slow while others need its memory. It took `sent` bytes in the last
    /// step, has `left` to go, and its connection has `queued`.
    pub(super) fn must_yield(&mut self, sent: usize, left: usize, queued: usize) -> bool {
        let Responses { pool, large } = self.responses;
        self.debt = None;
        self.debt = pool.try_take(left.max(queued).min(large.bytes()).saturating_sub(self.leased));
        let is_needed = self.debt.is_none() || pool.has_waiters();
        if self.has_large {
            // A retry cannot be smaller, so two readers with a deadline would evict each other for ever.
            let credit = (self.credit + sent).min(CREDIT_BYTES_MAX);
            self.credit = credit.saturating_sub(FRAME_STEP_BYTES);
            return credit < FRAME_STEP_BYTES && (is_needed || large.has_waiters());
        }
        let is_large = left.max(self.leased) > LARGE_RESPONSE_BYTES;
        is_needed && (sent == 0 || (is_large && left > sent * WRITE_STEPS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    const MIB: usize = 1024 * 1024;

    #[tokio::test]
    async fn a_large_batch_yields_only_if_it_is_slow_and_another_waits() {
        let responses = Responses::new(24 * MIB);
        let lease = responses.take(0, 40 * MIB).await;
        let mut watch = responses.watch([&lease].into_iter());
        let mut yields = |sent| watch.must_yield(sent, 40 * MIB, 0);
        assert!(!yields(0));
        let mut rival = pin!(responses.take(0, 40 * MIB));
        assert!(futures::poll!(rival.as_mut()).is_pending());
        assert!(responses.try_take_some(MIB, MIB).is_some(), "small batches pass both");
        assert_eq!([MIB, 0, 0, 1000].map(yields), [false, false, false, true]);
    }
}
