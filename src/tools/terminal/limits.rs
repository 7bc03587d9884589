//! The limits that this crate uses.

/// The most chunks of records that may queue between the reader of `purlin produce` and its
/// producer or checking threads.
pub const CLI_QUEUED_CHUNKS_MAX: usize = 4;

/// The record size above which `purlin produce` fetches the topic's size limit before sending.
pub const CLI_LARGE_RECORD_BYTES: usize = 64 * 1024;

/// Write buffer of `purlin consume`.
pub const CLI_WRITE_BUFFER_BYTES: usize = 256 * 1024;
