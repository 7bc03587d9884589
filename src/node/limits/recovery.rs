//! Bounds of recovery elections.

/// Interval at which a node without a controller asks its seeds who they are.
pub(crate) const DISCOVERY_MS: u64 = 300;
