//! The limits of ACLs, users and quotas that several crates share.

/// The most items that one request may create, change or delete, as in Kafka.
pub const CHANGES_PER_REQUEST_MAX: usize = 10_000;

/// The most memberships that a cluster stores. A membership puts one user into a group that ACLs
/// can name.
pub const MEMBERSHIPS_MAX: usize = 50_000;
