//! Bounds of reads without a quorum.

/// Milliseconds between two checks for a silent controller.
pub(crate) const CHECK_MS: u64 = 100;

/// Milliseconds for which a request waits to learn whether the quorum is lost.
pub(crate) const SETTLE_MS_MAX: u64 = 2_500;

/// Milliseconds between two probes of the other nodes while no controller responds.
pub(crate) const PROBE_INTERVAL_MS: u64 = 500;

/// Milliseconds that a consumer may wait at a read-only node's end before it is referred elsewhere.
pub(crate) const END_LINGER_MS: u64 = 2_000;

/// Milliseconds for which a referral stays in a connection's Metadata responses.
pub(crate) const REFERRAL_MS: u64 = 500;

/// Milliseconds between two records of the high watermarks, at least.
pub(crate) const WATERMARKS_MS_MIN: u64 = 100;

/// The pause between two records is at least this multiple of the time that collecting them took.
pub(crate) const WATERMARKS_PAUSE_FACTOR: u32 = 100;

/// That pause is at most one second, or one for every this many partitions.
pub(crate) const WATERMARKS_PER_SECOND_MAX: u64 = 10_000;

/// Milliseconds that the client waits for other brokers after metadata from a read-only node.
pub(crate) const CLIENT_SEARCH_MS: u64 = 1_000;

/// Milliseconds between two such searches.
pub(crate) const CLIENT_SEARCH_PAUSE_MS: u64 = 2_000;
