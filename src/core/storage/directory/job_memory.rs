//! The memory of large batches that background jobs load: compaction, the comparison of replicas
//! (audits), uploads to tiered storage, and repairs of corrupt ranges.
//!
//! Invariant: a large batch has a reservation from before it is read until it is dropped. So a
//! node's memory does not grow with the number of jobs that read such a batch.

use purlin_base::env::budget::{Budget, Lease};
use purlin_base::env::spawn;
use purlin_base::types::memory::{MemoryBudget, Pool};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;

/// Batches up to this size are read without a reservation.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The longest wait for memory. It is shorter than the timeouts of the requests that other nodes
/// send for audits and repairs.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Whether a job may wait for other jobs to drop their batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Queueing {
    Wait,
    /// The job fails at once. It already holds batches, so the memory that it would wait for could
    /// be its own.
    Never,
}

/// The reservation failed, because other jobs hold the memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryExhausted;

/// The budget that a node's logs share. A batch that is larger than the budget reserves all of it,
/// so no other large batch is loaded at the same time.
#[derive(Debug, Clone)]
pub struct JobMemory(Budget);

impl JobMemory {
    pub(crate) fn new(budget: MemoryBudget) -> Self {
        Self(Budget::new(budget.share(Pool::RESPONSES)))
    }

    /// Reserves memory for a batch, unless it is small. This blocks the thread.
    pub(crate) fn reserve(
        &self,
        bytes: usize,
        queueing: Queueing,
    ) -> Result<Option<Lease>, MemoryExhausted> {
        if bytes <= UNRESERVED_BYTES_MAX {
            return Ok(None);
        }
        let wait = || {
            let runtime = Handle::try_current().ok().filter(|_| queueing == Queueing::Wait)?;
            let lease = async { timeout(WAIT_MAX, self.0.take(bytes)).await.ok() };
            spawn::in_place(|| runtime.block_on(lease))
        };
        self.0.try_take(bytes).or_else(wait).map(Some).ok_or(MemoryExhausted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    #[test]
    fn small_batches_are_free_and_large_ones_share_the_memory() {
        let memory = JobMemory::new(MemoryBudget::new(192 * MIB as u64));
        let reserve = |mib| memory.reserve(mib * MIB, Queueing::Never);
        let both = [reserve(10), reserve(10)].map(|lease| lease.expect("room for two"));
        assert!(reserve(10).is_err() && reserve(40).is_err());
        drop(both);
        let _alone = reserve(40).expect("a batch above the pool is loaded alone");
        assert!(reserve(3).is_err());
        assert!(matches!(reserve(1), Ok(None)));
    }
}
