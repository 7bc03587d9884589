//! Bounds of backup and restore.

/// Time between two updates of the catalog, unless the upload interval is shorter.
pub(crate) const CATALOG_LOOK_MS: u64 = 5_000;

/// The pause after an update is at least this multiple of its working time.
pub(crate) const CATALOG_PAUSE_FACTOR: u32 = 10;

/// The longest such pause.
pub(crate) const CATALOG_PAUSE_MS_MAX: u64 = 60_000;

/// Time without a complete update after which the catalog counts as stale.
pub(crate) const CATALOG_STALE_MS: u64 = 60_000;

/// How long a call about a restore point or the bucket may take.
pub(crate) const BUCKET_CALL_MS: u64 = 3_000;

/// Restore points hold back commits for at most one part in so many of the time, beyond this.
pub(crate) const COMMIT_PAUSE_FACTOR: u32 = 20;
pub(crate) const COMMIT_PAUSE_FREE_MS: u64 = 100;

/// Cuts in a row that are given up because a group's next records were deleted before their upload.
pub(crate) const OVERTAKEN_CUTS_MAX: u32 = 2;

/// How long a failing restore point is tried again for a node that stops. Its leaderships have just
/// moved, so the coordinators may still be loading.
pub(crate) const FLUSH_RETRY_MS: u64 = 6_000;

/// Time between two probes of a bucket that fails, and after one that found no fault of this node.
pub(crate) const PROBE_MS: u64 = 3_000;
pub(crate) const PROBE_REST_MS: u64 = 30_000;

/// Probes in a row that have to fail, or to succeed, before leaders move.
pub(crate) const PROBES_NEEDED: u32 = 2;

/// How long a replaced snapshot stays, unless the grace period is shorter.
pub(crate) const SUPERSEDED_SNAPSHOT_MS_MAX: u64 = 3_600_000;

/// Snapshots that one update of the catalog deletes.
pub(crate) const SNAPSHOT_REMOVALS_MAX: usize = 128;

const _: () = assert!(CATALOG_LOOK_MS <= CATALOG_PAUSE_MS_MAX);
