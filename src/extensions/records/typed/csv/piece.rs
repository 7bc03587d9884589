//! Decodes a piece (a range of bytes) of a CSV file to UTF-8, and maps offsets in that text back to
//! the file.

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use purlin_schema::Syntax;
use std::borrow::Cow;

/// Replaces bytes that are invalid in the file's encoding. This byte never occurs in UTF-8.
const INVALID: u8 = 0xff;

/// The encoding of a file that starts with these bytes. A byte order mark overrides `given`, the
/// encoding that the user named.
pub(super) fn encoding_of(start: &[u8], given: Option<&'static Encoding>) -> &'static Encoding {
    Encoding::for_bom(start).map(|(marked, _)| marked).or(given).unwrap_or(UTF_8)
}

fn is_wide(encoding: &'static Encoding) -> bool {
    encoding == UTF_16LE || encoding == UTF_16BE
}

/// The size of a CR or LF in this encoding, in bytes.
pub(super) fn line_end_width(encoding: &'static Encoding) -> usize {
    if is_wide(encoding) { 2 } else { 1 }
}

/// Whether `unit`, which is `line_end_width(encoding)` bytes long, is CR or LF.
pub(super) fn is_line_end(unit: &[u8], encoding: &'static Encoding) -> bool {
    match unit {
        [b'\r' | b'\n'] => true,
        [b'\r' | b'\n', 0] => encoding == UTF_16LE,
        [0, b'\r' | b'\n'] => encoding == UTF_16BE,
        _ => false,
    }
}

/// The error message for bytes that are invalid in `encoding`, in a file that begins with `start`.
pub(super) fn explain(start: &[u8], encoding: &'static Encoding, syntax: Syntax) -> String {
    let cause = format!("the text is not {}", encoding.name());
    // A byte order mark overrides the encoding option, so suggesting that option would not help.
    if Encoding::for_bom(start).is_some() {
        return format!("{cause}, which its byte order mark announces; save the file as UTF-8");
    }
    let [narrow, wide] = ["windows-1252", "utf-16le"].map(|name| syntax.text("encoding", name));
    format!("{cause}; name its encoding, as in {narrow} or {wide}")
}

/// Converts the piece to UTF-8, with `INVALID` for malformed bytes. `is_last` says that the piece
/// ends the file. A piece in UTF-8 is returned unchecked.
pub(super) fn decode<'a>(
    raw: &'a [u8],
    encoding: &'static Encoding,
    is_last: bool,
) -> Cow<'a, [u8]> {
    if encoding == UTF_8 {
        return Cow::Borrowed(raw);
    }
    // One byte decodes to at most three, and the decoder needs space for one more character.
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
    /// The offset in `text` that was last asked for.
    text_at: usize,
    /// Where the line of `text_at` starts in `raw`.
    line_start: usize,
}

impl<'a> Offsets<'a> {
    pub(super) fn new(raw: &'a [u8], text: &'a [u8], encoding: &'static Encoding) -> Self {
        Self { raw, text, encoding, text_at: 0, line_start: 0 }
    }

    /// Maps the offset `at` in the text to the file. It must start or end a line, and must not be
    /// below that of an earlier call.
    pub(super) fn raw(&mut self, at: usize) -> usize {
        if self.encoding == UTF_8 {
            return at;
        }
        for _ in memchr::memchr2_iter(b'\r', b'\n', &self.text[self.text_at..at]) {
            self.line_start = self.line_end() + line_end_width(self.encoding);
        }
        self.text_at = at;
        match &self.text[..at] {
            [] | [.., b'\r' | b'\n'] | [0xef, 0xbb, 0xbf] => self.line_start,
            _ => self.line_end(),
        }
    }

    /// Where the line that starts at `line_start` ends in `raw`.
    fn line_end(&self) -> usize {
        let line_end_width = line_end_width(self.encoding);
        let mut units = self.raw[self.line_start..].chunks(line_end_width);
        let found =
            units.position(|unit| unit.len() == line_end_width && is_line_end(unit, self.encoding));
        found.map_or(self.raw.len(), |count| self.line_start + count * line_end_width)
    }
}
