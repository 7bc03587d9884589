//! Bounds of disk monitoring, stall detection and health reports.

/// Milliseconds without applying a committed metadata entry after which a broker is fenced.
pub(crate) const APPLY_STALL_MS: u64 = 5_000;
