//! Bounds of quorum fault handling and of connection budgets.

/// Bytes of a request that are budgeted ahead of their arrival.
pub(crate) const FRAME_STEP_BYTES: usize = 256 * 1024;

/// Time for one such step while other requests wait for memory.
pub(crate) const FRAME_STEP_MS_MAX: u64 = 1_000;

/// First capacity of a large request's buffer; typical produce requests never outgrow it.
pub(crate) const FRAME_CAPACITY_BYTES_MIN: usize = 2 * 1024 * 1024;

/// Bytes of incomplete requests on a node. The rest of the request budget covers one request that
/// finishes regardless, and 8 MiB of complete ones.
pub(crate) const INCOMPLETE_REQUEST_BYTES_MAX: usize =
    super::REQUEST_BYTES_IN_FLIGHT_MAX - super::REQUEST_BYTES_MAX - 8 * 1024 * 1024;

/// Idle time of a client socket before the first TCP keepalive probe.
pub(crate) const KEEPALIVE_IDLE_S: u64 = 60;

/// Time between two keepalive probes.
pub(crate) const KEEPALIVE_INTERVAL_S: u64 = 10;
