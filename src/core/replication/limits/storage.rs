//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Record bytes in one response to a repair request, unless one batch is larger.
pub(crate) const REPAIR_READ_BYTES_MAX: usize = 1024 * 1024;
