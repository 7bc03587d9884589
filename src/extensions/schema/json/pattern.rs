//! Rewrites the regular expressions of a JSON Schema, so that characters which JavaScript and Java
//! read literally are literal to the Rust validator too.

use super::walk;
use serde_json::Value;

/// Rewrites every `pattern`, and every key of `patternProperties`, in a schema and its subschemas.
pub(super) fn translate_all(schema: &mut Value) {
    walk::each_subschema(schema, &mut |members| {
        if let Some(Value::String(pattern)) = members.get_mut("pattern") {
            *pattern = translate(pattern);
        }
        if let Some(Value::Object(named)) = members.get_mut("patternProperties") {
            let all = std::mem::take(named).into_iter();
            *named = all.map(|(pattern, inner)| (translate(&pattern), inner)).collect();
        }
    });
}

/// The length of the class, such as `\w` or `\p{L}`, that starts `text`.
fn class_escape(text: &str) -> Option<usize> {
    match text.as_bytes() {
        [b'\\', b'p' | b'P', b'{', ..] => Some(text.find('}').map_or(text.len(), |end| end + 1)),
        [b'\\', letter, ..] if b"dDsSwW".contains(letter) => Some(2),
        _ => None,
    }
}

/// Whether a brace before `text` opens a count of repetitions.
fn is_count(text: &str) -> bool {
    text.trim_start().starts_with(|first: char| first.is_ascii_digit())
        && text
            .trim_start_matches(|character: char| {
                character.is_ascii_digit() || ", ".contains(character)
            })
            .starts_with('}')
}

/// Rewrites one pattern. It escapes literal braces and hyphens, and drops the backslash before `<`,
/// `>` and non-ASCII characters.
fn translate(pattern: &str) -> String {
    let mut out = String::new();
    let mut letters = pattern.chars();
    let mut in_brackets = false;
    let mut in_braces = false;
    let mut after_class = false;
    loop {
        if let Some(length) = class_escape(letters.as_str()) {
            let (class, rest) = letters.as_str().split_at(length);
            out.push_str(class);
            (letters, after_class) = (rest.chars(), true);
            continue;
        }
        let Some(letter) = letters.next() else { return out };
        let rest = letters.as_str();
        match letter {
            '\\' if rest.starts_with(|next: char| "<>".contains(next) || !next.is_ascii()) => {
                out.extend(letters.next())
            }
            '\\' => {
                let length = if rest.starts_with("u{") || rest.starts_with("x{") { 2 } else { 1 };
                in_braces = length == 2;
                out.extend(['\\'].into_iter().chain(letters.by_ref().take(length)));
            }
            '-' if in_brackets && (after_class || class_escape(rest).is_some()) => {
                out.push_str(r"\-")
            }
            '{' if !in_brackets && !is_count(rest) => out.push_str(r"\{"),
            '}' if !in_braces => out.push_str(r"\}"),
            _ => {
                in_braces = (in_braces || (letter == '{' && !in_brackets)) && letter != '}';
                in_brackets = (in_brackets || letter == '[') && letter != ']';
                out.push(letter);
            }
        }
        after_class = false;
    }
}
