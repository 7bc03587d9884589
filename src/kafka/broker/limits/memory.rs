//! Bounds of the memory of requests that are arriving, and of responses that are being written.

/// The size of one *step*. Memory for a request is reserved one step ahead of the bytes that have
/// arrived.
pub(crate) const FRAME_STEP_BYTES: usize = 256 * 1024;

/// The time in which a client must send or read one step while others wait for memory.
pub(crate) const FRAME_STEP_MS_MAX: u64 = 1_000;

/// A response or batch above this size counts as large. Under memory pressure, a client with more
/// than this left to read must read fast enough to finish within `REMAINING_STEPS_MAX` intervals of
/// `FRAME_STEP_MS_MAX`.
pub(crate) const LARGE_RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// A response without records that is at most this large reserves no memory, and never waits.
pub(crate) const RESPONSE_BYTES_FREE: usize = 64 * 1024;
