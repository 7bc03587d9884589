//! A piece of a file as UTF-8, and the way back to the file's own bytes.

use crate::schema::Syntax;
use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use std::borrow::Cow;

/// Stands for bytes that the encoding does not have. It is no part of any UTF-8.
const INVALID: u8 = 0xff;

/// Bytes from which an encoding is guessed.
const GUESS_BYTES_MAX: usize = 64 * 1024;

/// The encoding of a file that starts with these bytes.
pub(super) fn encoding_of(start: &[u8], given: Option<&'static Encoding>) -> &'static Encoding {
    match (Encoding::for_bom(start), start) {
        (Some((marked, _)), _) => marked,
        _ if given.is_some_and(is_wide) => given.unwrap_or(UTF_8),
        (None, [1..=255, 0, ..]) => UTF_16LE,
        (None, [0, 1..=255, ..]) => UTF_16BE,
        _ => given.unwrap_or(UTF_8),
    }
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

/// Why `raw` is no text, and the option with which it probably is.
pub(super) fn explain(raw: &[u8], encoding: &'static Encoding, syntax: Syntax) -> String {
    let cause = format!("the text is not {}", encoding.name());
    if is_wide(encoding) {
        return format!("{cause}, or is cut short");
    }
    let first = Encoding::utf8_valid_up_to(raw).min(raw.len().saturating_sub(1));
    let is_break = |byte: &u8| b"\r\n,;\t\" ".contains(byte);
    let word = raw[..first].iter().rposition(is_break).map_or(0, |at| at + 1);
    let sample = &raw[word..raw.len().min(word + GUESS_BYTES_MAX)];
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(sample, false);
    let guess = detector.guess(None, Utf8Detection::Allow);
    let word = sample.split(is_break).next().unwrap_or_default();
    match guess.decode_without_bom_handling(word) {
        (word, false) if guess != encoding => format!(
            "{cause}; if it has the word {}, use {}",
            crate::typed::text::quoted(&word),
            syntax.text("encoding", &guess.name().to_ascii_lowercase())
        ),
        _ => format!("{cause}; name its encoding with {}", syntax.name("encoding")),
    }
}

/// Whether text that is read in an older encoding is valid UTF-8 beyond ASCII, which is hardly chance.
pub(super) fn seems_utf8(raw: &[u8], encoding: &'static Encoding) -> bool {
    let is_valid = || str::from_utf8(raw).err().is_none_or(|error| error.error_len().is_none());
    encoding != UTF_8
        && !is_wide(encoding)
        && is_valid()
        && !raw[..Encoding::utf8_valid_up_to(raw)].is_ascii()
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
    let (mut decoder, mut done, mut length) = (encoding.new_decoder_without_bom_handling(), 0, 0);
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
