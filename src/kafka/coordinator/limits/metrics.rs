//! Limits of metrics and change logs.

/// Changes of one kind that one metadata update logs one by one. The rest are counted.
pub const LOGGED_CHANGES_MAX: usize = 50;
