//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Time between two checks for partitions that need repair, a flush retry or reopening.
pub(crate) const REPAIR_INTERVAL_MS: u64 = 500;

/// Time between two syncs of `durable-offsets`: how far it can lag after a power loss.
pub(crate) const DURABLE_OFFSETS_SYNC_MS: u64 = 1_000;

/// Time from a node's start to its first scrub pass, and the shortest pause between passes.
pub(crate) const SCRUB_PAUSE_MS_MIN: u64 = 15_000;

/// The pause after a scrub pass, as a multiple of the time that the pass took.
pub(crate) const SCRUB_PAUSE_FACTOR: u32 = 10;

/// Partitions that a periodic task looks at in its usual interval. More stretch the interval.
pub(crate) const SWEEP_PARTITIONS: u64 = 2_000;

/// The factor by which such an interval grows at most.
pub(crate) const SWEEP_STRETCH_MAX: u64 = 10;
