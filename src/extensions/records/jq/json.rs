//! Validates JSON (RFC 8259) and finds members in it, without allocating.
//!
//! The crate `jiter` is not used: it took 1.3 to 1.7 times as long on records of short fields, and
//! refuses JSON that jq takes (more than 200 levels, or an integer of more than 4,300 digits).
//!
//! The private functions take a position, and return the one after their token, or `None`.

/// Nesting beyond which text does not count as JSON, as in jq.
const JSON_DEPTH_MAX: usize = 256;

/// The text without surrounding whitespace, if it is one JSON value.
pub(super) fn valid(text: &[u8]) -> Option<&[u8]> {
    let start = skip_whitespace(text, 0);
    let end = value(text, start, 0)?;
    (skip_whitespace(text, end) == text.len()).then(|| &text[start..end])
}

/// Returns the JSON text of the member `name`, or `Some(None)` if the object has no such member.
/// Returns `None` if the text is not a JSON object, or has a name with escapes that might equal
/// `name`.
pub(super) fn member<'a>(text: &'a [u8], name: &[u8]) -> Option<Option<&'a [u8]>> {
    let mut found = None;
    let mut is_certain = true;
    let end = object(text, skip_whitespace(text, 0), 0, |key, value| {
        is_certain &= key.len() < name.len() || !key.contains(&b'\\');
        if key == name {
            found = Some(value);
        }
    })?;
    (is_certain && skip_whitespace(text, end) == text.len()).then_some(found)
}

/// Passes each element of a valid array to `each`, until that returns `None`.
pub(super) fn elements<'a>(
    array: &'a [u8],
    mut each: impl FnMut(&'a [u8]) -> Option<()>,
) -> Option<()> {
    let element = |at| {
        let end = value(array, at, 1)?;
        each(&array[at..end]).map(|()| end)
    };
    items(array, 0, 0, b']', element).map(drop)
}

#[inline]
fn skip_whitespace(text: &[u8], mut at: usize) -> usize {
    // In JSON without whitespace, the first comparison already ends the loop.
    while text
        .get(at)
        .is_some_and(|byte| *byte <= b' ' && matches!(byte, b' ' | b'\n' | b'\r' | b'\t'))
    {
        at += 1;
    }
    at
}

/// Skips one value. It is inlined, so that only a nested value costs a call.
#[inline(always)]
fn value(text: &[u8], at: usize, depth: usize) -> Option<usize> {
    let word = |word: &[u8]| text[at..].starts_with(word).then_some(at + word.len());
    match text.get(at)? {
        b'"' => string(text, at),
        b'{' | b'[' => nested(text, at, depth),
        b't' => word(b"true"),
        b'f' => word(b"false"),
        b'n' => word(b"null"),
        _ => number(text, at),
    }
}

fn nested(text: &[u8], at: usize, depth: usize) -> Option<usize> {
    match text.get(at)? {
        b'[' => items(text, at, depth, b']', |at| value(text, at, depth + 1)),
        _ => object(text, at, depth, |_, _| {}),
    }
}

/// Passes each name, without its quotes, and its value to `each`.
pub(super) fn object<'a>(
    text: &'a [u8],
    at: usize,
    depth: usize,
    mut each: impl FnMut(&'a [u8], &'a [u8]),
) -> Option<usize> {
    expect(text, at, b'{')?;
    items(text, at, depth, b'}', |at| {
        let after_name = string(text, at)?;
        let start = skip_whitespace(text, expect(text, skip_whitespace(text, after_name), b':')?);
        let end = value(text, start, depth + 1)?;
        each(&text[at + 1..after_name - 1], &text[start..end]);
        Some(end)
    })
}

/// The comma-separated items after the bracket at `open`.
#[inline]
fn items(
    text: &[u8],
    open: usize,
    depth: usize,
    close: u8,
    mut item: impl FnMut(usize) -> Option<usize>,
) -> Option<usize> {
    if depth >= JSON_DEPTH_MAX {
        return None;
    }
    let mut at = skip_whitespace(text, open + 1);
    if let Some(end) = expect(text, at, close) {
        return Some(end);
    }
    loop {
        at = skip_whitespace(text, item(at)?);
        match expect(text, at, b',') {
            Some(next) => at = skip_whitespace(text, next),
            None => return expect(text, at, close),
        }
    }
}

#[inline]
fn expect(text: &[u8], at: usize, byte: u8) -> Option<usize> {
    (*text.get(at)? == byte).then_some(at + 1)
}

#[inline(always)]
fn string(text: &[u8], at: usize) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let mut at = expect(text, at, b'"')?;
    loop {
        // Skips to the next quote, backslash or control character, eight bytes at a time.
        while let Some(bytes) = text.get(at..)?.first_chunk() {
            let word = u64::from_le_bytes(*bytes);
            let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word;
            let quotes = word ^ (ONES * 0x22);
            let backslashes = word ^ (ONES * 0x5c);
            let found =
                (below(quotes, 1) | below(backslashes, 1) | below(word, 0x20)) & (ONES << 7);
            at += found.trailing_zeros() as usize / 8;
            if found != 0 {
                break;
            }
        }
        at = match text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => escape(text, at)?,
            0..0x20 => return None,
            _ => at + 1,
        };
    }
}

/// Skips an escape in a string. Surrogates must come in pairs, as jaq requires.
fn escape(text: &[u8], at: usize) -> Option<usize> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |sum, digit| Some(sum * 16 + char::from(*digit).to_digit(16)?))
    };
    if b"\"\\/bfnrt".contains(text.get(at + 1)?) {
        return Some(at + 2);
    }
    match unit(at)? {
        0xd800..0xdc00 => (0xdc00..0xe000).contains(&unit(at + 6)?).then_some(at + 12),
        0xdc00..0xe000 => None,
        _ => Some(at + 6),
    }
}

#[inline]
fn number(text: &[u8], at: usize) -> Option<usize> {
    let digits = |at: usize| {
        let count = text.get(at..)?.iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(at + count)
    };
    let mut at = expect(text, at, b'-').unwrap_or(at);
    at = expect(text, at, b'0').or_else(|| digits(at))?;
    if let Some(fraction) = expect(text, at, b'.') {
        at = digits(fraction)?;
    }
    if let Some(b'e' | b'E') = text.get(at) {
        at = digits(at + 1 + usize::from(matches!(text.get(at + 1), Some(b'+' | b'-'))))?;
    }
    Some(at)
}
