//! Budgets the memory of responses that are being written, and decides which slow client is
//! disconnected to free it.
//!
//! The *pool* is all of that memory, and a *lease* is a reserved part of it. A write's progress is
//! checked once per *step*, an interval of `FRAME_STEP_MS_MAX`. A *reader* is the client that
//! receives a response, and to *evict* it is to disconnect it.
//!
//! Invariant: large batches together take at most three quarters of the pool, and have their own
//! queue for it. So other readers neither wait for them, nor cause their eviction. A batch does not
//! count as large if it is cached, or if it fits the lease that its fetch got without waiting.
//!
//! A response without records reserves its estimated size. A large estimate queues with the large
//! batches, and a small one for another eighth of the pool. A response that had no estimate never
//! waits.

use super::fair_budget::FairBudget;
use crate::limits::memory::{FRAME_STEP_BYTES, LARGE_RESPONSE_BYTES, RESPONSE_BYTES_FREE};
use purlin_base::env::budget::{Budget, Lease};

/// A reader may count as slow if, at its current rate, the rest of the write needs more than this
/// many steps of [`FRAME_STEP_MS_MAX`].
const REMAINING_STEPS_MAX: usize = 4;

/// The most bytes of extra progress that a reader may carry over to later steps, since a socket's
/// buffer empties in bursts.
const CREDIT_BYTES_MAX: usize = 3 * FRAME_STEP_BYTES;

/// The largest estimate that may count as small.
const SMALL_ESTIMATE_BYTES_MAX: usize = 1024 * 1024;

/// The node's memory budgets for responses.
#[derive(Debug)]
pub(super) struct Responses {
    /// All memory for responses, apart from the overdraft.
    pool: Budget,
    /// The part of the pool that large batches and large estimates may take.
    large: FairBudget,
    /// The part for smaller estimates, so that they do not wait for the reader of a huge response.
    small: FairBudget,
    /// Memory beyond the pool, for responses that are built already and find the pool used up.
    overdraft: Budget,
}

/// The memory for a response that is yet to be built.
#[derive(Debug)]
pub(super) struct Reservation {
    pool: Lease,
    /// The same bytes, leased from `small` or `large`.
    sub_pool: Lease,
}

/// There is no memory for a response that is built already.
#[derive(Debug)]
pub(super) struct MemoryExhausted;

