//! Bounds of reads without a quorum.

pub(crate) use purlin_broker::limits::read_only::CHECK_MS;

/// Milliseconds between two probes of the other nodes while no controller responds.
pub(crate) const PROBE_INTERVAL_MS: u64 = 500;

/// Milliseconds between two records of the high watermarks, at least.
pub(crate) const WATERMARKS_MS_MIN: u64 = 100;

/// The pause between two records is at least this multiple of the time that collecting them took.
pub(crate) const WATERMARKS_PAUSE_FACTOR: u32 = 100;

/// That pause is at most one second, or one for every this many partitions.
pub(crate) const WATERMARKS_PER_SECOND_MAX: u64 = 10_000;
