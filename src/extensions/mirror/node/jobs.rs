//! The verifications that run on one node.

use super::api::Verification;
use crate::limits::STALL_TIMEOUT;
use purlin_base::env::sync::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Job {
    pub(super) requested_at: Instant,
    pub(super) outcome: watch::Receiver<Verification>,
}

#[derive(Debug, Default)]
pub(super) struct Jobs(Mutex<BTreeMap<i32, Job>>);

impl Jobs {
    /// Drops the jobs that nobody polls any more, and returns the rest.
    pub(super) fn live(&self) -> MutexGuard<'_, BTreeMap<i32, Job>> {
        let mut jobs = self.0.lock();
        jobs.retain(|_, job| job.requested_at.elapsed() < STALL_TIMEOUT);
        jobs
    }
}
