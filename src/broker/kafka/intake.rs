//! The memory of requests that are still arriving.
//!
//! A large request is budgeted step by step, so a stalled client holds only what it has sent.
//!
//! Invariants: incomplete requests never take the whole request budget, so small requests do not
//! wait for them. They cannot deadlock on each other, because one may always exceed their share.

use super::budget::{Budget, Lease};
use crate::limits::quorum::FRAME_STEP_MS_MAX;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The share of a node's request budget that incomplete requests may take. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct Intake {
    share: Budget,
    /// Its one holder may exceed the share.
    overdraft: Budget,
    waiting: Arc<AtomicUsize>,
}

/// One request's part of the intake, until it is complete.
#[derive(Debug, Default)]
pub(super) struct Arrival {
    steps: Vec<Lease>,
    overdraft: Option<Lease>,
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Intake {
    pub(super) fn new(bytes: usize) -> Self {
        Self { share: Budget::new(bytes), overdraft: Budget::new(1), waiting: Arc::default() }
    }

    /// Waits until a request may grow by `bytes`.
    pub(super) async fn admit(&self, arrival: &mut Arrival, bytes: usize) {
        if arrival.overdraft.is_some() {
            return;
        }
        if let Some(step) = self.share.try_take(bytes) {
            return arrival.steps.push(step);
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting);
        tokio::select! {
            biased;
            step = self.share.take(bytes) => arrival.steps.push(step),
            overdraft = self.overdraft.take(1) => arrival.overdraft = Some(overdraft),
        }
    }

    /// Resolves when a step that begins now is late, and other requests need its memory.
    pub(super) async fn eviction(&self) {
        loop {
            tokio::time::sleep(Duration::from_millis(FRAME_STEP_MS_MAX)).await;
            if self.waiting.load(Ordering::Relaxed) > 0 {
                return;
            }
        }
    }
}
