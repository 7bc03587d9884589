//! Limits of recovery.

/// The most offsets that are skipped for a corrupt last batch, whose record count is unverified.
pub(crate) const CORRUPT_BATCH_OFFSETS_MAX: i64 = 1 << 20;

/// Recovery rewrites a log's unflushed bytes, in case an earlier fsync of them failed. It works
/// from the newest segment back, and begins no further segment after this many bytes.
pub(crate) const RESYNC_BYTES_MAX: u64 = 2 * super::RECOVERY_POINT_BYTES;
