//! Limits of the schema registry's client.

/// Milliseconds for one HTTP connection, with its TLS handshake.
pub(crate) const CONNECT_MS_MAX: u64 = 5_000;

/// Milliseconds for one request to one node, which itself waits up to 10 s through a failover.
pub(crate) const ATTEMPT_MS_MAX: u64 = 15_000;

/// Milliseconds for which a request is retried while no node can be reached.
pub(crate) const REACH_MS_MAX: u64 = 3_000;

/// The same while nodes report a passing failure.
pub(crate) const RETRY_MS_MAX: u64 = 40_000;

/// Milliseconds before the first retry.
pub(crate) const BACKOFF_MS: u64 = 100;

/// Bytes of one HTTP response.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Subjects in a listing.
pub(crate) const SUBJECTS_MAX: usize = 1_000_000;

/// A listing with fewer names is taken to be complete.
pub(crate) const SHORT_LIST_MAX: usize = 1_000;

/// Requests in flight while a listing or an import reads many subjects.
pub const READS_MAX: usize = 8;

/// Parsed schemas that one client keeps. The oldest makes way.
pub(crate) const CACHED_SCHEMAS_MAX: usize = 1_000;

/// Bytes of their texts, with those of their references.
pub(crate) const CACHED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Ids whose failed look-up is remembered, so that each record does not cost a request.
pub(crate) const CACHED_MISSES_MAX: usize = 1_000;

/// Milliseconds for which it is remembered.
pub(crate) const MISS_AGE_MS: u64 = 5_000;

/// Bytes of schemas that an import holds of one registry.
pub(crate) const IMPORT_BYTES_MAX: usize = 1024 * 1024 * 1024;

const _: () = assert!(REACH_MS_MAX < ATTEMPT_MS_MAX && 2 * ATTEMPT_MS_MAX < RETRY_MS_MAX);
