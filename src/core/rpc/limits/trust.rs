//! Limits of certificates and join tokens.

/// The most bytes of a message that carries the keyring: the cluster's certificate authorities.
pub(crate) const KEYRING_BYTES_MAX: usize = 16 * 1024;

const _: () = assert!(KEYRING_BYTES_MAX <= u16::MAX as usize);
