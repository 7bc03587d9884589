//! Bounds of read-only mode, in which a node without a metadata quorum still serves reads.

/// Milliseconds between two checks of whether this node has stopped hearing from the controller.
pub const CHECK_MS: u64 = 100;

/// Milliseconds for which a request waits to learn whether the quorum is lost.
pub(crate) const SETTLE_MS_MAX: u64 = 2_500;

/// Milliseconds that a consumer may wait at the end of a read-only node's log before it is sent to
/// another replica.
pub(crate) const END_LINGER_MS: u64 = 2_000;
