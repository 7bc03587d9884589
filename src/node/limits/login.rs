//! Bounds of listeners, TLS and SASL.

/// Time between two checks of certificate files for changes.
pub(crate) const CERTIFICATE_CHECK_MS: u64 = 2_000;
