//! Messages between the runner and its jq process. Both are the same binary, so there is no version.
//!
//! The first request is the program as JSON, and has no response. Each later one has value, key and
//! source name of several records. Its response covers one or more of them, in order.

use bytes::{Buf as _, Bytes};
use std::io::{self, Read, Write};

/// A key and a value follow. More results, or [`DONE`], come after them.
pub(super) const RESULT: u8 = 0;
/// The record has no more results.
pub(super) const DONE: u8 = 1;
/// The record is its own result.
pub(super) const UNCHANGED: u8 = 2;
/// The record is bad. The cause follows.
pub(super) const FAILED: u8 = 3;

const NULL: u32 = u32::MAX;

/// Larger than any message that the limits on records and results allow.
const MESSAGE_BYTES_MAX: usize = 256 * 1024 * 1024;

pub(super) fn put(message: &mut Vec<u8>, field: Option<&[u8]>) {
    message.extend_from_slice(&field.map_or(NULL, |bytes| bytes.len() as u32).to_le_bytes());
    message.extend_from_slice(field.unwrap_or_default());
}

pub(super) fn send(to: &mut impl Write, message: &[u8]) -> io::Result<()> {
    to.write_all(&(message.len() as u32).to_le_bytes())?;
    to.write_all(message)?;
    to.flush()
}

pub(super) fn receive(from: &mut impl Read) -> io::Result<Bytes> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length) as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut message = vec![0; length];
    from.read_exact(&mut message)?;
    Ok(Bytes::from(message))
}

/// Reads a message. Each method returns `None` at its end.
pub(super) struct Fields(Bytes);

impl Fields {
    pub(super) fn new(message: Bytes) -> Self {
        Self(message)
    }

    pub(super) fn tag(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    pub(super) fn field(&mut self) -> Option<Option<Bytes>> {
        match self.0.try_get_u32_le().ok()? {
            NULL => Some(None),
            length => {
                (length as usize <= self.0.len()).then(|| Some(self.0.split_to(length as usize)))
            }
        }
    }
}
