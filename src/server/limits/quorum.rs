//! Bounds of quorum fault handling and of connection budgets.

/// Disk space that a node holds back, to free it for the metadata when the disk is full.
pub(crate) const RESERVE_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// Free space below which part of that reserve is released.
pub(crate) const RESERVE_RELEASE_BYTES: u64 = 256 * 1024;

/// Pause between two checks of the reserve.
pub(crate) const RESERVE_CHECK_MS: u64 = 1_000;
