//! Iterates over consecutive record batches, without decoding their records.

use super::{BatchError, BatchHeader};

/// The batches in a slice, such as a fetch response or a part of a segment. Each item is a header
/// and all of its batch's bytes, header included. Checksums are not checked.
///
/// The iterator ends after the first error. A partial batch at the end gives
/// [`BatchError::Truncated`], which a consumer must expect in the responses of old brokers.
#[derive(Debug, Clone)]
pub struct BatchIter<'a> {
    rest: &'a [u8],
    position: usize,
}

impl<'a> BatchIter<'a> {
    /// Starts at the first byte of `bytes`.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, position: 0 }
    }

    /// Bytes passed so far: where the next batch begins.
    #[must_use]
    pub fn position(&self) -> usize {
        self.position
    }
}

impl<'a> Iterator for BatchIter<'a> {
    type Item = Result<(BatchHeader, &'a [u8]), BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let header = match BatchHeader::parse(self.rest) {
            Ok(header) => header,
            Err(error) => {
                self.rest = &[];
                return Some(Err(error));
            }
        };
        let need = header.total_bytes();
        let Some((batch, rest)) = self.rest.split_at_checked(need) else {
            let have = self.rest.len();
            self.rest = &[];
            return Some(Err(BatchError::Truncated { need, have }));
        };
        self.rest = rest;
        self.position += need;
        Some(Ok((header, batch)))
    }
}
