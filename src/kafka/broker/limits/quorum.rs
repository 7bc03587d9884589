//! Bounds of quorum fault handling and of connection budgets.

/// Bytes of a request that are budgeted ahead of their arrival.
pub(crate) const FRAME_STEP_BYTES: usize = 256 * 1024;

/// Time for one such step while other requests wait for memory.
pub(crate) const FRAME_STEP_MS_MAX: u64 = 1_000;

/// Under memory pressure, a reader with more than this left must finish within [`WRITE_STEPS_MAX`].
pub(crate) const LARGE_RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// A response without records that is at most this large takes no lease, and never waits.
pub(crate) const RESPONSE_BYTES_FREE: usize = 64 * 1024;
