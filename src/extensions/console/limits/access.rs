//! Limits for the users that the console manages.

/// The most bytes in a password that `purlin user` sets.
pub const PASSWORD_BYTES_MAX: usize = 1024;
