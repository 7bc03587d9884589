//! Decodes files as text. A byte order mark decides between UTF-8 and UTF-16, and no encoding is
//! guessed.

use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;

const BOM: &str = "\u{feff}";

/// A file that is in another encoding, or is no text at all. The message never quotes its content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8 text; save the file as UTF-8")]
pub struct NotText {
    line: usize,
}

/// The text of a file, without its byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    // ASCII text that is saved as UTF-16 without a byte order mark is also valid UTF-8. Only its
    // zero bytes reveal it, so they count as invalid.
    let is_invalid =
        |character| character == '\0' || (is_malformed && character == char::REPLACEMENT_CHARACTER);
    match text.find(is_invalid) {
        Some(at) => Err(NotText { line: text[..at].split('\n').count() }),
        // Decoding has removed one byte order mark, and this removes any further ones. They appear
        // when a program reads the first mark as text, and adds another when it saves the file.
        None if text.starts_with(BOM) => Ok(text_without_bom(&text).to_owned().into()),
        None => Ok(text),
    }
}

/// The bytes after UTF-8's byte order mark, for a record or a body that is not decoded.
#[inline]
pub fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(BOM.as_bytes()).unwrap_or(bytes)
}

/// The text after its byte order marks, for a file's content that a client has decoded.
#[inline]
pub fn text_without_bom(text: &str) -> &str {
    text.trim_start_matches(BOM)
}

/// Whether input begins like UTF-16 or UTF-32, and so must not be split into lines at newline
/// bytes.
///
/// Lines may be binary, so a zero byte is not enough. Without a mark, all of the first characters
/// must be printable, and have zero bytes between them.
pub fn is_wide(input: &[u8]) -> bool {
    if let Some((encoding, _)) = Encoding::for_bom(input) {
        return encoding != UTF_8;
    }
    let start = &input[..input.len().min(8)];
    let mut nonzero_bytes = start.iter().filter(|byte| **byte != 0);
    start.len() >= 6
        && start.windows(2).all(|pair| pair.contains(&0))
        && nonzero_bytes.clone().count() >= 2
        && nonzero_bytes.all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text in both byte orders of UTF-16, and then of UTF-32.
    fn wide(text: &str) -> [Vec<u8>; 4] {
        [
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
        ]
    }

    #[test]
    fn a_mark_is_honoured_and_other_encodings_are_refused() {
        let text = "a = 1\nb = 'é😀\u{fffd}'\n";
        let marked = format!("{BOM}{text}");
        let [little, big, little_32, big_32] = wide(&marked);
        for bytes in [text.into(), format!("{BOM}{marked}").into(), marked.into(), little, big] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
        for bytes in wide("a = 1").into_iter().chain([little_32, big_32]) {
            assert_eq!(decode(&bytes), Err(NotText { line: 1 }), "{bytes:?}");
        }
        assert_eq!(decode(b"a\r\ncaf\xe9"), Err(NotText { line: 2 }));
        assert_eq!(decode(b"\xff\xfea\0\n\0\0\xd8"), Err(NotText { line: 2 }));
    }

    #[test]
    fn wide_text_is_told_from_lines_with_zero_bytes() {
        for bytes in wide("Müller,1\n").into_iter().chain(wide("a\t1\n")) {
            assert!(is_wide(&bytes), "{bytes:?}");
        }
        assert!(is_wide(b"\xff\xfe\x0a\x4e") && is_wide(b"\xfe\xff\x4e\x0a"));
        // A truncated log with a hole, a key that ends with a zero byte, and a value with a schema.
        for line in [&b"\0\0\0\0\0\0\0\0\0late"[..], b"a\0b", b"key\0value", b"\0\0\0\0\x01\0A\0"] {
            assert!(!is_wide(line), "{line:?}");
        }
        assert!(!is_wide(b"") && !is_wide(b"\xef\xbb\xbfplain"));
    }
}
