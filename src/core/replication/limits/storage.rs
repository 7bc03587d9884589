//! Bounds the memory that a replica spends on repairing another replica's log.

/// Record bytes in one response to a repair request, unless one batch is larger.
pub(crate) const REPAIR_READ_BYTES_MAX: usize = 1024 * 1024;
