//! The timing of the controller's reaction to broken links.

/// Milliseconds for which the broken links must be unchanged before leaders move.
pub(crate) const SETTLE_MS: u64 = 500;
