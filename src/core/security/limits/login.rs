//! Bounds of listeners, TLS and SASL.

/// Bytes of a PEM file, a secret or a JWKS document. A system CA bundle has about 200 KiB.
pub(crate) const SECURITY_FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Intermediate certificates of a peer that are searched for an issuer.
pub(crate) const CHAIN_CERTIFICATES_MAX: usize = 8;

/// Ciphertext that one socket read takes from a busy connection.
pub(crate) const TLS_READ_AHEAD_BYTES: usize = 96 * 1024;

/// Ciphertext that a connection buffers for one socket write.
pub(crate) const TLS_WRITE_BUFFER_BYTES: usize = 256 * 1024;

/// Failed logins that an address may have in a burst.
pub(crate) const LOGIN_FAILURES_BURST: u32 = 20;

/// After the burst, an address gets one attempt in this time.
pub const LOGIN_FAILURE_INTERVAL_MS: u64 = 200;

/// Further failures that an address is allowed, for names without a recent one.
pub(crate) const LOGIN_FAILURES_RESERVED: u32 = 20;

/// How long a failed login counts against its name, at its address.
pub(crate) const LOGIN_FAILURE_MEMORY_MS: u64 = 60_000;

/// How long a successful login exempts the name's next one, from the same address.
pub(crate) const LOGIN_SUCCESS_MEMORY_MS: u64 = 3_600_000;

/// Pairs of address and name whose last login is remembered.
pub(crate) const LOGIN_NAMES_MAX: usize = 65_536;

/// Addresses whose failed logins are tracked separately.
pub(crate) const LOGIN_ADDRESSES_MAX: usize = 16_384;

/// Bytes of a user name or password in a SASL message.
pub const CREDENTIAL_BYTES_MAX: usize = 4_096;

/// SCRAM iterations that a client accepts from a broker, as in Kafka.
pub(crate) const SCRAM_CLIENT_ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=16_384;

/// Time for one request to an identity provider.
pub const OAUTH_REQUEST_MS_MAX: u64 = 5_000;

/// Minimum time between two JWKS requests, however many tokens name unknown keys.
pub const JWKS_REFRESH_MS_MIN: u64 = 5_000;
