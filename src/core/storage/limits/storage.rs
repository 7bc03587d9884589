//! Limits of recovery.

/// When a log's last batch is corrupt, recovery skips the offsets that its header claims, so that
/// they are not assigned again. The header may be corrupt too, so recovery skips at most this many
/// offsets.
pub(crate) const CORRUPT_BATCH_OFFSETS_MAX: i64 = 1 << 20;

/// Recovery rewrites a log's unflushed bytes, in case an earlier fsync of them failed. It works
/// from the newest segment back, and begins no further segment after this many bytes.
pub(crate) const RESYNC_BYTES_MAX: u64 = 2 * super::RECOVERY_POINT_BYTES;
