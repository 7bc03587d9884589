//! Limits of ACLs, users, quotas and the audit log.

/// ACLs of a cluster.
pub(crate) const ACLS_MAX: usize = 100_000;

/// SCRAM credentials of a cluster. A user has one per mechanism.
pub(crate) const CREDENTIALS_MAX: usize = 100_000;

/// Stored memberships of a cluster. A mirror can remember as many as those that it has added.
pub(crate) const MEMBERSHIPS_MAX: usize = purlin_metadata::state::mirror::NOTES_MAX;

/// Quota values of a cluster.
pub(crate) const QUOTAS_MAX: usize = 100_000;

/// Milliseconds of its quota that one fetch may return.
pub(crate) const FETCH_SHARE_MS: u64 = 250;

/// Debt in milliseconds beyond which a fetch gets no records. Below it, the connections of one owner
/// take turns.
pub(crate) const FETCH_DEBT_MS_MAX: u64 = 2000;

/// Longest wait of a new connection for its quota, in milliseconds. Beyond it, it is closed.
pub(crate) const CONNECTION_DELAY_MS_MAX: u64 = 1000;
