//! Limits of the schema registry's server.

/// A request's body. JSON escapes can make a schema several times as large.
pub(crate) const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A response's body. It must fit a frame between nodes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 24 * 1024 * 1024;

/// A request, with its retries through a failover.
pub(crate) const REQUEST_MS_MAX: u64 = 10_000;

/// The pause between two attempts to reach the leader.
pub(crate) const RETRY_MS: u64 = 50;

/// A node's calls to the leader at once: this many reads, writes, and lookups for validation.
pub(crate) const CALLS_MAX: usize = 16;

/// Threads that parse and compare schemas for one user, and as many again for listings.
pub(crate) const COMPUTATIONS_MAX: usize = 2;

/// Reasons in one compatibility result.
pub(crate) const MESSAGES_MAX: usize = 20;

/// HTTP connections. A new one replaces the one that was idle longest.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;

/// The request line and headers. Each connection may buffer this much.
pub(crate) const HEAD_BYTES_MAX: usize = 56 * 1024;

/// A batch that is decompressed for validation.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 64 * 1024 * 1024;
