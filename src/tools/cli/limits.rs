//! The limits that this crate uses.

/// Partitions whose move is asked for in one request.
pub const REASSIGNMENTS_PER_REQUEST_MAX: usize = 1_000;
