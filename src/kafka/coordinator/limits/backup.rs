//! Bounds of backup and restore.

/// How long the catalog waits for a page of offsets or schemas.
pub const CATALOG_CALL_MS: u64 = 2_000;

/// How long a restore point waits for the commits that are under way. Its call ends after 3 s.
pub(crate) const DRAIN_MS_MAX: u64 = 2_500;

/// How long a restore point can hold back new commits, including `DRAIN_MS_MAX`.
pub(crate) const PAUSE_MS_MAX: u64 = 4_000;
