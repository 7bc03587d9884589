//! The limits that this crate uses.

pub(crate) mod audit;
pub(crate) mod links;
pub mod trust;

/// Time between two checks of certificate files for changes.
pub(crate) const CERTIFICATE_CHECK_MS: u64 = 2_000;

/// The most partitions that are opened, closed or deleted at once.
pub const PARTITION_OPENERS_MAX: usize = 8;

/// How long a stopping node waits for its followers, and then for its clients before it closes their
/// connections.
pub const STOP_MS_MAX: u64 = 30_000;

/// How long `node init` waits for the seed nodes, its first contacts, to say whether they already
/// belong to a cluster.
pub const FOUNDING_RESPONSE_MS_MAX: u64 = 3_000;

/// The most committed offsets for which a node measures group lag.
pub const GROUP_LAG_OFFSETS_MAX: usize = 100_000;
