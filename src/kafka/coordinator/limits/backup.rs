//! Time limits of backups to object storage. The catalog is the service that saves the cluster's
//! state there. A restore point is one consistent state that it saves, for which transaction
//! commits are paused briefly.

/// How long the catalog waits for a page of offsets or schemas.
pub const CATALOG_CALL_MS: u64 = 2_000;

/// How long a restore point waits for the transaction commits that are under way. It must stay
/// below 3 s, because the catalog's request for the pause times out then.
pub(crate) const DRAIN_MS_MAX: u64 = 2_500;

/// How long a restore point can hold back new commits, including `DRAIN_MS_MAX`.
pub(crate) const PAUSE_MS_MAX: u64 = 4_000;
