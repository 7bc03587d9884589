//! Limits of ACLs, users, quotas and the audit log.

use std::ops::RangeInclusive;

/// Bytes of a stored resource name, principal, user name or client id.
pub(crate) const NAME_BYTES_MAX: usize = 1024;
/// ACLs of a cluster.
pub(crate) const ACLS_MAX: usize = 100_000;
/// SCRAM credentials of a cluster. A user has one per mechanism.
pub(crate) const CREDENTIALS_MAX: usize = 100_000;
/// Quota values of a cluster.
pub(crate) const QUOTAS_MAX: usize = 100_000;
/// Items that one request may create, change or delete, as in Kafka.
pub(crate) const CHANGES_PER_REQUEST_MAX: usize = 10_000;
/// Kafka's range of SCRAM iteration counts. The lowest is the default.
pub(crate) const SCRAM_ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
/// Bytes of a password that `purlin user` sets.
pub(crate) const PASSWORD_BYTES_MAX: usize = 1024;
/// Bytes of a SCRAM salt.
pub(crate) const SALT_BYTES_MAX: usize = 256;

/// Milliseconds of its quota that an idle client may use at once.
pub(crate) const QUOTA_BURST_MS: u64 = 1000;
/// The same for controller mutations, where Kafka allows eleven seconds' worth.
pub(crate) const MUTATION_BURST_MS: u64 = 11_000;
/// Longest delay of a throttled client, in milliseconds. Further debt is forgiven.
pub(crate) const THROTTLE_MS_MAX: u64 = 300_000;
/// The same for the request quota, so that one slow request does not expire group sessions.
pub(crate) const REQUEST_THROTTLE_MS_MAX: u64 = 1000;
/// Milliseconds of its quota that one fetch may return.
pub(crate) const FETCH_SHARE_MS: u64 = 250;
/// Debt in milliseconds beyond which a fetch gets no records. Below it, the connections of one owner
/// take turns.
pub(crate) const FETCH_DEBT_MS_MAX: u64 = 2000;
/// Longest wait of a new connection for its quota, in milliseconds. Beyond it, it is closed.
pub(crate) const CONNECTION_DELAY_MS_MAX: u64 = 1000;
/// Quota owners that a node meters separately.
pub(crate) const METERS_MAX: usize = 65_536;

/// Audit lines per second for denials, and as many for failed logins.
pub(crate) const AUDIT_LINES_PER_SECOND_MAX: u32 = 100;
/// Characters of one field of an audit line.
pub(crate) const AUDIT_TEXT_CHARS_MAX: usize = 4096;

const _: () = assert!(
    CHANGES_PER_REQUEST_MAX * (3 * NAME_BYTES_MAX + 64) <= super::METADATA_ENTRY_BYTES_MAX,
    "a request fits into one Raft entry"
);
