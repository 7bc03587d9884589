//! Limits of ACLs, users, quotas and the audit log.

/// Items that one request may create, change or delete, as in Kafka.
pub const CHANGES_PER_REQUEST_MAX: usize = 10_000;
