//! Limits of ACLs, users, quotas and the audit log.

/// Bytes of a password that `purlin user` sets.
pub const PASSWORD_BYTES_MAX: usize = 1024;
