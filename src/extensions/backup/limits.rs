//! Bounds of backup and restore.

/// Record bytes in one request or response, unless a single batch is larger.
pub(crate) const REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// A chunk file, which holds consecutive batches of one partition, is closed at this size. An
/// interrupted backup has to copy the records of its unclosed chunks again.
pub(crate) const CHUNK_BYTES: u64 = 64 * 1024 * 1024;

/// Bytes that are read from a chunk file at a time.
pub(crate) const READ_BYTES: usize = 1024 * 1024;

/// The largest manifest, the file that describes a backup's contents, that is read or written.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// How long one attempt to read the end offsets waits for the markers of a transaction that
/// committed before the backup.
pub(crate) const COMMIT_WAIT_MS: u64 = 10_000;

/// How long a backup waits for running redrives to end. A redrive returns the records that a share
/// group gave up on (its dead letters) to that group for another delivery.
pub(crate) const REDRIVE_WAIT: std::time::Duration = std::time::Duration::from_secs(120);
/// The pause between two checks of whether a redrive still runs.
pub(crate) const REDRIVE_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

/// A restore from tiered storage reads objects that describe the source's topics (the catalog) and
/// each partition's uploads (its head). This is the most attempts to read such an object while a
/// running source cluster keeps replacing it.
pub(crate) const LIVE_READ_ATTEMPTS: u32 = 8;
