//! Bounds of disk monitoring, stall detection and health reports.

/// Producers per partition whose rejected batch is remembered.
pub(crate) const REJECTED_PRODUCERS_MAX: usize = 1_000;
