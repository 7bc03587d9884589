//! Limits of the schema registry's server.

/// The largest request body. JSON escapes can make a schema several times as large.
pub(crate) const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The largest response body. It must fit in one RPC frame, because another node may forward the
/// response.
pub(crate) const RESPONSE_BYTES_MAX: usize = 24 * 1024 * 1024;

/// The deadline of a request, including its retries through a failover.
pub(crate) const REQUEST_MS_MAX: u64 = 10_000;

/// The pause between two attempts to reach the node that leads the registry.
pub(crate) const RETRY_MS: u64 = 50;

/// The most concurrent calls of a node to the leader, for each of reads, writes and lookups.
pub(crate) const CALLS_MAX: usize = 16;

/// The most threads that parse and compare schemas for one user. The same limit applies separately
/// to requests that list schemas.
pub(crate) const COMPUTATIONS_MAX: usize = 2;

/// The most messages with which a compatibility check explains why a schema is incompatible.
pub(crate) const MESSAGES_MAX: usize = 20;

/// The most HTTP connections. A new one replaces the one that was idle longest.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;

/// The most bytes of a request line and its headers. Each connection may buffer this much.
pub(crate) const HEAD_BYTES_MAX: usize = 56 * 1024;

/// The largest size to which a batch is decompressed for validation.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 64 * 1024 * 1024;
