//! Bounds of listeners, TLS and SASL.

use purlin_security::limits::login::{LOGIN_FAILURE_INTERVAL_MS, OAUTH_REQUEST_MS_MAX};

/// Time from accepting a connection until it has authenticated, the TLS handshake included.
pub(crate) const LOGIN_MS_MAX: u64 = 10_000;

/// Refusals that a listener delays for one address, until the allowed rate of failed logins has
/// capacity for them. This many clients can retry an outdated password without delaying a valid
/// login.
pub(crate) const LOGIN_REFUSALS_DELAYED_MAX: u32 = 80;

/// Time that a login of a throttled address waits for its turn.
pub(crate) const LOGIN_THROTTLE_MS_MAX: u64 = 5_000;

const _: () = assert!(LOGIN_THROTTLE_MS_MAX < LOGIN_MS_MAX && OAUTH_REQUEST_MS_MAX < LOGIN_MS_MAX);
// Clients wait 30 s for a login.
const _: () = assert!(LOGIN_REFUSALS_DELAYED_MAX as u64 * LOGIN_FAILURE_INTERVAL_MS < 20_000);
