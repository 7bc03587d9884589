//! References such as `${env:NAME}` in the strings of a pipeline file.
//!
//! A setting that holds a secret may refer to a variable or a file. Any other placeholder is
//! refused, because using it unexpanded would send a wrong login, or write to a wrong place.
//! Doubling a placeholder's `$` makes it literal text. Each error text is the end of a sentence
//! that begins with the setting's name, and quotes no part of a secret.

use super::settings::Secret;
use std::path::Path;

/// The advice that ends an error about a refused placeholder.
const LITERAL: &str = "if the $ is meant as text, write $$";

/// What a string may contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Its references are expanded.
    Secret,
    /// Logs and listings may show it, so nothing is expanded.
    Plain,
    /// As `Plain`, but `$NAME` is one of jq's variables.
    Program,
}

/// The value that `text` stands for.
pub(super) fn resolve(text: &str, kind: Kind) -> Result<String, String> {
    let mut value = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        value.push_str(&rest[..at]);
        let before = text[..text.len() - rest.len() + at].chars().next_back();
        let may_be_bare = kind != Kind::Program
            && !before.is_some_and(|last| last.is_alphanumeric() || matches!(last, '$' | '\\'));
        rest = &rest[at..];
        let escaped = placeholder(&rest[1..], may_be_bare);
        rest = match (escaped, placeholder(rest, may_be_bare)) {
            (Some(literal), _) => {
                value.push_str(literal);
                &rest[1 + literal.len()..]
            }
            (None, Some(reference)) => {
                value.push_str(expand(reference, kind)?.expose());
                &rest[reference.len()..]
            }
            (None, None) => {
                value.push('$');
                &rest[1..]
            }
        };
    }
    value.push_str(rest);
    Ok(value)
}

/// Returns the `${…}`, `$(NAME)` or `$NAME` with which `text` starts. `$NAME` counts only if
/// `may_be_bare`. The last two forms need a name in capitals, because passwords and patterns
/// contain `$` too.
fn placeholder(text: &str, may_be_bare: bool) -> Option<&str> {
    let is_name = |name: &str| {
        name.len() > 1
            && name.starts_with(|first: char| first.is_ascii_uppercase())
            && name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
    };
    let body = text.strip_prefix('$')?;
    let length = if body.starts_with('{') {
        body.find('}')? + 1
    } else if let Some(inner) = body.strip_prefix('(') {
        inner.find(')').filter(|end| is_name(&inner[..*end]))? + 2
    } else {
        let is_part = |next: char| next.is_alphanumeric() || matches!(next, '_' | '$');
        let end = body.find(|next| !is_part(next)).unwrap_or(body.len());
        (may_be_bare && is_name(&body[..end])).then_some(end)?
    };
    Some(&text[..=length])
}

fn expand(reference: &str, kind: Kind) -> Result<Secret, String> {
    if kind != Kind::Secret {
        return Err(format!(
            "must be spelled out: placeholders such as ${{NAME}} are not expanded in it; {LITERAL}"
        ));
    }
    let inner = reference.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    let (secret, source) = match inner.and_then(|inner| inner.split_once(':')) {
        Some(("env", name)) => (variable(name)?, format!("the environment variable {name}")),
        Some(("file", path)) => (file(Path::new(path))?, format!("the file {path}")),
        _ => {
            return Err(format!(
                "has a placeholder that is not expanded; write ${{env:NAME}} or ${{file:PATH}}, or \
                 {LITERAL}"
            ));
        }
    };
    if secret.expose().trim().is_empty() {
        return Err(format!("needs {source}, which is empty"));
    }
    Ok(secret)
}

/// The value of an environment variable.
pub(super) fn variable(name: &str) -> Result<Secret, String> {
    let value = std::env::var(name).map(Secret::new);
    value.map_err(|_| format!("needs the environment variable {name}; set it"))
}

/// The content of a file, without its final newline.
pub(super) fn file(path: &Path) -> Result<Secret, String> {
    Secret::read(path).map_err(|error| format!("needs its file: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_is_expanded_or_refused() {
        let path = std::env::var("PATH").unwrap();
        assert_eq!(resolve("a ${env:PATH}$", Kind::Secret), Ok(format!("a {path}$")));
        for text in ["a${env:PATH}", "${file:/x}", "a/${HOST}.log", "a $(TOKEN)"] {
            assert!(resolve(text, Kind::Plain).is_err(), "{text}");
            assert!(resolve(text, Kind::Program).is_err(), "{text}");
        }
        for text in ["Bearer $TOKEN", "u:$PG_PASS@h", "${TOKEN}", "${env:PURLIN_UNSET}", "${}"] {
            assert!(resolve(text, Kind::Secret).is_err(), "{text}");
        }
    }

    #[test]
    fn other_dollars_are_text() {
        for text in ["pa$$WORD", "$2a$10$N9QO", "$ecret", "^a$", r"\$USD", "$TAG$", "é$é", "${"] {
            assert_eq!(resolve(text, Kind::Secret).as_deref(), Ok(text));
        }
        assert_eq!(resolve(". as $ROW | $ROW", Kind::Program).as_deref(), Ok(". as $ROW | $ROW"));
        assert_eq!(resolve("$${env:A} $$USD", Kind::Plain).as_deref(), Ok("${env:A} $USD"));
    }
}
