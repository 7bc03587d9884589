//! Bounds of disk monitoring, stall detection and health reports.

/// Rejected batches that one shard remembers at least. It holds at most twice as many.
pub(crate) const REJECTED_BATCHES_KEPT: usize = 2_048;

/// Shards of a node's rejected batches, by producer id.
pub(crate) const REJECTED_SHARDS: usize = 16;

/// Milliseconds after an election or an outage in which a batch may still go to the wrong node.
pub(crate) const REROUTING_MS: i64 = 30_000;

/// Times that a batch waits for an earlier one of a producer that the log does not know. That one
/// may instead have expired, and some clients retry only three times.
pub(crate) const UNKNOWN_PRODUCER_HOLDS: usize = 2;
