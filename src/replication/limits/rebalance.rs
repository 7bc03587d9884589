//! Bounds of rebalancing.

/// Milliseconds that a throttled follower waits before it checks the rate again.
pub(crate) const THROTTLE_CHECK_MS: i64 = 1_000;
