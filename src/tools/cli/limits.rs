//! The limits that this crate uses.

/// The most partitions in one reassignment request.
pub const REASSIGNMENTS_PER_REQUEST_MAX: usize = 1_000;
