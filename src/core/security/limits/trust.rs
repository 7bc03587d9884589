//! Limits of certificates and join tokens.

const DAY_S: i64 = 24 * 60 * 60;

/// Lifetime of a built-in CA.
pub const CA_LIFETIME_S: i64 = 3_650 * DAY_S;

/// Default lifetime of a node certificate. It is renewed after two thirds of it.
pub const CERTIFICATE_LIFETIME_S: i64 = 90 * DAY_S;

/// Certificates are valid from this long before they are issued, for clocks that lag.
pub(crate) const BACKDATE_S: i64 = DAY_S;

/// The shortest pre-shared secret.
pub(crate) const CLUSTER_SECRET_CHARS_MIN: usize = 16;

/// PBKDF2 iterations that slow down guessing a pre-shared secret from a captured proof.
pub(crate) const CLUSTER_SECRET_ITERATIONS: u32 = 100_000;

/// Bytes of an `Authorization` header.
pub(crate) const ADMIN_AUTHORIZATION_BYTES_MAX: usize = 8 * 1024;

/// Password checks of the admin port that run at once.
pub(crate) const ADMIN_LOGINS_MAX: usize = 2;

/// How long a request waits for its turn at a password check.
pub const ADMIN_LOGIN_WAIT_MS_MAX: u64 = 5_000;

/// How long the verdict on a password is remembered.
pub(crate) const ADMIN_LOGIN_CACHE_MS: u64 = 60_000;

/// Verified passwords that are remembered.
pub(crate) const ADMIN_LOGINS_CACHED_MAX: usize = 256;
