//! Bounds of transactions.

/// Producers per partition whose first batch is remembered while it awaits verification.
pub(crate) const AWAITED_PRODUCERS_MAX: usize = 1024;
