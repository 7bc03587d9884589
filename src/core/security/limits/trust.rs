//! Limits of certificates and join tokens.

const DAY_S: i64 = 24 * 60 * 60;

/// Lifetime of the certificate authority (CA) that a cluster generates for its nodes.
pub const CA_LIFETIME_S: i64 = 3_650 * DAY_S;

/// Default lifetime of a node certificate. The certificate is renewed after two thirds of its
/// lifetime.
pub const CERTIFICATE_LIFETIME_S: i64 = 90 * DAY_S;

/// Certificates are valid from this long before they are issued, for clocks that lag.
pub(crate) const BACKDATE_S: i64 = DAY_S;

/// How long an HTTP login may wait for other password checks to finish before it is refused.
pub const ADMIN_LOGIN_WAIT_MS_MAX: u64 = 5_000;
