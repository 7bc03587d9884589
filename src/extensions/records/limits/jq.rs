//! Limits of the jq filters that select records.

/// Milliseconds that a filter may run on one record.
pub(crate) const RECORD_MS_MAX: u64 = 2_000;

/// Memory of the process that runs a filter.
pub(crate) const MEMORY_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Bytes of the largest record that a filter sees. A larger one counts as failed.
pub(crate) const RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Records are queued and then filtered together. The queue is full when it holds this many bytes.
pub const CHUNK_BYTES: usize = 1024 * 1024;

/// Characters of a filter's error that are reported.
pub(crate) const CAUSE_CHARS_MAX: usize = 200;
