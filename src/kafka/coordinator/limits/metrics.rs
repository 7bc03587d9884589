//! Limits of metrics and change logs.

/// Changes of one kind that one metadata update logs one by one. The rest are counted.
pub const LOGGED_CHANGES_MAX: usize = 50;

/// Members that the log line of a rebalance names.
pub(crate) const LOGGED_MEMBERS_MAX: usize = 10;

/// Bytes of a group name or client id that a log line shows.
pub(crate) const LOGGED_NAME_BYTES_MAX: usize = 256;
