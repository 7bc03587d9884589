//! Principals, ACL decisions, quotas and the audit log.
