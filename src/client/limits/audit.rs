//! Bounds of what nodes compare: replicas, defaults and clocks.

/// Milliseconds that `cluster verify` tries to reach a partition's leader.
pub(crate) const LEADER_WAIT_MS: u64 = 15_000;
