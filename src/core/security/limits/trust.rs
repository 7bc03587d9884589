//! Limits of certificates and join tokens.

const DAY_S: i64 = 24 * 60 * 60;

/// Lifetime of a built-in CA.
pub const CA_LIFETIME_S: i64 = 3_650 * DAY_S;

/// Default lifetime of a node certificate. It is renewed after two thirds of it.
pub const CERTIFICATE_LIFETIME_S: i64 = 90 * DAY_S;

/// Certificates are valid from this long before they are issued, for clocks that lag.
pub(crate) const BACKDATE_S: i64 = DAY_S;

/// How long a request waits for its turn at a password check.
pub const ADMIN_LOGIN_WAIT_MS_MAX: u64 = 5_000;
