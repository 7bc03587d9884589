//! The limits that this crate uses.

/// Bytes that `purlin produce` reads at once.
pub const CLI_READ_BYTES: usize = 128 * 1024;

/// Records that `purlin produce` hands from its reader to its producer at once.
pub const CLI_RECORDS_PER_HANDOVER: usize = 1024;

/// Bytes of such records.
pub const CLI_BYTES_PER_HANDOVER: usize = 256 * 1024;

/// Such handovers that may wait.
pub const CLI_HANDOVERS_MAX: usize = 4;

/// Threads on which `purlin produce` checks a file.
pub(crate) const CLI_CHECK_THREADS_MAX: usize = 4;

/// Bytes of a record from a pipe, above which `purlin produce` asks for the topic's limit first.
pub(crate) const CLI_LARGE_RECORD_BYTES: usize = 64 * 1024;

/// How long `purlin produce` waits to learn whether a topic has a schema.
pub(crate) const CLI_SUBJECT_LOOKUP_MS: u64 = 2_000;

/// Write buffer of `purlin consume`.
pub const CLI_WRITE_BUFFER_BYTES: usize = 256 * 1024;
