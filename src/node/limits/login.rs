//! Bounds of listeners, TLS and SASL.

pub(crate) use purlin_security::limits::login::JWKS_REFRESH_MS_MIN;

/// Time between two checks of certificate files for changes.
pub(crate) const CERTIFICATE_CHECK_MS: u64 = 2_000;
