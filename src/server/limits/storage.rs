//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Time between two checks for partitions that need repair, a flush retry or reopening.
pub(crate) const REPAIR_INTERVAL_MS: u64 = 500;

/// Partitions that such a check covers per interval. With more, it comes less often.
pub(crate) const REPAIR_PARTITIONS_PER_INTERVAL: usize = 2_000;

/// Time between two syncs of `durable-offsets`: how far it can lag after a power loss.
pub(crate) const DURABLE_OFFSETS_SYNC_MS: u64 = 1_000;

/// Time from a node's start to its first scrub pass, and the shortest pause between passes.
pub(crate) const SCRUB_PAUSE_MS_MIN: u64 = 15_000;

/// The pause after a scrub pass, as a multiple of the time that the pass took.
pub(crate) const SCRUB_PAUSE_FACTOR: u32 = 10;

/// With more partitions, the entries of removed ones are not looked for at every such sync.
pub(crate) const PRUNE_PARTITIONS_PER_ROUND: u64 = 2_000;

/// Rounds of [`REPAIR_INTERVAL_MS`] between two counts of the disk space that logs have set aside,
/// while there is little of it.
pub(crate) const UNUSED_COUNT_ROUNDS: u64 = 120;
