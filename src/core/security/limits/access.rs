//! Limits of ACLs, users, quotas and the audit log.

use std::ops::RangeInclusive;

/// Bytes of a stored resource name, principal, user name or client id.
pub const NAME_BYTES_MAX: usize = 1024;

/// Kafka's range of SCRAM iteration counts. The lowest is the default.
pub const SCRAM_ITERATIONS: RangeInclusive<u32> = 4096..=16_384;

/// Bytes of a SCRAM salt.
pub(crate) const SALT_BYTES_MAX: usize = 256;

/// Milliseconds of its quota that a new client may use at once.
pub(crate) const QUOTA_BURST_MS: u64 = 1000;

/// Milliseconds of an unused byte or request quota that a client saves beyond that. Together they are
/// the ten seconds that Kafka lets an idle client use at once.
pub(crate) const QUOTA_SAVINGS_MS: u64 = 9000;

/// The burst of controller mutations, where Kafka allows eleven seconds' worth.
pub(crate) const MUTATION_BURST_MS: u64 = 11_000;

/// Longest delay of a throttled client, in milliseconds. Further debt is forgiven.
pub(crate) const THROTTLE_MS_MAX: u64 = 300_000;

/// The same for the request quota, so that one slow request does not expire group sessions.
pub(crate) const REQUEST_THROTTLE_MS_MAX: u64 = 1000;

/// Quota owners that a node meters separately.
pub(crate) const METERS_MAX: usize = 65_536;

/// Audit lines per second for denials, and as many for failed logins.
pub(crate) const AUDIT_LINES_PER_SECOND_MAX: u32 = 100;

/// Characters of one field of an audit line.
pub(crate) const AUDIT_TEXT_CHARS_MAX: usize = 4096;

/// Groups that are taken from one token. A token with more counts as one that omits some.
pub(crate) const TOKEN_GROUPS_MAX: usize = 1024;

/// Bytes of their names together. They must fit into the frame that opens a stream in a tunnel.
pub(crate) const TOKEN_GROUP_BYTES_MAX: usize = 40 * 1024;
