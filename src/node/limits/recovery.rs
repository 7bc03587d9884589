//! Bounds of recovery elections.

/// Interval at which a node without a controller asks its seeds who they are.
pub(crate) const DISCOVERY_MS: u64 = 300;

/// Interval at which the controller raises replication factors to their targets.
pub(crate) const REPLENISH_MS: u64 = 1_000;

/// It starts no more reassignments while this many partitions are moving.
pub(crate) const REPLENISH_MOVES_MAX: usize = 1_000;
