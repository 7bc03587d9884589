//! Limits of certificates and join tokens.

const DAY_S: i64 = 24 * 60 * 60;

/// Lifetime of a built-in CA.
pub(crate) const CA_LIFETIME_S: i64 = 3_650 * DAY_S;

/// A CA that expires sooner than this is reported in the log.
pub(crate) const CA_WARNING_S: i64 = 180 * DAY_S;

/// Default lifetime of a node certificate. It is renewed after two thirds of it.
pub(crate) const CERTIFICATE_LIFETIME_S: i64 = 90 * DAY_S;

/// The last third of a lifetime must cover a check and the listeners' reload.
pub(crate) const CERTIFICATE_LIFETIME_S_MIN: i64 = 12;

/// Certificates are valid from this long before they are issued, for clocks that lag.
pub(crate) const BACKDATE_S: i64 = DAY_S;

/// Default lifetime of a join token.
pub(crate) const TOKEN_LIFETIME_S: i64 = DAY_S;

/// The longest lifetime of a join token.
pub(crate) const TOKEN_LIFETIME_S_MAX: i64 = 30 * DAY_S;

/// The shortest pre-shared secret.
pub(crate) const CLUSTER_SECRET_CHARS_MIN: usize = 16;

/// PBKDF2 iterations that slow down guessing a pre-shared secret from a captured proof.
pub(crate) const CLUSTER_SECRET_ITERATIONS: u32 = 100_000;

/// Bytes of a request to join: all that is read from an unauthenticated peer after TLS.
pub(crate) const JOIN_REQUEST_BYTES_MAX: usize = 256;

/// Bytes of a message that carries the CAs.
pub(crate) const KEYRING_BYTES_MAX: usize = 16 * 1024;

/// How long a join or a CA update may take, including the connection.
pub(crate) const EXCHANGE_MS_MAX: u64 = 5_000;

/// TLS handshakes that one address may begin on the rpc port per second.
pub(crate) const HANDSHAKES_PER_ADDRESS_PER_S_MAX: u32 = 200;

/// Between two checks of certificates, removed nodes and CA updates.
pub(crate) const UPKEEP_MS: u64 = 1_000;

/// How long a rotation keeps the old CA after the switch, while listeners reload their files.
pub(crate) const RETIRE_DELAY_MS: u64 = 3_000;

/// Between two repetitions of a warning about certificates.
pub(crate) const WARNING_INTERVAL_MS: u64 = 600_000;

/// How long a TLS handshake on the admin port may take.
pub(crate) const ADMIN_HANDSHAKE_MS_MAX: u64 = 5_000;

/// Bytes that a secure admin port reads from a connection between two responses, besides the body
/// of a POST.
pub(crate) const ADMIN_REQUEST_BYTES_MAX: usize = 32 * 1024;

/// How long such a connection may last without a response: idle, or with an incomplete request.
pub(crate) const ADMIN_SILENCE_MS_MAX: u64 = 30_000;

/// Bytes of an `Authorization` header.
pub(crate) const ADMIN_AUTHORIZATION_BYTES_MAX: usize = 8 * 1024;

/// Password checks of the admin port that run at once.
pub(crate) const ADMIN_LOGINS_MAX: usize = 2;

/// How long a request waits for its turn at a password check.
pub(crate) const ADMIN_LOGIN_WAIT_MS_MAX: u64 = 5_000;

/// How long a verified password is remembered.
pub(crate) const ADMIN_LOGIN_CACHE_MS: u64 = 60_000;

/// Verified passwords that are remembered.
pub(crate) const ADMIN_LOGINS_CACHED_MAX: usize = 256;

const _: () = assert!(CERTIFICATE_LIFETIME_S < CA_WARNING_S);
const _: () =
    assert!(super::console::REQUEST_MS_MAX + ADMIN_LOGIN_WAIT_MS_MAX < ADMIN_SILENCE_MS_MAX);
const _: () = assert!(KEYRING_BYTES_MAX <= u16::MAX as usize);