impl Responses {
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            pool: Budget::new(bytes),
            large: FairBudget::new(bytes / 4 * 3),
            small: FairBudget::new(bytes / 8),
            overdraft: Budget::new(bytes / 8),
        }
    }

    /// The size of the pool.
    pub(super) fn bytes(&self) -> usize {
        self.pool.bytes()
    }

    /// The bytes that are leased now, including the overdraft.
    pub(super) fn held(&self) -> usize {
        self.pool.held() + self.overdraft.held()
    }

    /// Takes between `least` and `bytes` from the pool without waiting, if that much is free.
    pub(super) fn try_take_some(&self, bytes: usize, least: usize) -> Option<Lease> {
        self.pool.try_take_some(bytes, least)
    }

    /// Waits for `batch` bytes, the size of one batch, and takes up to `bytes` if they are free.
    /// The lease of a large batch is [joint](Lease::is_joint), which means that it also holds part
    /// of `large`. It may be smaller than the batch.
    pub(super) async fn take(&self, bytes: usize, batch: usize) -> Lease {
        if batch <= LARGE_RESPONSE_BYTES {
            return self.pool.take_some(bytes.max(batch), batch).await;
        }
        let permit = self.large.budget().take(batch).await;
        self.pool.take(permit.bytes()).await.join(permit)
    }

    /// Waits for memory for a response of about `bytes`. A response that exceeds its sub-pool
    /// (`small` or `large`) takes all of that sub-pool.
    pub(super) async fn reserve(&self, owner: &str, bytes: usize) -> Reservation {
        let sub_pool = if self.is_small(bytes) { &self.small } else { &self.large };
        let sub_pool = sub_pool.take(owner, bytes).await;
        Reservation { pool: self.pool.take(sub_pool.bytes()).await, sub_pool }
    }

    /// Whether an estimate of `bytes` is served from `small`.
    fn is_small(&self, bytes: usize) -> bool {
        bytes <= (self.small.budget().bytes() / 4).min(SMALL_ESTIMATE_BYTES_MAX)
    }

    /// Leases memory for an encoded response of `bytes` bytes, from its reservation if that
    /// suffices. Returns `None` if the response is too small to need a lease.
    pub(super) fn lease_encoded(
        &self,
        reserved: Option<Reservation>,
        bytes: usize,
    ) -> Result<Option<Lease>, MemoryExhausted> {
        if bytes <= RESPONSE_BYTES_FREE {
            return Ok(None);
        }
        let charged_bytes = bytes.min(self.large.budget().bytes());
        if let Some(mut reserved) =
            reserved.filter(|reserved| reserved.sub_pool.bytes() >= charged_bytes)
        {
            reserved.pool.shrink_to(charged_bytes);
            reserved.sub_pool.shrink_to(charged_bytes);
            return Ok(Some(reserved.pool.join(reserved.sub_pool)));
        }
        // This does not wait, because the response is already in memory. It leaves the last eighth
        // of the pool for fetches, and otherwise uses the overdraft.
        let has_capacity = self.pool.left() >= charged_bytes + self.pool.bytes() / 8;
        let lease = if has_capacity { self.pool.try_take(charged_bytes) } else { None };
        lease.or_else(|| self.overdraft.try_take(charged_bytes)).map(Some).ok_or(MemoryExhausted)
    }

    /// Begins to watch a write that holds `leases`.
    pub(super) fn watch<'a>(&self, leases: impl Iterator<Item = &'a Lease>) -> Watch<'_> {
        let mut watch = Watch {
            responses: self,
            leased: 0,
            has_sub_pool_lease: false,
            credit: 0,
            unleased_bytes_lease: None,
        };
        for lease in leases {
            watch.leased += lease.bytes();
            watch.has_sub_pool_lease |= lease.is_joint();
        }
        watch
    }
}

/// Checks the progress of one write, step by step.
pub(super) struct Watch<'a> {
    responses: &'a Responses,
    /// The bytes of the leases that the write holds.
    leased: usize,
    /// Whether a lease also holds part of a sub-pool, as that of a large batch does.
    has_sub_pool_lease: bool,
    /// The bytes sent beyond the minimum rate in earlier steps, up to `CREDIT_BYTES_MAX`.
    credit: usize,
    /// A lease for the unwritten bytes that have none, such as small responses and the fields
    /// around records. It is taken once the write has lasted a step.
    unleased_bytes_lease: Option<Lease>,
}

