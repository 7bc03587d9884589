//! Framing: how records are separated in the byte stream that `purlin produce` reads or `purlin
//! consume` writes.

use bytes::{Buf as _, Bytes, BytesMut};
use purlin_terminal::failure::Failure;
use purlin_terminal::text::unescape;
use std::io::{self, Read, Write};

/// Bytes that `purlin produce` reads at once.
const CLI_READ_BYTES: usize = 128 * 1024;

/// Names of the framings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FramingName {
    /// One record per line
    Lines,
    /// Records end with a NUL byte
    Nul,
    /// Each value after its length: four bytes, big-endian, -1 for null
    Length,
    /// Each key, then each value, both after their length
    KeyedLength,
}

/// How records follow one another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Each record ends with these bytes.
    Delimiter(Vec<u8>),
    /// Each value is preceded by its length.
    Length,
    /// Each record is a key and a value, both preceded by their lengths.
    KeyedLength,
}

/// The flags.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct FramingArgs {
    /// How records follow one another; `length` and `keyed-length` are safe for any bytes
    #[arg(long, value_enum, value_name = "HOW", conflicts_with_all = ["delimiter", "nul"],
          help_heading = "Framing")]
    framing: Option<FramingName>,
    /// Text that ends each record; \n \t \0 \xNN are understood [default: \n]
    #[arg(
        short = 'D',
        long,
        value_name = "TEXT",
        conflicts_with = "nul",
        help_heading = "Framing"
    )]
    delimiter: Option<String>,
    /// Records end with a NUL byte, as find -print0 writes them
    #[arg(short = '0', long, help_heading = "Framing")]
    nul: bool,
}

impl FramingArgs {
    pub(crate) fn framing(&self) -> Result<Framing, Failure> {
        Ok(match (self.framing, &self.delimiter) {
            (Some(FramingName::Length), _) => Framing::Length,
            (Some(FramingName::KeyedLength), _) => Framing::KeyedLength,
            (Some(FramingName::Nul), _) => Framing::Delimiter(vec![0]),
            (Some(FramingName::Lines), _) => Framing::Delimiter(vec![b'\n']),
            (None, _) if self.nul => Framing::Delimiter(vec![0]),
            (None, None) => Framing::Delimiter(vec![b'\n']),
            (None, Some(text)) => match unescape(text) {
                Ok(delimiter) if delimiter.is_empty() => {
                    return Err(Failure::Usage("--delimiter must not be empty".to_owned()));
                }
                Ok(delimiter) => Framing::Delimiter(delimiter),
                Err(why) => return Err(Failure::Usage(format!("--delimiter: {why}"))),
            },
        })
    }

    /// Whether any of the flags was given.
    pub(crate) fn is_given(&self) -> bool {
        self.framing.is_some() || self.delimiter.is_some() || self.nul
    }
}

/// One record of the stream. It has a key only with `KeyedLength` framing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
}

/// Splits a stream into frames. It buffers at most one frame and one read.
#[derive(Debug)]
pub(crate) struct Frames<R> {
    /// The stream that is read.
    from: R,
    framing: Framing,
    buffer: BytesMut,
    /// How many bytes at the start of the buffer are known to hold no delimiter.
    searched: usize,
    /// Whether the current call may read from the stream, which can block.
    may_read: bool,
    /// Whether a read has reached the end of the stream.
    is_at_end: bool,
}

impl<R: Read> Frames<R> {
    pub(crate) fn new(from: R, framing: Framing) -> Self {
        Self {
            from,
            framing,
            buffer: BytesMut::new(),
            searched: 0,
            may_read: true,
            is_at_end: false,
        }
    }

    /// Reads the next frame. Returns `None` at the end of the stream.
    ///
    /// # Errors
    /// A read failed, or a frame is truncated or too long (`InvalidData`).
    pub(crate) fn next_frame(&mut self) -> io::Result<Option<Frame>> {
        self.may_read = true;
        self.take_frame()
    }

