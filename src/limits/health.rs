//! Bounds of disk monitoring, stall detection and health reports.

/// Milliseconds without applying a committed metadata entry after which a broker is fenced.
pub(crate) const APPLY_STALL_MS: u64 = 5_000;

/// Milliseconds between two attempts to record the metadata version in the data directory.
pub(crate) const VERSION_RETRY_MS: u64 = 1_000;
