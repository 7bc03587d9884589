//! The syntax of Java properties files, such as Kafka's `server.properties`.

use super::file::{Entries, is_bare_key};
use super::layer::excerpt;

/// The characters that the format treats as white space within a line.
const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// Whether every line is a plain `key=value`, with none of TOML's quotes, arrays or tables.
pub(super) fn resembles(text: &str) -> bool {
    logical_lines(text).iter().all(|(_, line)| {
        line.split_once('=').is_some_and(|(key, value)| {
            is_bare_key(key.trim()) && !value.trim_start().starts_with(['"', '\'', '[', '{'])
        })
    })
}

/// Parses text whose lines end in `\n`.
///
/// # Errors
/// The first line that is not a key with a value.
pub(super) fn parse(text: &str) -> Result<Entries, String> {
    let entry = |(number, line): &(usize, String)| {
        let invalid = |why: &str| format!("line {number} {why}: {}", excerpt(line));
        let Some(at) = line.find(|c: char| c == '=' || c == ':' || BLANKS.contains(&c)) else {
            return Err(invalid("has no value; write KEY=VALUE"));
        };
        let (key, rest) = line.split_at(at);
        if !is_bare_key(key) {
            return Err(invalid("does not begin with a key; write KEY=VALUE"));
        }
        let rest = rest.trim_start_matches(BLANKS);
        let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_matches(BLANKS);
        // Quotes around a value are removed. Java would keep them, but no setting has a use for
        // them.
        let value = value.strip_prefix('"').and_then(|v| v.strip_suffix('"')).unwrap_or(value);
        let value = unescape(value).ok_or_else(|| invalid("has a malformed \\uXXXX escape"))?;
        Ok((key.to_owned(), value))
    };
    logical_lines(text).iter().map(entry).collect()
}

/// Lines with their numbers, without comments, and with continuation lines joined.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    let mut continues = false;
    for (index, line) in text.lines().enumerate() {
        let line = line.trim_start_matches(BLANKS);
        if !continues {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            lines.push((index + 1, String::new()));
        }
        continues = (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
        if let Some((_, joined)) = lines.last_mut() {
            joined.push_str(&line[..line.len() - usize::from(continues)]);
        }
    }
    lines
}

fn unescape(value: &str) -> Option<String> {
    // `\uXXXX` is a UTF-16 code unit, so two of them may form one character.
    let mut units: Vec<u16> = Vec::new();
    let mut characters = value.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next() {
                Some('u') => {
                    let mut digits = (0..4).map(|_| characters.next()?.to_digit(16));
                    let unit = digits.try_fold(0, |unit, digit| Some(unit * 16 + digit?))?;
                    units.push(u16::try_from(unit).ok()?);
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                other => other.unwrap_or(' '),
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_comments_continuations_and_escapes_follow_java() {
        let text = "# c \\\n! c\n a = 1 \nb:2\nc 3\nd=x,\\\n   #y\ne=h\\:1\\\\\nf=\\u00fc\\ud83d\\ude00\ng=\n";
        let parsed = parse(text).expect("valid");
        let parsed: Vec<_> = parsed.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(parsed, ["a=1", "b=2", "c=3", "d=x,#y", "e=h:1\\", "f=ü😀", "g="]);
        assert!(parse("a=1\n\nb=\\u12").expect_err("short escape").starts_with("line 3 "));
    }

    #[test]
    fn no_short_text_panics_or_yields_a_malformed_key() {
        let alphabet = ['a', 'u', '=', ' ', '\\', '\n', '"', 'é'];
        for mut number in 0..alphabet.len().pow(6) {
            let mut text = String::new();
            while number > 0 {
                text.push(alphabet[number % alphabet.len()]);
                number /= alphabet.len();
            }
            resembles(&text);
            for (key, _) in parse(&text).unwrap_or_default() {
                assert!(is_bare_key(&key), "{text:?}");
            }
        }
    }
}
