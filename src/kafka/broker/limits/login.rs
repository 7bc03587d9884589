//! Bounds of listeners, TLS and SASL.

use purlin_security::limits::login::{LOGIN_FAILURE_INTERVAL_MS, OAUTH_REQUEST_MS_MAX};

/// Time from accepting a connection until it has authenticated, the TLS handshake included.
pub(crate) const LOGIN_MS_MAX: u64 = 10_000;

/// The most refusals that are held back at once for one address. The refusal of a failed login is
/// held back until it fits into the address's allowed rate of failures, which slows that client's
/// retries. So this many clients at one address can keep retrying an outdated password before the
/// address is throttled, which would delay valid logins too.
pub(crate) const LOGIN_REFUSALS_DELAYED_MAX: u32 = 80;

/// The longest time that a login waits for its turn, if its address is throttled for failed logins.
pub(crate) const LOGIN_THROTTLE_MS_MAX: u64 = 5_000;

const _: () = assert!(LOGIN_THROTTLE_MS_MAX < LOGIN_MS_MAX && OAUTH_REQUEST_MS_MAX < LOGIN_MS_MAX);
// The longest delay of a refusal must stay well below the 30 s that clients wait for a login.
const _: () = assert!(LOGIN_REFUSALS_DELAYED_MAX as u64 * LOGIN_FAILURE_INTERVAL_MS < 20_000);
