//! Limits of ACLs, users and quotas.
