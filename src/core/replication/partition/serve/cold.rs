//! Completes a leader's response to a follower's fetch by reading its *cold* records from disk.
//! Records are cold if they are not cached. A `Part` is one partition's share of that response.
//!
//! Invariant: memory is reserved for a large batch from before it is read until it is sent, and a
//! response has at most one such batch. So a leader's memory does not grow with the number of its
//! followers.

use super::session::Part;
use crate::limits::{REPLICA_FETCH_WAIT_MS, REPLICA_PARTITION_BYTES_MAX};
use crate::partition::followers::{PartitionResponse, ResponseRecords};
use bytes::Bytes;
use purlin_base::env::budget::Budget;
use purlin_base::env::spawn;
use purlin_base::types::memory::{MemoryBudget, Pool};
use purlin_rpc::replica::ReplicaError;
use std::convert::identity;
use std::time::Duration;
use tokio::time::timeout;

/// Batches up to this size are read without a memory reservation.
const FREE_BYTES_MAX: usize = 2 * REPLICA_PARTITION_BYTES_MAX;

/// The longest wait for a large batch's memory. The response then goes without that batch, and the
/// follower asks for it again.
const WAIT_MAX: Duration = Duration::from_millis(REPLICA_FETCH_WAIT_MS as u64);

/// The memory budget for large batches on their way to followers.
#[derive(Debug)]
pub(super) struct ColdReads(Budget);

impl ColdReads {
    pub(super) fn new(budget: MemoryBudget) -> Self {
        Self(Budget::new(budget.share(Pool::RESPONSES)))
    }

    /// Reads the cold parts. If several parts start with a large batch, `next_turn` selects the one
    /// that is read. The other such parts get the error `ResendPosition`, which makes the follower
    /// ask again. Returns `None` if the read was abandoned.
    pub(super) async fn load(
        &self,
        mut parts: Vec<Part>,
        next_turn: impl FnOnce() -> usize,
    ) -> Option<Vec<Part>> {
        let small = spawn::blocking("cold replica read", move || {
            let large = parts.iter_mut().enumerate().filter_map(|(index, part)| {
                Some((index, part.load(FREE_BYTES_MAX, identity).err()?))
            });
            (Vec::from_iter(large), parts)
        });
        let (large, mut parts) = small.await?;
        let (index, bytes) = match large[..] {
            [] => return Some(parts),
            [only] => only,
            _ => large[next_turn() % large.len()],
        };
        if let Ok(lease) = timeout(WAIT_MAX, self.0.take(bytes)).await {
            let read = spawn::blocking("cold replica read", move || {
                let _ = parts[index].load(bytes, |batch| lease.attach(batch));
                parts
            });
            parts = read.await?;
        }
        for part in parts.iter_mut().filter(|part| part.is_cold()) {
            part.outcome = Err(ReplicaError::ResendPosition);
        }
        Some(parts)
    }
}

impl Part {
    /// Reads cold records. If their first batch exceeds `allowed` bytes, nothing is read and the
    /// error is that batch's size. `wrap` is applied to the bytes that were read, to attach a
    /// memory reservation.
    pub(super) fn load(
        &mut self,
        allowed: usize,
        wrap: impl FnOnce(Bytes) -> Bytes,
    ) -> Result<(), usize> {
        let Ok(PartitionResponse::Records { records, .. }) = &mut self.outcome else {
            return Ok(());
        };
        let (ResponseRecords::Cold(plan), Some(partition)) = (&mut *records, &self.partition)
        else {
            return Ok(());
        };
        match plan.execute_within(allowed, |plan| partition.integrity().read_for_replica(plan))? {
            Ok(batches) => *records = ResponseRecords::Ready([wrap(batches)].into()),
            Err(error) => self.outcome = Err(error),
        }
        Ok(())
    }
}
