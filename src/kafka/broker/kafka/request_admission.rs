//! Admission control for the memory of requests that are still arriving.
//!
//! A large request is budgeted step by step, so a stalled client holds only what it has sent.
//!
//! Invariants: incomplete requests never take the whole request budget, so small requests do not
//! wait for them. They cannot deadlock on each other, because one may always exceed their share.

use super::fair_budget::FairBudget;
use crate::limits::memory::FRAME_STEP_MS_MAX;
use purlin_base::env::budget::{Budget, Lease};

use std::time::Duration;

/// The share of a node's request budget that incomplete requests may take. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct RequestAdmission {
    share: Budget,
    /// A single permit, whose holder may exceed the share, so that one request can always finish.
    overdraft: Budget,
    /// The most that one request takes of the budget.
    largest: usize,
    /// A single permit, whose holder may grow beyond `largest`, outside the budget.
    oversize: Budget,
    /// Extra memory that lets small requests through while large ones queue for the budget.
    reserve: Budget,
    /// Bounds the requests that may go on to queue for the memory of their responses, so that the
    /// rest of the budget stays for writes.
    estimated: FairBudget,
}

/// One request's part of the admission budget, until it is complete.
#[derive(Debug, Default)]
pub(super) struct PartialRequest {
    steps: Vec<Lease>,
    overdraft: Option<Lease>,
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

    /// Sizes the admission budget so that `budget` keeps enough for the overdraft and for complete
    /// requests.
    pub(super) fn within(budget: usize) -> Self {
        let largest = budget / 64 * 25;
        Self::new(budget - largest - budget / 32, largest)
    }

    /// Waits until a request whose response is estimated may take `bytes` of the budget.
    pub(super) async fn admit_estimated(&self, bytes: usize) -> Lease {
        self.estimated.take("", bytes).await
    }

    /// Reserves the memory of a small request, which has arrived whole.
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

    /// Resolves once requests wait for memory that nobody gives back.
    pub(super) async fn wait_for_stall(&self, node: &Budget, is_oversize: bool) {
        let period = Duration::from_millis(FRAME_STEP_MS_MAX);
        tokio::select! {
            () = node.wait_for_stall(period) => {}
            () = self.oversize.wait_for_stall(period), if is_oversize => {}
        }
    }

    /// Resolves when a step that begins now is late, and other requests need its memory.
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