    /// Returns the next frame if it is already buffered, and otherwise `None`. It never blocks.
    ///
    /// # Errors
    /// Those of [`Self::next_frame`].
    pub(crate) fn next_buffered(&mut self) -> io::Result<Option<Frame>> {
        self.may_read = false;
        match self.take_frame() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            result => result,
        }
    }

    /// Takes one frame from the buffer, and consumes no bytes until the whole frame is there.
    fn take_frame(&mut self) -> io::Result<Option<Frame>> {
        match self.framing.clone() {
            Framing::Delimiter(delimiter) => self.take_delimited(&delimiter),
            Framing::Length => {
                if !self.fill_to(1)? {
                    return Ok(None);
                }
                self.buffer_prefixed_field(0)?;
                Ok(Some(Frame { key: None, value: self.take_prefixed_field() }))
            }
            Framing::KeyedLength => {
                if !self.fill_to(1)? {
                    return Ok(None);
                }
                let value_at = self.buffer_prefixed_field(0)?;
                self.buffer_prefixed_field(value_at)?;
                Ok(Some(Frame {
                    key: self.take_prefixed_field(),
                    value: self.take_prefixed_field(),
                }))
            }
        }
    }

    fn take_delimited(&mut self, delimiter: &[u8]) -> io::Result<Option<Frame>> {
        loop {
            if let Some(at) = find_delimiter(&self.buffer[self.searched..], delimiter) {
                let value = self.buffer.split_to(self.searched + at).freeze();
                self.buffer.advance(delimiter.len());
                self.searched = 0;
                return Ok(Some(Frame { key: None, value: Some(value) }));
            }
            self.searched = (self.buffer.len() + 1).saturating_sub(delimiter.len());
            if self.buffer.len() > purlin_client_core::limits::CLIENT_RECORD_BYTES_MAX {
                return Err(too_long_error(self.buffer.len()));
            }
            if self.read_once()? == 0 {
                let rest = self.buffer.split().freeze();
                self.searched = 0;
                // The last record needs no delimiter.
                return Ok((!rest.is_empty()).then_some(Frame { key: None, value: Some(rest) }));
            }
        }
    }

    /// Buffers the whole field whose length prefix is at `at`, and returns the position of its end.
    fn buffer_prefixed_field(&mut self, at: usize) -> io::Result<usize> {
        if !self.fill_to(at + 4)? {
            return Err(truncated_error());
        }
        let length = (&self.buffer[at..]).get_i32();
        if length == -1 {
            return Ok(at + 4);
        }
        let length = usize::try_from(length)
            .ok()
            .filter(|length| *length <= purlin_client_core::limits::CLIENT_RECORD_BYTES_MAX)
            .ok_or_else(|| too_long_error(length as u32 as usize))?;
        if !self.fill_to(at + 4 + length)? {
            return Err(truncated_error());
        }
        Ok(at + 4 + length)
    }

    /// Takes a field that [`Self::buffer_prefixed_field`] has buffered.
    fn take_prefixed_field(&mut self) -> Option<Bytes> {
        let length = usize::try_from(self.buffer.get_i32()).ok()?;
        Some(self.buffer.split_to(length).freeze())
    }

    /// Reads until the buffer has `count` bytes. Returns false if the stream ends first.
    fn fill_to(&mut self, count: usize) -> io::Result<bool> {
        while self.buffer.len() < count {
            if self.read_once()? == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads once into the buffer, and returns the number of new bytes, which is 0 at the end of
    /// the stream. Fails with `WouldBlock` unless `may_read` is set.
    fn read_once(&mut self) -> io::Result<usize> {
        if self.is_at_end {
            return Ok(0);
        }
        if !self.may_read {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let buffered = self.buffer.len();
        self.buffer.resize(buffered + CLI_READ_BYTES, 0);
        let count = loop {
            match self.from.read(&mut self.buffer[buffered..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result,
            }
        };
        self.buffer.truncate(buffered + count.as_ref().map_or(0, |count| *count));
        let count = count?;
        self.is_at_end = count == 0;
        Ok(count)
    }
}

fn find_delimiter(bytes: &[u8], delimiter: &[u8]) -> Option<usize> {
    let (first, rest) = delimiter.split_first()?;
    let mut from = 0;
    loop {
        let at = from + bytes.get(from..)?.iter().position(|byte| byte == first)?;
        if bytes[at + 1..].starts_with(rest) {
            return Some(at);
        }
        from = at + 1;
    }
}

fn truncated_error() -> io::Error {
    let message = "the input ends inside a record; is it framed as --framing says?";
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn too_long_error(length: usize) -> io::Error {
    let message = format!(
        "a record of {length} bytes or more is above the limit of {}; is the input framed as \
         --framing or --delimiter says?",
        purlin_client_core::limits::CLIENT_RECORD_BYTES_MAX
    );
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Writes a field, preceded by its length, or -1 for null.
pub(crate) fn write_length_prefixed(out: &mut impl Write, field: Option<&[u8]>) -> io::Result<()> {
    let length = match field {
        None => -1,
        Some(field) => i32::try_from(field.len()).map_err(|_| too_long_error(field.len()))?,
    };
    out.write_all(&length.to_be_bytes())?;
    out.write_all(field.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives one byte at a time: every cut between reads is met.
    struct Drip<'a>(&'a [u8]);

    impl Read for Drip<'_> {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            let Some((first, rest)) = self.0.split_first() else { return Ok(0) };
            into[0] = *first;
            self.0 = rest;
            Ok(1)
        }
    }

    fn values(bytes: &[u8], framing: Framing) -> Vec<Option<Vec<u8>>> {
        let mut frames = Frames::new(Drip(bytes), framing);
        let mut all = Vec::new();
        loop {
            // What is asked for without a read must leave the stream as it was.
            let buffered = frames.next_buffered().expect("well framed");
            let next = buffered.or_else(|| frames.next_frame().expect("well framed"));
            let Some(frame) = next else { break };
            all.push(frame.value.map(|value| value.to_vec()));
        }
        all
    }

    #[test]
    fn delimiters_of_any_length_are_found_across_reads() {
        let some = |text: &str| Some(text.as_bytes().to_vec());
        let lines = Framing::Delimiter(b"\n".to_vec());
        assert_eq!(values(b"a\n\nb", lines.clone()), [some("a"), some(""), some("b")]);
        assert_eq!(values(b"", lines.clone()), []);
        assert_eq!(values(b"\n", lines), [some("")]);
        let long = Framing::Delimiter(b"--|".to_vec());
        assert_eq!(values(b"a---|b-|--|", long), [some("a-"), some("b-|")]);
    }

    #[test]
    fn lengths_carry_any_bytes_and_null() {
        let mut bytes = Vec::new();
        for value in [Some(&b"a\n\0"[..]), None, Some(b"")] {
            write_length_prefixed(&mut bytes, Some(b"k")).expect("to memory");
            write_length_prefixed(&mut bytes, value).expect("to memory");
        }
        let read = values(&bytes, Framing::KeyedLength);
        assert_eq!(read, [Some(b"a\n\0".to_vec()), None, Some(vec![])]);
        let mut truncated = Frames::new(&bytes[..bytes.len() - 2], Framing::KeyedLength);
        assert!(truncated.next_frame().is_ok() && truncated.next_frame().is_ok());
        assert!(truncated.next_frame().is_err(), "the end of a record is missing");
        let mut wrong = Frames::new(&b"GET / HTTP/1.1\r\n"[..], Framing::Length);
        assert!(wrong.next_frame().is_err(), "no length that large is believed");
    }
}
