//! A piece of a file as UTF-8, and the way back to the file's own bytes.

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use purlin_schema::Syntax;
use std::borrow::Cow;

/// Stands for bytes that the encoding does not have. It is no part of any UTF-8.
const INVALID: u8 = 0xff;

/// The encoding of a file that starts with these bytes.
pub(super) fn encoding_of(start: &[u8], given: Option<&'static Encoding>) -> &'static Encoding {
    Encoding::for_bom(start).map(|(marked, _)| marked).or(given).unwrap_or(UTF_8)
}

fn is_wide(encoding: &'static Encoding) -> bool {
    encoding == UTF_16LE || encoding == UTF_16BE
}

/// The bytes of a line end.
pub(super) fn width(encoding: &'static Encoding) -> usize {
    if is_wide(encoding) { 2 } else { 1 }
}

/// Whether `unit`, which has that width, is CR or LF.
pub(super) fn is_line_end(unit: &[u8], encoding: &'static Encoding) -> bool {
    match unit {
        [b'\r' | b'\n'] => true,
        [b'\r' | b'\n', 0] => encoding == UTF_16LE,
        [0, b'\r' | b'\n'] => encoding == UTF_16BE,
        _ => false,
    }
}

/// What to say about bytes that are no text, in a file that begins with `start`.
pub(super) fn explain(start: &[u8], encoding: &'static Encoding, syntax: Syntax) -> String {
    let cause = format!("the text is not {}", encoding.name());
    // The mark outranks the option.
    if Encoding::for_bom(start).is_some() {
        return format!("{cause}, which its byte order mark announces; save the file as UTF-8");
    }
    let [narrow, wide] = ["windows-1252", "utf-16le"].map(|name| syntax.text("encoding", name));
    format!("{cause}; name its encoding, as in {narrow} or {wide}")
}

pub(super) fn decode<'a>(
    raw: &'a [u8],
    encoding: &'static Encoding,
    is_last: bool,
) -> Cow<'a, [u8]> {
    if encoding == UTF_8 {
        return Cow::Borrowed(raw);
    }
    // A byte gives at most three, and the decoder wants room for one more character.
    let mut text = vec![0; 3 * raw.len() + 8];
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let mut done = 0;
    let mut length = 0;
    loop {
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(&raw[done..], &mut text[length..], is_last);
        (done, length) = (done + read, length + written);
        if !matches!(result, DecoderResult::Malformed(..)) {
            text.truncate(length);
            return Cow::Owned(text);
        }
        text[length] = INVALID;
        length += 1;
    }
}

/// Maps the bounds of rows from decoded text to the file. Both have the same line ends.
pub(super) struct Offsets<'a> {
    raw: &'a [u8],
    text: &'a [u8],
    encoding: &'static Encoding,
    /// The last offset that was asked for, and where its line starts in `raw`.
    text_at: usize,
    line_start: usize,
}

impl<'a> Offsets<'a> {
    pub(super) fn new(raw: &'a [u8], text: &'a [u8], encoding: &'static Encoding) -> Self {
        Self { raw, text, encoding, text_at: 0, line_start: 0 }
    }

    /// `at` starts or ends a line, and is not below an earlier one.
    pub(super) fn raw(&mut self, at: usize) -> usize {
        if self.encoding == UTF_8 {
            return at;
        }
        for _ in memchr::memchr2_iter(b'\r', b'\n', &self.text[self.text_at..at]) {
            self.line_start = self.line_end() + width(self.encoding);
        }
        self.text_at = at;
        match &self.text[..at] {
            [] | [.., b'\r' | b'\n'] | [0xef, 0xbb, 0xbf] => self.line_start,
            _ => self.line_end(),
        }
    }

    fn line_end(&self) -> usize {
        let width = width(self.encoding);
        let mut units = self.raw[self.line_start..].chunks(width);
        let found = units.position(|unit| unit.len() == width && is_line_end(unit, self.encoding));
        found.map_or(self.raw.len(), |count| self.line_start + count * width)
    }
}
