//! The comparisons with a mirror's source that `purlin mirror verify` has started on this node.

use crate::api::Verification;
use crate::limits::STALL_TIMEOUT;
use purlin_base::env::sync::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tokio::sync::watch;
use tokio::time::Instant;

/// One comparison, which runs in the background while the command polls for its result.
#[derive(Debug)]
pub(crate) struct VerificationJob {
    /// When the command last polled this job.
    pub(crate) requested_at: Instant,
    /// The comparison's latest state.
    pub(crate) outcome: watch::Receiver<Verification>,
}

/// This node's comparisons.
#[derive(Debug, Default)]
pub(crate) struct VerificationJobs(Mutex<BTreeMap<i32, VerificationJob>>);

impl VerificationJobs {
    /// Drops the jobs that nobody polls any more, and returns the rest.
    pub(crate) fn live(&self) -> MutexGuard<'_, BTreeMap<i32, VerificationJob>> {
        let mut jobs = self.0.lock();
        jobs.retain(|_, job| job.requested_at.elapsed() < STALL_TIMEOUT);
        jobs
    }
}
