//! Bounds of listeners, TLS and SASL.

/// Client listeners of one node.
pub(crate) const LISTENERS_MAX: usize = 16;

/// Bytes of a PEM file, a secret or a JWKS document. A system CA bundle has about 200 KiB.
pub(crate) const SECURITY_FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Intermediate certificates of a peer that are searched for an issuer.
pub(crate) const CHAIN_CERTIFICATES_MAX: usize = 8;

/// Time between two checks of certificate files for changes.
pub(crate) const CERTIFICATE_CHECK_MS: u64 = 2_000;

/// Ciphertext that one socket read takes from a busy connection.
pub(crate) const TLS_READ_AHEAD_BYTES: usize = 96 * 1024;

/// Ciphertext that a connection buffers for one socket write.
pub(crate) const TLS_WRITE_BUFFER_BYTES: usize = 256 * 1024;

/// Time from accepting a connection until it has authenticated, the TLS handshake included.
pub(crate) const LOGIN_MS_MAX: u64 = 10_000;

/// Bytes of a frame before authentication (`sasl.server.max.receive.size`).
pub(crate) const LOGIN_FRAME_BYTES_MAX_DEFAULT: usize = 32 * 1024;

/// Requests of one login: two ApiVersions, the handshake and the mechanism's steps.
pub(crate) const LOGIN_REQUESTS_MAX: u32 = 8;

/// Connections of one node that have not authenticated yet. One more closes the oldest connection
/// of the address that has the most.
pub(crate) const LOGINS_PENDING_MAX: usize = 4_096;

/// Password hashes and token signatures that a node checks at once.
pub(crate) const LOGIN_CHECKS_MAX: usize = 2;

/// Delay of the response to a failed login (`connection.failed.authentication.delay.ms`).
pub(crate) const LOGIN_FAILURE_DELAY_MS_DEFAULT: u64 = 100;

/// Failed logins that an address may have in a burst.
pub(crate) const LOGIN_FAILURES_BURST: u32 = 20;

/// After the burst, an address gets one attempt in this time.
pub(crate) const LOGIN_FAILURE_INTERVAL_MS: u64 = 200;

/// Refusals that a listener delays for one address, until the steady rate has room for them. This
/// many clients can retry an outdated password without delaying a valid login.
pub(crate) const LOGIN_REFUSALS_DELAYED_MAX: u32 = 80;

/// Further failures that an address is allowed, for names without a recent one.
pub(crate) const LOGIN_FAILURES_RESERVED: u32 = 20;

/// How long a failed login counts against its name, at its address.
pub(crate) const LOGIN_FAILURE_MEMORY_MS: u64 = 60_000;

/// How long a successful login exempts the name's next one, from the same address.
pub(crate) const LOGIN_SUCCESS_MEMORY_MS: u64 = 3_600_000;

/// Pairs of address and name whose last login is remembered.
pub(crate) const LOGIN_NAMES_MAX: usize = 65_536;

/// Time that a login of a throttled address waits for its turn.
pub(crate) const LOGIN_THROTTLE_MS_MAX: u64 = 5_000;

/// Addresses whose failed logins are tracked separately.
pub(crate) const LOGIN_ADDRESSES_MAX: usize = 16_384;

/// Bytes of a user name or password in a SASL message.
pub(crate) const CREDENTIAL_BYTES_MAX: usize = 4_096;

/// SCRAM iterations that a client accepts from a broker, as in Kafka.
pub(crate) const SCRAM_CLIENT_ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=16_384;

/// Time for one request to an identity provider.
pub(crate) const OAUTH_REQUEST_MS_MAX: u64 = 5_000;

/// Minimum time between two JWKS requests, however many tokens name unknown keys.
pub(crate) const JWKS_REFRESH_MS_MIN: u64 = 5_000;

const _: () = assert!(LOGIN_THROTTLE_MS_MAX < LOGIN_MS_MAX && OAUTH_REQUEST_MS_MAX < LOGIN_MS_MAX);
// Clients wait 30 s for a login.
const _: () = assert!(LOGIN_REFUSALS_DELAYED_MAX as u64 * LOGIN_FAILURE_INTERVAL_MS < 20_000);
const _: () = assert!(3 * CREDENTIAL_BYTES_MAX < LOGIN_FRAME_BYTES_MAX_DEFAULT);
