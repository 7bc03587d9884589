//! Bounds of quorum fault handling and of connection budgets.

/// Bytes of a request that are budgeted ahead of their arrival.
pub(crate) const FRAME_STEP_BYTES: usize = 256 * 1024;

/// Time for one such step while other requests wait for memory.
pub(crate) const FRAME_STEP_MS_MAX: u64 = 1_000;

/// First capacity of a large request's buffer; typical produce requests never outgrow it.
pub(crate) const FRAME_CAPACITY_BYTES_MIN: usize = 2 * 1024 * 1024;

/// Under memory pressure, a reader with more than this left must finish within [`WRITE_STEPS_MAX`].
pub(crate) const LARGE_RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// Steps of [`FRAME_STEP_MS_MAX`], at the reader's current rate.
pub(crate) const WRITE_STEPS_MAX: usize = 4;

/// Records that a fetch may return without waiting for memory. They fit a socket's buffer.
pub(crate) const SMALL_RESPONSE_BYTES: usize = 16 * 1024;

/// A response without records that is at most this large takes no lease, and never waits.
pub(crate) const RESPONSE_BYTES_FREE: usize = 64 * 1024;

/// Idle time of a client socket before the first TCP keepalive probe.
pub(crate) const KEEPALIVE_IDLE_S: u64 = 60;

/// Time between two keepalive probes.
pub(crate) const KEEPALIVE_INTERVAL_S: u64 = 10;
