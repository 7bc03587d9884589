//! The memory reserved for one HTTP request that reads records: the fetched bytes, one decompressed
//! batch, and the response that it builds (its output).
//!
//! Invariant: a reader that waits for memory holds none, so readers cannot deadlock.

use crate::{Error, Memory};
use bytes::Bytes;
use purlin_base::env::budget::Lease;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use std::sync::Arc;

const DECOMPRESSED_BYTES_INITIAL: usize = 128 * 1024;

/// The memory that a reader holds. The size of a batch is known only once it is fetched, so the
/// reservation grows on demand.
pub(crate) struct Reservation {
    memory: Arc<Memory>,
    lease: Option<Lease>,
    /// The bytes that the last `reserve` asked for. The lease may be smaller, if responses that
    /// clients have not yet received occupied the rest of the pool.
    requested_bytes: usize,
    /// The bytes for a fetch of the usual size, and for the output.
    base_bytes: usize,
    /// By how much large batches exceeded the limit of a fetch.
    excess_bytes: usize,
    /// The current size limit for one decompressed batch.
    decompressed_bytes: usize,
}

impl Reservation {
    pub(crate) fn new(memory: Arc<Memory>, base_bytes: usize) -> Self {
        let decompressed_bytes = DECOMPRESSED_BYTES_INITIAL;
        Self {
            memory,
            lease: None,
            requested_bytes: 0,
            base_bytes,
            excess_bytes: 0,
            decompressed_bytes,
        }
    }

    /// The bytes that the reader should hold now, at most the whole pool of responses.
    fn needed(&self) -> usize {
        // The excess and the decompressed bytes count twice, because a large record is also copied
        // into the output.
        let bytes = self.base_bytes + 2 * (self.excess_bytes + self.decompressed_bytes);
        bytes.min(self.memory.responses().bytes())
    }

    /// Grows the lease to what is needed, without waiting. Returns false if too little is free.
    pub(crate) fn try_reserve(&mut self) -> bool {
        if self.is_held() && self.needed() <= self.requested_bytes {
            return true;
        }
        let missing = self.needed().saturating_sub(self.lease.as_ref().map_or(0, Lease::bytes));
        let Some(mut lease) = self.memory.responses().try_take(missing) else { return false };
        if let Some(held) = self.lease.take() {
            lease.merge(held);
        }
        (self.lease, self.requested_bytes) = (Some(lease), 0);
        true
    }

    /// Releases the current lease, and waits for a new one.
    pub(crate) async fn reserve(&mut self) -> Result<(), Error> {
        self.release();
        self.lease = Some(self.memory.for_records(self.needed()).await?);
        self.requested_bytes = self.needed();
        Ok(())
    }

    pub(super) fn release(&mut self) {
        self.lease = None;
    }

    /// Releases the memory, and forgets how large earlier batches were.
    pub(super) fn reset(&mut self) {
        *self = Self::new(Arc::clone(&self.memory), self.base_bytes);
    }

    /// Notes that a fetch exceeded its limit by `bytes`, so that the next reservation covers that.
    pub(crate) fn record_excess(&mut self, bytes: usize) {
        self.excess_bytes = self.excess_bytes.max(bytes);
    }

    pub(crate) fn decompressed_bytes(&self) -> usize {
        self.decompressed_bytes
    }

    /// Raises the limit for a decompressed batch. Returns false if it is at its maximum already.
    pub(crate) fn allow_larger_batch(&mut self) -> bool {
        let before = self.decompressed_bytes;
        self.decompressed_bytes = (before * 4).min(DECOMPRESSED_BYTES_MAX);
        self.decompressed_bytes > before
    }

    pub(crate) fn into_lease(self) -> Option<Lease> {
        self.lease
    }

    pub(super) fn is_held(&self) -> bool {
        self.lease.is_some()
    }

    /// Reserves memory for `output` until it is sent. If the pool has too little free, the reader's
    /// own lease is given to the output instead.
    pub(super) fn reserve_output(&mut self, output: Vec<u8>) -> Bytes {
        let output = Bytes::from(output.into_boxed_slice());
        let lease = self.memory.responses().try_take(output.len()).or_else(|| self.lease.take());
        // A reader without a lease has read no records, so its small output needs no lease either.
        let Some(lease) = lease else { return output };
        self.memory.hold_output(lease, output)
    }
}
