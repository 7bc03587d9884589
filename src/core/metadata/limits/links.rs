//! Bounds of link monitoring and relaying. Spans are counted in pings, so that a paused process
//! does not take its own pause for a broken link.

/// Milliseconds for which the broken links must be unchanged before leaders move.
pub(crate) const SETTLE_MS: u64 = 500;
