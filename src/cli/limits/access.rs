//! Limits of ACLs, users, quotas and the audit log.

pub(crate) use purlin_console::limits::access::PASSWORD_BYTES_MAX;
pub(crate) use purlin_security::limits::access::SCRAM_ITERATIONS;
