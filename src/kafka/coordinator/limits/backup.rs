//! Bounds of backup and restore.

/// How long the catalog waits for a page of offsets or schemas.
pub const CATALOG_CALL_MS: u64 = 2_000;

/// How long it waits for a shard that is loading.
pub(crate) const CATALOG_LOAD_WAIT_MS: u64 = 20;

/// Bytes of offsets that it reads under a shard's lock at a time.
pub(crate) const CATALOG_PAGE_BYTES: usize = 256 * 1024;

/// How long a restore point waits for the commits that are under way. Its call ends after 3 s.
pub(crate) const DRAIN_MS_MAX: u64 = 2_500;

/// How long it can hold back new ones, including that wait.
pub(crate) const PAUSE_MS_MAX: u64 = 4_000;