impl Watch<'_> {
    pub(super) fn has_large_batch(&self) -> bool {
        self.has_sub_pool_lease
    }

    /// Whether a reader is too slow while others need its memory. It read `sent` bytes in the last
    /// step, `left` bytes of this write remain, and its connection has `queued` bytes of responses.
    pub(super) fn is_too_slow(&mut self, sent: usize, left: usize, queued: usize) -> bool {
        let Responses { pool, large, small, overdraft } = self.responses;
        let large = large.budget();
        self.unleased_bytes_lease = None;
        self.unleased_bytes_lease =
            pool.try_take(left.max(queued).min(large.bytes()).saturating_sub(self.leased));
        let is_memory_needed =
            self.unleased_bytes_lease.is_none() || pool.has_waiters() || overdraft.held() > 0;
        if self.has_sub_pool_lease {
            // A large batch has no deadline, only a minimum rate. An evicted reader fetches the
            // same batch again, and needs the same memory. With a deadline, two slow readers would
            // therefore evict each other for ever, and neither would get its batch.
            let credit = (self.credit + sent).min(CREDIT_BYTES_MAX);
            self.credit = credit.saturating_sub(FRAME_STEP_BYTES);
            let is_slow = credit < FRAME_STEP_BYTES && left > sent * REMAINING_STEPS_MAX;
            let blocks_small = self.responses.is_small(self.leased) && small.budget().has_waiters();
            return is_slow && (is_memory_needed || large.has_waiters() || blocks_small);
        }
        let is_large = left.max(self.leased) > LARGE_RESPONSE_BYTES;
        is_memory_needed && (sent == 0 || (is_large && left > sent * REMAINING_STEPS_MAX))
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
        let mut yields = |sent| watch.is_too_slow(sent, 40 * MIB, 0);
        assert!(!yields(0));
        let mut competitor = pin!(responses.take(0, 40 * MIB));
        assert!(futures::poll!(competitor.as_mut()).is_pending());
        assert!(responses.try_take_some(MIB, MIB).is_some(), "small batches pass both");
        assert_eq!([MIB, 0, 0, 1000].map(yields), [false, false, false, true]);
    }

    #[tokio::test]
    async fn a_response_above_the_pool_is_served_alone_and_smaller_ones_pass_it() {
        let responses = Responses::new(16 * MIB);
        let reserved = responses.reserve("a", 100 * MIB).await;
        let lease = responses.lease_encoded(Some(reserved), 30 * MIB).unwrap().unwrap();
        let mut watch = responses.watch([&lease].into_iter());
        assert!(!watch.is_too_slow(0, 30 * MIB, 0), "nobody needs its memory");
        drop(responses.reserve("a", MIB / 4).await);
        assert!(responses.try_take_some(MIB, MIB).is_some());

        let mut competitor = pin!(responses.reserve("b", 2 * MIB));
        assert!(futures::poll!(competitor.as_mut()).is_pending());
        assert!(!watch.is_too_slow(100_000, 200_000, 0), "it is about to finish");
        assert!(watch.is_too_slow(100_000, 30 * MIB, 0));
    }

    #[tokio::test]
    async fn only_a_modest_response_yields_to_a_modest_one() {
        let responses = Responses::new(16 * MIB);
        let batch = responses.take(0, 8 * MIB).await;
        let mut small = Vec::new();
        for _ in 0..4 {
            let reserved = responses.reserve("a", MIB / 2).await;
            small.push(responses.lease_encoded(Some(reserved), MIB / 2).unwrap().unwrap());
        }
        let mut competitor = pin!(responses.reserve("b", MIB / 2));
        assert!(futures::poll!(competitor.as_mut()).is_pending());
        let yields = |lease: &Lease| responses.watch([lease].into_iter()).is_too_slow(0, 1000, 0);
        assert_eq!([&batch, &small[0]].map(yields), [false, true]);
    }

    #[tokio::test]
    async fn a_reservation_shrinks_to_the_encoded_response() {
        let responses = Responses::new(16 * MIB);
        for (encoded, held) in [(RESPONSE_BYTES_FREE, 0), (MIB, MIB), (5 * MIB, 5 * MIB)] {
            let reserved = responses.reserve("a", 4 * MIB).await;
            let _lease = responses.lease_encoded(Some(reserved), encoded).unwrap();
            assert_eq!(responses.held(), held);
        }
        assert_eq!(responses.large.budget().held(), 0);
    }

    #[test]
    fn a_response_without_an_estimate_overdraws_and_then_stalled_readers_yield() {
        let responses = Responses::new(16 * MIB);
        let charge = || responses.lease_encoded(None, 2 * MIB);
        let leases = Vec::from_iter((0..7).map(|_| charge().unwrap().unwrap()));
        let mut watch = responses.watch(leases.iter().take(1));
        assert!(!watch.is_too_slow(0, MIB, 0));

        let _overdraft = charge().unwrap();
        assert!(charge().is_err());
        assert!(responses.lease_encoded(None, RESPONSE_BYTES_FREE).is_ok(), "a heartbeat passes");
        assert!(responses.try_take_some(MIB, MIB).is_some(), "and so does a fetch");
        assert_eq!([1000, 0].map(|sent| watch.is_too_slow(sent, MIB, 0)), [false, true]);
    }
}
