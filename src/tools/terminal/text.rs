//! Text helpers for the command line: plurals, backslash escapes and readable sizes.

/// A count with its noun: `1 node`, `3 nodes`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Turns `\n`, `\r`, `\t`, `\0`, `\\` and `\xNN` into the bytes they stand for.
///
/// # Errors
/// The text has an invalid escape, which the message names.
pub fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.extend_from_slice(&rest.as_bytes()[..at]);
        rest = unescape_one(&rest[at + 1..], &mut out)?;
    }
    out.extend_from_slice(rest.as_bytes());
    Ok(out)
}

/// Decodes the escape at the start of `text`, which follows a backslash, into `out`. Returns the
/// rest of the text.
pub fn unescape_one<'a>(text: &'a str, out: &mut Vec<u8>) -> Result<&'a str, String> {
    let mut characters = text.chars();
    let byte = match characters.next() {
        Some('n') => b'\n',
        Some('r') => b'\r',
        Some('t') => b'\t',
        Some('0') => 0,
        Some('\\') => b'\\',
        Some('x') => {
            let digits = text.get(1..3).unwrap_or_default();
            let byte = u8::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'));
            let byte = byte.ok_or_else(|| format!("'\\x{digits}' needs two hexadecimal digits"))?;
            out.push(byte);
            return Ok(&text[3..]);
        }
        Some(other) => {
            return Err(format!("'\\{other}' is no escape; there are \\n \\r \\t \\0 \\\\ \\xNN"));
        }
        None => return Err("a backslash stands at the end; write \\\\ for one".to_owned()),
    };
    out.push(byte);
    Ok(characters.as_str())
}

/// Bytes with a unit, for people.
pub fn bytes_for_people(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1000.0 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_become_bytes() {
        assert_eq!(unescape(r"a\t\x00\xfF\\\n"), Ok(b"a\t\0\xff\\\n".to_vec()));
        assert_eq!(unescape("plain ü"), Ok("plain ü".as_bytes().to_vec()));
        for bad in [r"\q", r"\", r"\x", r"\x1", r"\xzz", r"\xü"] {
            assert!(unescape(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(bytes_for_people(999), "999 B");
        assert_eq!(bytes_for_people(1_234_567), "1.2 MB");
    }
}
