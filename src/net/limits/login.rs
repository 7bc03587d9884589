//! Bounds of listeners, TLS and SASL.

pub(crate) use purlin_security::limits::login::CREDENTIAL_BYTES_MAX;

/// Client listeners of one node.
pub(crate) const LISTENERS_MAX: usize = 16;

/// Bytes of a frame before authentication (`sasl.server.max.receive.size`).
pub(crate) const LOGIN_FRAME_BYTES_MAX_DEFAULT: usize = 32 * 1024;

/// Delay of the response to a failed login (`connection.failed.authentication.delay.ms`).
pub(crate) const LOGIN_FAILURE_DELAY_MS_DEFAULT: u64 = 100;

const _: () = assert!(3 * CREDENTIAL_BYTES_MAX < LOGIN_FRAME_BYTES_MAX_DEFAULT);
