//! Time limits for the updates of the catalog, the description of the cluster in its bucket.

/// Time between two updates of the catalog, unless the upload interval is shorter.
pub(crate) const CATALOG_UPDATE_INTERVAL_MS: u64 = 5_000;

/// The longest pause between two updates, or between two attempts to store a restore point (the
/// offsets of all groups and partitions as of one moment).
pub(crate) const CATALOG_PAUSE_MS_MAX: u64 = 60_000;

/// Time without a complete update after which the catalog counts as stale.
pub(crate) const CATALOG_STALE_MS: u64 = 60_000;

const _: () = assert!(CATALOG_UPDATE_INTERVAL_MS <= CATALOG_PAUSE_MS_MAX);
