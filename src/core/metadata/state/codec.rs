//! The encoding of stored metadata values: one version byte, then bincode.
//!
//! Integers are variable-length, little-endian; the order of fields and variants is the format.
//! A reader that meets a version it does not know says so, and never guesses.

use purlin_base::binary::{self, VARINT};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why bytes are not a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The value was written by a newer release, or is corrupt.
    #[error("format version {found} is not known; this program reads up to {known}")]
    Version {
        /// The version in the bytes.
        found: u8,
        /// The version that this release reads.
        known: u8,
    },
    /// The bytes are corrupt.
    #[error("malformed: {0}")]
    Malformed(String),
}

/// Encodes a value after its version byte.
///
/// # Panics
/// Never for the types of this module: they hold nothing that bincode refuses.
#[must_use]
pub fn encode<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = vec![version];
    binary::append(&mut bytes, value, VARINT);
    bytes
}

/// How many bytes [`encode`] would make.
#[must_use]
pub fn encoded_bytes<T: Serialize>(value: &T) -> usize {
    binary::encoded_bytes(value, VARINT).saturating_add(1)
}

/// Reads what [`encode`] wrote with this version.
///
/// # Errors
/// Fails for another version, for malformed bytes, and for bytes that are left over.
pub fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<T, CodecError> {
    let Some((found, body)) = bytes.split_first() else {
        return Err(CodecError::Malformed("no bytes at all".to_owned()));
    };
    if *found != version {
        return Err(CodecError::Version { found: *found, known: version });
    }
    binary::decode(body, VARINT).map_err(|error| CodecError::Malformed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_back_and_anything_else_is_an_error() {
        let bytes = encode(3, &("text".to_owned(), 300u32));
        assert_eq!(bytes, b"\x03\x04text\xfb\x2c\x01");
        assert_eq!(bytes.len(), encoded_bytes(&("text".to_owned(), 300u32)));
        assert_eq!(decode(3, &bytes), Ok(("text".to_owned(), 300u32)));
        let other = decode::<(String, u32)>(4, &bytes);
        assert_eq!(other, Err(CodecError::Version { found: 3, known: 4 }));
        for length in 0..bytes.len() {
            assert!(decode::<(String, u32)>(3, &bytes[..length]).is_err());
        }
        let longer = [&bytes[..], b"x"].concat();
        assert!(decode::<(String, u32)>(3, &longer).is_err());
        // A length of 2^62 bytes, and nothing behind it.
        let hostile = [3, 0xfd, 0, 0, 0, 0, 0, 0, 0, 0x40];
        assert!(decode::<(String, u32)>(3, &hostile).is_err());
    }
}
