//! Bounds of disk monitoring, stall detection and health reports.

/// Milliseconds between two attempts to record the metadata version in the data directory.
pub(crate) const VERSION_RETRY_MS: u64 = 1_000;

/// Milliseconds between two comparisons of a node's metadata with the controller's.
pub(crate) const METADATA_CHECK_MS: u64 = 2_000;

/// Milliseconds that a health report waits for partition locks.
pub(crate) const PARTITION_SCAN_MS_MAX: u64 = 1_000;

/// Items that one finding names.
pub(crate) const FINDING_ITEMS_MAX: usize = 5;

/// Milliseconds between two checks of the disk.
pub(crate) const DISK_CHECK_MS: u64 = 500;

/// Milliseconds for which a bad disk must work before it counts as healthy. Each relapse doubles it.
pub(crate) const DISK_RECOVERY_MS_MIN: u64 = 2_000;

/// The limit of that doubling. A disk that stays healthy this long starts again from the minimum.
pub(crate) const DISK_RECOVERY_MS_MAX: u64 = 60_000;

/// Free bytes beyond the reserve that a full disk needs to count as healthy.
pub(crate) const DISK_HEADROOM_BYTES: u64 = 8 * 1024 * 1024;

/// Milliseconds for which an upload may be due before it counts as lagging.
pub(crate) const UPLOAD_LAG_MS_MAX: u64 = 300_000;
