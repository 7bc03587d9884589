//! Resolves JSON escapes in a key or value so that it can be searched, and quotes text for
//! messages.

/// Quotes a user's text for an error message, shortened and with control characters escaped.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", format!("{text:.40}"))
}

/// The most levels of escapes that are resolved, where JSON is nested within JSON strings.
const NESTING_MAX: usize = 3;

/// Yields copies of JSON text, each with one more level of escapes resolved. It stops once no
/// remaining escape could hide a character of the search term `wanted`.
pub(crate) fn unescaped(text: &[u8], wanted: &str) -> impl Iterator<Item = Vec<u8>> {
    let first = unescape(text, wanted);
    let is_nested = first.is_some()
        && text.windows(3).any(|window| matches!(window, [b'{' | b'[', b'\\', b'"']));
    std::iter::successors(first, move |outer| is_nested.then(|| unescape(outer, wanted))?)
        .take(NESTING_MAX)
}

/// Resolves one level of escapes. Returns `None` if that cannot reveal `wanted`.
fn unescape(json: &[u8], wanted: &str) -> Option<Vec<u8>> {
    let is_relevant = |letter| {
        letter == '\\' || wanted.chars().any(|character| character.eq_ignore_ascii_case(&letter))
    };
    if !escapes(json).any(|(_, letter)| is_relevant(letter)) || !json.contains(&b'"') {
        return None;
    }
    let mut plain = Vec::with_capacity(json.len());
    let mut copied = 0;
    for (position, letter) in escapes(json) {
        plain.extend_from_slice(&json[copied..position.start]);
        plain.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        copied = position.end;
    }
    plain.extend_from_slice(&json[copied..]);
    Some(plain)
}

/// The byte range of each escape, with the character that it stands for.
fn escapes(json: &[u8]) -> impl Iterator<Item = (std::ops::Range<usize>, char)> {
    let mut end = 0;
    memchr::memchr_iter(b'\\', json).filter_map(move |at| {
        let (letter, length) = escape(&json[at..]).filter(|_| at >= end)?;
        end = at + length;
        Some((at..end, letter))
    })
}

/// The character of the escape that starts `text`, and its length.
fn escape(text: &[u8]) -> Option<(char, usize)> {
    if let Some(index) = b"\"\\/bfnrt".iter().position(|letter| Some(letter) == text.get(1)) {
        return Some((b"\"\\/\x08\x0c\n\r\t"[index].into(), 2));
    }
    let unit = |escape: &[u8; 6]| {
        u16::from_str_radix(str::from_utf8(escape.strip_prefix(b"\\u")?).ok()?, 16).ok()
    };
    let letter = char::decode_utf16(text.as_chunks().0.iter().map_while(unit)).next()?.ok()?;
    Some((letter, 6 * letter.len_utf16()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn json_is_unescaped_within_lines_and_strings() {
        for text in [r#"INFO {"n":"M\u00fcller"}"#, r#"{"p":"{\"n\":\"M\\u00fcller\"}"}"#] {
            let plain = super::unescaped(text.as_bytes(), "ü").last().unwrap();
            assert!(String::from_utf8(plain).unwrap().contains("Müller"));
        }
    }
}
