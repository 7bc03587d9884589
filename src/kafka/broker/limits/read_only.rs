//! Bounds of reads without a quorum.

/// Milliseconds between two checks for a silent controller.
pub const CHECK_MS: u64 = 100;

/// Milliseconds for which a request waits to learn whether the quorum is lost.
pub(crate) const SETTLE_MS_MAX: u64 = 2_500;

/// Milliseconds that a consumer may wait at a read-only node's end before it is referred elsewhere.
pub(crate) const END_LINGER_MS: u64 = 2_000;
