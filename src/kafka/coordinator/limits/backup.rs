//! Time limits of backups to object storage. The catalog is the service that saves the cluster's
//! state there. A restore point is one consistent state that it saves, for which transaction
//! commits are paused briefly.

/// How long the catalog waits for a page of offsets or schemas.
pub const CATALOG_CALL_MS: u64 = 2_000;

/// How long a restore point waits for the transaction commits that are under way. This is below the
/// 3 s after which the call that requests the pause times out.
pub(crate) const DRAIN_MS_MAX: u64 = 2_500;

/// How long a restore point can hold back new commits, including `DRAIN_MS_MAX`.
pub(crate) const PAUSE_MS_MAX: u64 = 4_000;
