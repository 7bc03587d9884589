//! Limits of the schema registry's client.

/// The timeout of one request to one node. It exceeds the 10 s for which a node may hold a request
/// during a failover.
pub(crate) const ATTEMPT_MS_MAX: u64 = 15_000;

/// Milliseconds for which a request is retried while no node can be reached.
pub(crate) const REACH_MS_MAX: u64 = 3_000;

/// Milliseconds for which a request is retried while nodes report a temporary failure.
pub(crate) const RETRY_MS_MAX: u64 = 40_000;

/// Milliseconds before the first retry.
pub(crate) const BACKOFF_MS: u64 = 100;

/// The most bytes of one HTTP response.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The most requests in flight while a listing or an import reads many subjects.
pub const READS_MAX: usize = 8;

const _: () = assert!(REACH_MS_MAX < ATTEMPT_MS_MAX && 2 * ATTEMPT_MS_MAX < RETRY_MS_MAX);
