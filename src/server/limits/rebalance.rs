//! Bounds of rebalancing.

/// Milliseconds between two checks of directories whose replicas moved while the node was down.
pub(crate) const LEFTOVER_CHECK_MS: u64 = 2_000;

/// Milliseconds between two measurements of a node's disk.
pub(crate) const DISK_MEASURE_MS: u64 = 1_000;

/// Milliseconds that a joining node waits for another to respond at its own advertised rpc address.
pub(crate) const TAKEN_ADDRESS_CHECK_MS_MAX: u64 = 1_000;
