//! Admission control for the memory of requests that are still arriving.
//!
//! A large request reserves memory in *steps*, one piece of its frame at a time, so a stalled
//! client holds only what it has sent. An *estimated* request is one that must also wait for the
//! estimated memory of its response.
//!
//! Invariants: incomplete requests never take the whole request budget, so small requests do not
//! wait for them. Together they are limited to a *share* of that budget. They cannot deadlock on
//! each other, because one request at a time may exceed the share and finish.

use super::fair_budget::FairBudget;
use crate::limits::memory::FRAME_STEP_MS_MAX;
use purlin_base::env::budget::{Budget, Lease};

use std::time::Duration;

/// The share of a node's request budget that incomplete requests may take. All clones use the same
/// budgets.
#[derive(Debug, Clone)]
pub(super) struct RequestAdmission {
    /// The bytes that all incomplete requests may take together.
    share: Budget,
    /// A single permit, whose holder may exceed the share, so that one request can always finish.
    overdraft: Budget,
    /// The most bytes that one request takes of the node's budget. A larger request is *oversized*.
    largest: usize,
    /// A single permit, whose holder may grow beyond `largest`, outside the budget.
    oversize: Budget,
    /// Extra memory that lets small requests through while large ones queue for the budget.
    reserve: Budget,
    /// Bounds the request memory that estimated requests hold while they wait for memory for their
    /// responses. The rest of the budget then stays free for writes.
    estimated: FairBudget,
}

/// One request's part of the admission budget, until it is complete.
#[derive(Debug, Default)]
pub(super) struct PartialRequest {
    /// The leases on the incomplete requests' `share`, one for each step.
    steps: Vec<Lease>,
    /// The permit to exceed that share, if this request holds it.
    overdraft: Option<Lease>,
    /// The bytes that the request has been allowed to grow to so far.
    admitted: usize,
    /// The permit of an oversized request, which must be held until the response is written.
    pub(super) oversize: Option<Lease>,
}

impl RequestAdmission {
    pub(super) fn new(share: usize, largest: usize) -> Self {
        let [overdraft, oversize] = [1, 1].map(Budget::new);
        Self {
            share: Budget::new(share),
            overdraft,
            largest,
            oversize,
            reserve: Budget::new(share / 16),
            estimated: FairBudget::new(share / 2),
        }
    }

    /// Sizes the share so that the node's request `budget` keeps enough for the one request that
    /// may exceed the share, and for complete requests.
    pub(super) fn within(budget: usize) -> Self {
        let largest = budget / 64 * 25;
        Self::new(budget - largest - budget / 32, largest)
    }

    /// Waits until a request whose response is estimated may take `bytes` of the budget.
    pub(super) async fn admit_estimated(&self, bytes: usize) -> Lease {
        self.estimated.take("", bytes).await
    }

    /// Reserves the memory of a small request, which has arrived whole. `node` is the node's whole
    /// request budget.
    pub(super) async fn admit_small(&self, node: &Budget, bytes: usize) -> Lease {
        match node.try_take(bytes).or_else(|| self.reserve.try_take(bytes)) {
            Some(lease) => lease,
            None => node.take(bytes).await,
        }
    }

    /// Waits until a request may grow by `bytes`. Returns whether the caller must reserve them in
    /// the node's budget.
    pub(super) async fn admit(&self, request: &mut PartialRequest, bytes: usize) -> bool {
        request.admitted += bytes;
        if request.admitted > self.largest {
            if request.oversize.is_none() {
                request.oversize = Some(self.oversize.take(1).await);
            }
            return false;
        }
        if request.overdraft.is_some() {
            return true;
        }
        if let Some(step) = self.share.try_take(bytes) {
            request.steps.push(step);
            return true;
        }
        tokio::select! {
            biased;
            step = self.share.take(bytes) => request.steps.push(step),
            overdraft = self.overdraft.take(1) => request.overdraft = Some(overdraft),
        }
        true
    }

    /// Resolves once requests wait for memory that nobody gives back. With `is_oversize`, a stalled
    /// wait for the `oversize` permit counts too.
    pub(super) async fn wait_for_stall(&self, node: &Budget, is_oversize: bool) {
        let period = Duration::from_millis(FRAME_STEP_MS_MAX);
        tokio::select! {
            () = node.wait_for_stall(period) => {}
            () = self.oversize.wait_for_stall(period), if is_oversize => {}
        }
    }

    /// Resolves when a request should be evicted: its next step has not arrived in time, and other
    /// requests wait for memory that this request holds. The time counts from this call. The flags
    /// say whether the request is oversized or estimated, and so which further budgets it holds.
    pub(super) async fn eviction(&self, is_oversize: bool, is_estimated: bool) {
        loop {
            tokio::time::sleep(Duration::from_millis(FRAME_STEP_MS_MAX)).await;
            if self.share.has_waiters()
                || (is_oversize && self.oversize.has_waiters())
                || (is_estimated && self.estimated.budget().has_waiters())
            {
                return;
            }
        }
    }
}
