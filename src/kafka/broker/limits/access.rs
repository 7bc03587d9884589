//! Limits of ACLs, users, quotas and the audit log.

/// The most stored group memberships of a cluster, which is as many as a mirror can keep notes of.
pub(crate) const MEMBERSHIPS_MAX: usize = purlin_metadata::state::mirror::NOTES_MAX;
