//! The payload of a call or response. It begins with a version byte, so that a node refuses an
//! encoding that it does not know instead of misreading it.

use super::Error;
use bytes::Bytes;
use purlin_base::binary::{self, FIXINT};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// What one call, or its response, carries. It consists of a version byte, an encoded value, and
/// optional raw bytes, in that order. The raw bytes are never encoded or copied.
///
/// ```text
/// 0  version  u8
/// 1  value    bincode, fixed-size integers
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Payload {
    /// The version byte and the encoded value.
    head: Bytes,
    raw: Vec<Bytes>,
}

/// The newest version that this node writes and understands.
const VERSION: u8 = 1;

/// The initial capacity for an encoded value, which is enough for a fetch of a few partitions.
const USUAL_HEAD_BYTES: usize = 512;

impl Payload {
    /// Encodes a value.
    ///
    /// # Panics
    /// If bincode cannot encode the type `T`, which is a programming error.
    #[must_use]
    pub fn encode<T: Serialize>(value: &T) -> Self {
        let mut writer = Vec::with_capacity(USUAL_HEAD_BYTES);
        writer.push(VERSION);
        binary::append(&mut writer, value, FIXINT);
        Self { head: writer.into(), raw: Vec::new() }
    }

    /// The same value with `raw` bytes behind it: records, a piece of a snapshot. They are handed
    /// to the socket as they are; the receiver gets them in one piece.
    #[must_use]
    pub fn with_raw(mut self, raw: Vec<Bytes>) -> Self {
        self.raw = raw;
        self
    }

    /// Wraps the parts of a received frame. Nothing is validated before [`Payload::decode`].
    #[must_use]
    pub fn from_parts(head: Bytes, raw: Vec<Bytes>) -> Self {
        Self { head, raw }
    }

    /// The encoded value with its version byte, and the raw bytes.
    #[must_use]
    pub fn into_parts(self) -> (Bytes, Vec<Bytes>) {
        (self.head, self.raw)
    }

    /// The size of the encoded value and the raw bytes together.
    #[must_use]
    pub fn length(&self) -> usize {
        self.head.len() + self.raw.iter().map(Bytes::len).sum::<usize>()
    }

    /// Decodes the value.
    ///
    /// # Errors
    /// [`Error::Version`] for a newer version, [`Error::Malformed`] for anything else.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        match self.head.split_first() {
            Some((&VERSION, value)) => {
                binary::decode(value, FIXINT).map_err(|error| Error::Malformed(error.to_string()))
            }
            Some((&found, _)) => Err(Error::Version { found, known: VERSION }),
            None => Err(Error::Malformed("it is empty".to_owned())),
        }
    }

    /// The raw bytes behind the value.
    #[must_use]
    pub fn raw(&self) -> &[Bytes] {
        &self.raw
    }

    /// The raw bytes behind the value.
    #[must_use]
    pub fn into_raw(self) -> Vec<Bytes> {
        self.raw
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bare(head: &'static [u8]) -> Payload {
        Payload { head: Bytes::from_static(head), raw: Vec::new() }
    }

    #[test]
    fn a_payload_begins_with_its_version_and_a_newer_one_is_refused() {
        let payload = Payload::encode(&7u32);
        assert_eq!(payload, bare(&[1, 7, 0, 0, 0]));
        assert_eq!(payload.decode::<u32>().expect("decodes"), 7);
        let newer = bare(&[2, 7, 0, 0, 0]);
        assert!(matches!(newer.decode::<u32>(), Err(Error::Version { found: 2, known: 1 })));
        assert!(matches!(bare(&[]).decode::<u32>(), Err(Error::Malformed(_))));
        assert!(matches!(bare(&[1, 7]).decode::<u32>(), Err(Error::Malformed(_))));
        let longer = bare(&[1, 7, 0, 0, 0, 0]);
        assert!(matches!(longer.decode::<u32>(), Err(Error::Malformed(_))), "bytes are left over");
        // A length of 2^62 bytes, and nothing behind it.
        let hostile = bare(&[1, 0, 0, 0, 0, 0, 0, 0, 0x40]);
        assert!(matches!(hostile.decode::<String>(), Err(Error::Malformed(_))));
    }
}
