//! Limits of ACLs, users, quotas and the audit log.

pub(crate) use purlin_security::limits::access::SCRAM_ITERATIONS;
pub(crate) use purlin_server::limits::access::PASSWORD_BYTES_MAX;
