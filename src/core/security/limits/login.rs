//! Bounds of listeners, TLS and SASL.

/// Bytes of a PEM file, a secret or a JWKS document. A system CA bundle has about 200 KiB.
pub(crate) const SECURITY_FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Intermediate certificates of a peer that are searched for an issuer.
pub(crate) const CHAIN_CERTIFICATES_MAX: usize = 8;

/// Failed logins that an address may have in a burst.
pub(crate) const LOGIN_FAILURES_BURST: u32 = 20;

/// After the burst, an address gets one attempt in this time.
pub const LOGIN_FAILURE_INTERVAL_MS: u64 = 200;

/// Bytes of a user name or password in a SASL message.
pub const CREDENTIAL_BYTES_MAX: usize = 4_096;

/// SCRAM iterations that a client accepts from a broker, as in Kafka.
pub(crate) const SCRAM_CLIENT_ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=16_384;

/// Time for one request to an identity provider.
pub const OAUTH_REQUEST_MS_MAX: u64 = 5_000;

/// Minimum time between two JWKS requests, however many tokens name unknown keys.
pub const JWKS_REFRESH_MS_MIN: u64 = 5_000;
