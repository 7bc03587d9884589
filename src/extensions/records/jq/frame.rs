//! Messages between the child process that runs jq and its parent. Both are the same binary, so the
//! format has no version.
//!
//! A message is its length and its bytes. The first request sets the process up, and has no
//! response.

use bytes::{Buf as _, Bytes};
use std::io::{self, Read, Write};

/// The length that stands for a null field.
const NULL: u32 = u32::MAX;

/// Larger than any message that the limits on records and results allow.
const MESSAGE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Appends a nullable field, as its length and its bytes.
pub fn put(message: &mut Vec<u8>, field: Option<&[u8]>) {
    message.extend_from_slice(&field.map_or(NULL, |bytes| bytes.len() as u32).to_le_bytes());
    message.extend_from_slice(field.unwrap_or_default());
}

/// Appends a list of byte offsets, such as the positions of numeric fields in a JSON text.
pub fn put_offsets(message: &mut Vec<u8>, offsets: &[u32]) {
    message.extend_from_slice(&(offsets.len() as u32).to_le_bytes());
    message.extend(offsets.iter().flat_map(|offset| offset.to_le_bytes()));
}

pub(super) fn send(to: &mut impl Write, message: &[u8]) -> io::Result<()> {
    to.write_all(&(message.len() as u32).to_le_bytes())?;
    to.write_all(message)?;
    to.flush()
}

/// A buffer for the message that follows this length prefix.
pub(super) fn buffer(prefix: [u8; 4]) -> io::Result<Vec<u8>> {
    match u32::from_le_bytes(prefix) as usize {
        length if length > MESSAGE_BYTES_MAX => Err(io::ErrorKind::InvalidData.into()),
        length => Ok(vec![0; length]),
    }
}

pub(super) fn receive(from: &mut impl Read) -> io::Result<Bytes> {
    let mut prefix = [0; 4];
    from.read_exact(&mut prefix)?;
    let mut message = buffer(prefix)?;
    from.read_exact(&mut message)?;
    Ok(Bytes::from(message))
}

/// Reads the fields of a message in order. Each method returns `None` at the end of the message.
pub struct Fields(Bytes);

impl Fields {
    pub fn new(message: Bytes) -> Self {
        Self(message)
    }

    /// Reads one byte that says what kind of message or item follows.
    pub fn tag(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    pub fn number(&mut self) -> Option<i64> {
        self.0.try_get_i64_le().ok()
    }

    /// Reads a list that `put_offsets` wrote.
    pub fn offsets(&mut self) -> Option<Vec<u32>> {
        (0..self.0.try_get_u32_le().ok()?).map(|_| self.0.try_get_u32_le().ok()).collect()
    }

    /// Reads a field that `put` wrote. The inner `None` is a null field.
    pub fn field(&mut self) -> Option<Option<Bytes>> {
        match self.0.try_get_u32_le().ok()? {
            NULL => Some(None),
            length => {
                (length as usize <= self.0.len()).then(|| Some(self.0.split_to(length as usize)))
            }
        }
    }
}
