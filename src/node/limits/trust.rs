//! Limits of certificates and join tokens.

use purlin_security::limits::trust::{ADMIN_LOGIN_WAIT_MS_MAX, CERTIFICATE_LIFETIME_S};

const DAY_S: i64 = 24 * 60 * 60;

/// A CA that expires sooner than this is reported in the log.
pub(crate) const CA_WARNING_S: i64 = 180 * DAY_S;

/// The longest lifetime of a join token.
pub const TOKEN_LIFETIME_S_MAX: i64 = 30 * DAY_S;

/// How long a connection to a secure admin port may last without a response: idle, or with an
/// incomplete request.
pub(crate) const ADMIN_SILENCE_MS_MAX: u64 = 30_000;

const _: () = assert!(CERTIFICATE_LIFETIME_S < CA_WARNING_S);
const _: () = assert!(
    purlin_console::limits::console::REQUEST_MS_MAX + ADMIN_LOGIN_WAIT_MS_MAX
        < ADMIN_SILENCE_MS_MAX
);
