//! The largest batches that a node's memory budget lets it accept.
//!
//! A large batch is in memory once for a producer, once for a consumer, and once for background
//! work on the log. With replication, a fourth copy is on its way to a follower, and a fifth comes
//! from a leader. The batch limits are chosen so that all those copies fit into the memory of the
//! node's container. The container's memory limit is a third larger than the budget.

use super::errors::ProduceFailure;
use super::{Decoder, oversized_batches};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchError, BatchHeader, scan_records};
use purlin_base::types::memory::MemoryBudget;
use purlin_settings::broker::MEMORY_BYTES;

/// The most memory that one produced batch may need on this node.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchSizeLimits {
    /// The largest batch in bytes for a partition with one replica.
    pub(super) single: usize,
    /// The largest batch in bytes for a partition with several replicas.
    pub(super) replicated: usize,
}

impl BatchSizeLimits {
    /// Derives the limits from the node's memory budget.
    pub(super) fn within(budget: MemoryBudget) -> Self {
        let bytes = usize::try_from(budget.bytes()).unwrap_or(usize::MAX);
        Self { single: bytes / 3, replicated: bytes / 32 * 7 }
    }

    /// Refuses a batch of which only the header is left, because its records were discarded for
    /// lack of memory while the request was read from the socket.
    pub(super) fn check_not_dropped(self, batch: &[u8]) -> Result<(), ProduceFailure> {
        match oversized_batches::original_bytes(batch) {
            None => Ok(()),
            Some(bytes) if bytes > self.single => Err(too_large(bytes, self.single)),
            Some(_) => Err(ProduceFailure {
                message: Some(format!(
                    "this request's batches together are too large for {MEMORY_BYTES}; send this one again"
                )),
                ..ErrorCode::RequestTimedOut.into()
            }),
        }
    }

    /// Refuses a batch if its size plus the window that its decompression needs exceeds the limit.
    pub(super) async fn check(
        self,
        batch: &[u8],
        is_replicated: impl FnOnce() -> bool,
        decoder: Decoder<'_>,
    ) -> Result<(), ProduceFailure> {
        let bytes = oversized_batches::original_bytes(batch).unwrap_or(batch.len());
        let codec = BatchHeader::parse(batch).and_then(|header| header.compression());
        let window = codec.map_or(0, |codec| codec.window_bytes(&batch[BatchHeader::SIZE..]));
        let needed = bytes.saturating_add(window);
        if needed > self.replicated {
            let max = if is_replicated() { self.replicated } else { self.single };
            let bytes_left = max.checked_sub(bytes).ok_or_else(|| too_large(bytes, max))?;
            // A large declared window is not enough to refuse the batch, because a streaming
            // compressor declares its window before it knows the input's size. So the batch is
            // decompressed to see whether its records really exceed the remaining memory.
            let exceeds_bytes_left =
                |_| matches!(scan_records(batch, bytes_left, drop), Err(BatchError::TooLarge(_)));
            if window > bytes_left && Box::pin(decoder.run(exceeds_bytes_left, |_| false)).await {
                return Err(too_large(needed, max));
            }
        }
        self.check_not_dropped(batch)
    }
}

/// The refusal of a batch that needs `bytes` of memory when `max` are allowed.
fn too_large(bytes: usize, max: usize) -> ProduceFailure {
    let message = format!(
        "the batch needs {bytes} bytes of memory, and this node's budget allows {max}; \
         send smaller batches, or raise {MEMORY_BYTES} to {}MiB on every node",
        bytes.saturating_mul(5).div_ceil(1024 * 1024)
    );
    ProduceFailure { message: Some(message), ..ErrorCode::MessageTooLarge.into() }
}
