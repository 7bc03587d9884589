//! The limits that this crate uses.

/// Such handovers that may wait.
pub const CLI_HANDOVERS_MAX: usize = 4;

/// Bytes of a record from a pipe, above which `purlin produce` asks for the topic's limit first.
pub const CLI_LARGE_RECORD_BYTES: usize = 64 * 1024;

/// Write buffer of `purlin consume`.
pub const CLI_WRITE_BUFFER_BYTES: usize = 256 * 1024;
