//! Limits of ACLs, users, quotas and the audit log.

pub(crate) use purlin_security::limits::access::SCRAM_ITERATIONS;

/// Bytes of a password that `purlin user` sets.
pub const PASSWORD_BYTES_MAX: usize = 1024;
