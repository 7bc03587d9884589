//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Record bytes in one response to a repair request, unless one batch is larger.
pub(crate) const REPAIR_READ_BYTES_MAX: usize = 1024 * 1024;

/// What opening a segment counts for against the scrub rate, so that many small logs are paced too.
pub(crate) const SCRUB_SEGMENT_COST_BYTES: u64 = 64 * 1024;

/// Bytes above the high watermark that a replica verifies before it reports for an election.
pub(crate) const ELECTION_VERIFY_BYTES_MAX: usize = 64 * 1024 * 1024;
