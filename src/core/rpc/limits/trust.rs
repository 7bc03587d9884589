//! Limits of certificates and join tokens.

/// Bytes of a request to join: all that is read from an unauthenticated peer after TLS.
pub(crate) const JOIN_REQUEST_BYTES_MAX: usize = 256;

/// Bytes of a message that carries the CAs.
pub(crate) const KEYRING_BYTES_MAX: usize = 16 * 1024;

/// How long a join or a CA update may take, including the connection.
pub(crate) const EXCHANGE_MS_MAX: u64 = 5_000;

/// TLS handshakes that one address may begin on the rpc port per second.
pub(crate) const HANDSHAKES_PER_ADDRESS_PER_S_MAX: u32 = 200;

const _: () = assert!(KEYRING_BYTES_MAX <= u16::MAX as usize);
