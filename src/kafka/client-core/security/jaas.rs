//! The syntax of Java's `sasl.jaas.config`: `MODULE FLAG name="value" …;`.

use purlin_security::tls::Secret;

/// The options of the one login module, or `None` if the text is malformed.
pub(super) fn options(text: &str) -> Option<Vec<(String, Secret)>> {
    let (_module, rest) = word(text)?;
    let (flag, mut rest) = word(rest)?;
    if !["required", "requisite", "sufficient", "optional"].contains(&&*flag.to_lowercase()) {
        return None;
    }
    let mut options = Vec::new();
    while !matches!(rest.trim(), "" | ";") {
        let (name, after) = word(rest)?;
        let (value, after) = word(after.trim_start().strip_prefix('=')?)?;
        options.push((name, Secret::new(value)));
        rest = after;
    }
    Some(options)
}

/// A bare or quoted word, and the text after it.
fn word(text: &str) -> Option<(String, &str)> {
    let text = text.trim_start();
    let Some(quote) = text.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
        let end = text.find(|c: char| c.is_whitespace() || "=;".contains(c)).unwrap_or(text.len());
        return (end > 0).then(|| (text[..end].to_owned(), &text[end..]));
    };
    let mut word = String::new();
    let mut characters = text[1..].chars();
    loop {
        match characters.next()? {
            '\\' => word.push(match characters.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            }),
            end if end == quote => return Some((word, characters.as_str())),
            other => word.push(other),
        }
    }
}

/// A value in quotes.
pub(super) fn quoted(value: &str) -> String {
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('\n', "\\n").replace('\r', "\\r"))
}
