//! Limits of metrics and change logs.

pub(crate) use purlin_coordinator::limits::metrics::LOGGED_CHANGES_MAX;

/// Series of one metric whose labels users choose. Beyond that, the smallest values are left out.
pub(crate) const SERIES_MAX: usize = 10_000;
