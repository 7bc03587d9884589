//! Limits of certificates and join tokens.

/// Bytes of a message that carries the CAs.
pub(crate) const KEYRING_BYTES_MAX: usize = 16 * 1024;

const _: () = assert!(KEYRING_BYTES_MAX <= u16::MAX as usize);
