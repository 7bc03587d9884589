//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Bytes in a node's quarantine. The first bytes of a larger range are kept.
pub(crate) const QUARANTINE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Files in a node's quarantine.
pub(crate) const QUARANTINE_FILES_MAX: usize = 4096;

/// A batch header that claims more bytes than this is corrupt: no request could have carried it.
pub const STORED_BATCH_BYTES_MAX: usize = 2 * purlin_base::limits::REQUEST_BYTES_MAX;

/// Offsets that are skipped at most for a corrupt last batch, whose record count is unverified.
pub(crate) const CORRUPT_BATCH_OFFSETS_MAX: i64 = 1 << 20;

/// Newest rows of an unverified leader epoch checkpoint that are compared with the batches.
pub(crate) const EPOCH_ROWS_CHECKED_MAX: usize = 16;

/// Newest bytes of a log that recovery writes again, in case an earlier fsync of them failed.
pub(crate) const RESYNC_BYTES_MAX: u64 = 2 * super::RECOVERY_POINT_BYTES;

/// Distinct expiry times of tombstones and markers that a log remembers between compactions.
pub(crate) const EXPIRY_TIMES_MAX: usize = 256;

/// The unit in which a failed read is repeated: Linux fails whole pages.
pub(crate) const BAD_BLOCK_BYTES: u64 = 4096;

/// Unreadable ranges that are remembered for one file. Further ones widen the last.
pub(crate) const BAD_RANGES_MAX: usize = 64;

/// Logs whose read errors are remembered for health.
pub(crate) const READ_ERROR_LOGS_MAX: usize = 1024;
