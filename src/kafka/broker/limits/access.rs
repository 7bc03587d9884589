//! Limits of ACLs, users, quotas and the audit log.

/// Stored memberships of a cluster. A mirror can remember as many as those that it has added.
pub(crate) const MEMBERSHIPS_MAX: usize = purlin_metadata::state::mirror::NOTES_MAX;
