//! Read-ahead: pieces of a log that are read before a consumer fetches them, to hide the disk's
//! latency.
//!
//! Invariants:
//! - A data directory's pieces share one budget, and each reserves its memory before it is read.
//! - A piece is used only by a read that would have found the same batches.

use super::log::Log;
use super::read::ReadPlan;
use crate::state::rewrite_counter::RewriteWatch;
use bytes::Bytes;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::Offset;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// The location of a piece's batches, and the memory that is reserved for them.
#[derive(Debug)]
pub struct ReadAheadPlan {
    plan: ReadPlan,
    permit: OwnedSemaphorePermit,
}

/// Batches that a consumer will probably fetch next.
#[derive(Debug)]
pub struct ReadAheadPiece {
    bytes: Bytes,
    /// The offset after the last batch.
    next: Offset,
    /// Detects whether the segments have changed since the piece was planned.
    rewrites: RewriteWatch,
    /// The reserved memory, which is released when the piece is dropped.
    _permit: OwnedSemaphorePermit,
}

impl ReadPlan {
    /// Plans the piece from `next` on, with this read's size limit. Returns `None` if the tail
    /// cache (the log's newest batches, in memory) holds it, nothing is left to read, or the
    /// read-ahead budget is spent.
    #[must_use]
    pub fn ahead(&self, log: &Log, next: Offset) -> Option<ReadAheadPlan> {
        let mut plan = self.continued_from(log, next).filter(|plan| !plan.is_cached())?;
        let bytes = u32::try_from(plan.bytes_max).ok()?;
        let permit =
            Arc::clone(&log.dir.shared.read_ahead_permits).try_acquire_many_owned(bytes).ok()?;
        // Even the first batch must not exceed the reserved memory.
        plan.at_least_one = false;
        Some(ReadAheadPlan { plan, permit })
    }

    /// The piece's batches, if they are within this plan's limits and the segments are unchanged.
    /// The caller must check that the piece begins at this plan's offset.
    #[must_use]
    pub fn take(&self, piece: ReadAheadPiece) -> Option<Bytes> {
        let fits = piece.rewrites.is_same_version(&self.rewrites)
            && piece.next <= self.upto
            && piece.bytes.len() <= self.bytes_max;
        fits.then_some(piece.bytes)
    }
}

impl ReadAheadPlan {
    /// Whether a fetch could stream these batches from the page cache. Never waits for the device.
    #[must_use]
    pub fn can_stream(&self) -> bool {
        self.plan.can_stream()
    }

    /// Reads the piece, as [`ReadPlan::execute`] does. `None` if that fails: the fetch itself then
    /// meets the error and reports it.
    #[must_use]
    pub fn execute(self) -> Option<ReadAheadPiece> {
        let bytes = self.plan.execute().ok()?;
        let last = BatchIter::new(&bytes).map_while(Result::ok).last()?;
        let next = last.0.next_offset();
        Some(ReadAheadPiece { bytes, next, rewrites: self.plan.rewrites, _permit: self.permit })
    }
}
