//! Limits of metrics and change logs.

/// The most changes that get a log line of their own, for each kind of change in a metadata update,
/// and for each batch of group records.
pub const LOGGED_CHANGES_MAX: usize = 50;
