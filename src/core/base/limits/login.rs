//! The limit on SASL logins that several crates share.

/// The most requests of one login: two ApiVersions, the handshake and the mechanism's steps.
pub const LOGIN_REQUESTS_MAX: u32 = 8;
