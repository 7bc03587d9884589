//! Bounds of disk monitoring, stall detection and health reports.

/// Rejected batches that one shard remembers at least. It holds at most twice as many.
pub(crate) const REJECTED_BATCHES_KEPT: usize = 2_048;

/// Shards of a node's rejected batches, by producer id.
pub(crate) const REJECTED_SHARDS: usize = 16;
