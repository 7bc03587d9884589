//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Offsets that are skipped at most for a corrupt last batch, whose record count is unverified.
pub(crate) const CORRUPT_BATCH_OFFSETS_MAX: i64 = 1 << 20;

/// Newest bytes of a log that recovery writes again, in case an earlier fsync of them failed.
pub(crate) const RESYNC_BYTES_MAX: u64 = 2 * super::RECOVERY_POINT_BYTES;
