//! Bounds of link monitoring and relaying. Spans are counted in pings, so that a paused process
//! does not take its own pause for a broken link.

/// Milliseconds for which the broken links must be unchanged before leaders move.
pub(crate) const SETTLE_MS: u64 = 500;

/// Milliseconds for which a controller that misses most voters' heartbeats fences nobody by timeout.
/// It learns within that time whether they can connect to it.
pub(crate) const FENCING_HOLD_MS_MAX: u64 = 6_000;
