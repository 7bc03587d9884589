//! Decodes text files, and describes positions within a text for error messages.

use purlin_base::encoding::{NotText, decode};

/// The text of a file, with LF line ends.
pub fn text_of_file(bytes: &[u8]) -> Result<String, NotText> {
    // DOS tools end a file with Ctrl-Z.
    Ok(decode(bytes)?.trim_end_matches('\u{1a}').replace("\r\n", "\n").replace('\r', "\n"))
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

/// Returns a hint for an error message if the character at `offset` is one that editors or copying
/// insert.
pub(super) fn lookalike_hint(text: &str, offset: usize) -> &'static str {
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
