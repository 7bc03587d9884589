//! Bounds of reads without a quorum.

/// Milliseconds that the client waits for other brokers after metadata from a read-only node.
pub(crate) const CLIENT_SEARCH_MS: u64 = 1_000;

/// Milliseconds between two such searches.
pub(crate) const CLIENT_SEARCH_PAUSE_MS: u64 = 2_000;
