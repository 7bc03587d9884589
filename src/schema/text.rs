//! Text files as people save them, and positions within a text.

use super::error::Error;

/// The text of a file in UTF-8, UTF-16 or UTF-32, without a byte order mark and with LF line ends.
pub fn text_of_file(bytes: &[u8]) -> Result<String, Error> {
    // Without a mark, the zero bytes of the first character show the encoding: it is ASCII.
    let decoded = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [1..=255, 0, 0, 0, ..] => wide(bytes, 4, false),
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=255, ..] => wide(bytes, 4, true),
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => wide(bytes, 2, false),
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => wide(bytes, 2, true),
        _ => match bytes.utf8_chunks().next() {
            Some(chunk) if !chunk.invalid().is_empty() => Err(chunk.valid().to_owned()),
            chunk => Ok(chunk.map_or("", |chunk| chunk.valid()).to_owned()),
        },
    };
    let plain = |text: String| {
        // DOS tools end a file with Ctrl-Z.
        let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\u{1a}', '\0']);
        text.replace("\r\n", "\n").replace('\r', "\n")
    };
    decoded.map(plain).map_err(|valid| {
        let valid = plain(valid);
        Error::Invalid(format!(
            "{}: the text is not valid UTF-8, UTF-16 or UTF-32; save the file as UTF-8",
            position(&valid, valid.len())
        ))
    })
}

/// Decodes units of `width` bytes. The error holds the text before the first invalid one.
fn wide(bytes: &[u8], width: usize, big_endian: bool) -> Result<String, String> {
    let append = |unit: u32, byte: &u8| (unit << 8) | u32::from(*byte);
    let units = bytes.chunks_exact(width).map(|unit| {
        if big_endian { unit.iter().fold(0, append) } else { unit.iter().rev().fold(0, append) }
    });
    let letters: Vec<Option<char>> = if width == 2 {
        char::decode_utf16(units.map(|unit| unit as u16)).map(Result::ok).collect()
    } else {
        units.map(char::from_u32).collect()
    };
    let text = letters.iter().map_while(|letter| *letter).collect();
    if letters.contains(&None) || !bytes.len().is_multiple_of(width) { Err(text) } else { Ok(text) }
}

/// "line L, column C" for a byte offset.
pub(super) fn position(text: &str, offset: usize) -> String {
    let before = &text.as_bytes()[..offset.min(text.len())];
    let mut lines = before.split(|&byte| byte == b'\n');
    let last = lines.next_back().unwrap_or_default();
    let column = last.iter().filter(|&&byte| byte & 0xc0 != 0x80).count() + 1;
    format!("line {}, column {column}", lines.count() + 1)
}

/// The byte offset of a line and a byte within it, both counted from 1.
pub(super) fn offset_of(text: &str, line: usize, column: usize) -> usize {
    let start: usize = text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
    (start + column.saturating_sub(1)).min(text.len())
}

/// Names the character at `offset` if it is one that editors or copying insert.
pub(super) fn lookalike(text: &str, offset: usize) -> &'static str {
    match text.get(offset..).and_then(|rest| rest.chars().next()) {
        Some('\u{201c}' | '\u{201d}' | '\u{201e}' | '\u{2018}' | '\u{2019}') => {
            "; replace the typographic quote with \""
        }
        Some('\u{a0}' | '\u{202f}' | '\u{3000}') => "; replace the special space with a plain one",
        Some('\u{200b}' | '\u{feff}') => "; delete the invisible character there",
        Some('`') => "; remove the Markdown fence",
        _ => "",
    }
}
