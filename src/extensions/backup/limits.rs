//! Bounds of backup and restore.

/// Record bytes in one request or response, unless a single batch is larger.
pub(crate) const REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// A chunk file is closed at this size. An interrupted backup loses its open chunks.
pub(crate) const CHUNK_BYTES: u64 = 64 * 1024 * 1024;

/// Bytes that are read from a chunk file at a time.
pub(crate) const READ_BYTES: usize = 1024 * 1024;

/// Largest manifest that is read or written.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// How long one attempt waits for the markers of a commit that preceded the backup.
pub(crate) const COMMIT_WAIT_MS: u64 = 10_000;

/// How long a backup waits for running redrives, and the pause between two checks of them.
pub(crate) const REDRIVE_WAIT: std::time::Duration = std::time::Duration::from_secs(120);
pub(crate) const REDRIVE_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

/// How often a tier's catalog or head is read while a live cluster keeps replacing it.
pub(crate) const LIVE_READ_ATTEMPTS: u32 = 8;
