//! Reads a stream in UTF-8 or UTF-16 as UTF-8.

use crate::limits::CLI_READ_BYTES;
use std::io::{self, Read};

pub(super) struct Unicode<R> {
    from: R,
    buffer: Vec<u8>,
    /// Bytes of the buffer that are read, but not passed on.
    held: usize,
    encoding: Option<Encoding>,
}

#[derive(Clone, Copy)]
enum Encoding {
    Utf8,
    Utf16(fn([u8; 2]) -> u16),
}

impl<R: Read> Unicode<R> {
    pub(super) fn new(from: R) -> Self {
        Self { from, buffer: vec![0; CLI_READ_BYTES], held: 0, encoding: None }
    }

    /// Appends what one read gives, and returns whether the stream has ended.
    pub(super) fn read(&mut self, text: &mut Vec<u8>) -> io::Result<bool> {
        let count = match self.from.read(&mut self.buffer[self.held..]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(false),
            result => result?,
        };
        self.held += count;
        let bytes = &self.buffer[..self.held];
        if self.encoding.is_none() && bytes.len() < 2 && count > 0 {
            return Ok(false);
        }
        let invalid = || io::Error::other("the text is not valid UTF-16, or is cut short");
        let used = match *self.encoding.get_or_insert(match bytes {
            [0xff, 0xfe, ..] | [1..=255, 0, ..] => Encoding::Utf16(u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..=255, ..] => Encoding::Utf16(u16::from_be_bytes),
            _ => Encoding::Utf8,
        }) {
            Encoding::Utf8 => {
                text.extend_from_slice(bytes);
                bytes.len()
            }
            Encoding::Utf16(unit) => {
                let mut units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
                // The second half of a surrogate pair comes with the next read.
                units.pop_if(|last| (0xd800..0xdc00).contains(last));
                text.extend_from_slice(
                    String::from_utf16(&units).map_err(|_| invalid())?.as_bytes(),
                );
                2 * units.len()
            }
        };
        self.buffer.copy_within(used..self.held, 0);
        self.held -= used;
        if count == 0 && self.held > 0 { Err(invalid()) } else { Ok(count == 0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_may_end_within_any_character() {
        let bytes: Vec<u8> = "\u{feff}a😀é".encode_utf16().flat_map(u16::to_be_bytes).collect();
        for cut in 1..bytes.len() {
            let (mut input, mut text) =
                (Unicode::new(bytes[..cut].chain(&bytes[cut..])), Vec::new());
            while !input.read(&mut text).unwrap() {}
            assert_eq!(text, "\u{feff}a😀é".as_bytes());
        }
    }
}
