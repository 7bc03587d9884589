//! Makes text from users safe to show in terminals, metrics and shell commands.

use std::fmt::{Display, Write as _};

/// `text` on one line, with nothing that could command a terminal.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unprintable(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Control characters, and those that reorder or break the text around them.
pub fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Quotes text as one word for bash, zsh and fish, on one line. The web console's function `quoted`
/// follows the same rules.
///
/// No such word can hold a NUL or end in a line feed, so these are replaced by the literal text
/// `\0` and `\n`.
pub fn shell_word(word: impl Display) -> String {
    let word = word.to_string().replace('\0', r"\0");
    let body = word.trim_end_matches('\n');
    let word = body.to_owned() + &r"\n".repeat(word.len() - body.len());
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "-_./,:=@+%".contains(character);
    if !word.is_empty() && !word.starts_with(['=', '%']) && word.chars().all(is_plain) {
        return word;
    }
    if word.contains(is_unprintable) {
        let mut format = String::new();
        for byte in word.bytes() {
            if byte.is_ascii_alphanumeric() {
                format.push(byte.into());
            } else {
                _ = write!(format, r"\{byte:03o}");
            }
        }
        return format!(r#""$(printf '{format}')""#);
    }
    // Backslashes and single quotes are escaped outside the quotes, because fish treats a backslash
    // within single quotes as an escape, while bash and zsh do not.
    let parts = word.split('\'').map(|part| part.replace('\\', r"'\\'"));
    format!("'{}'", Vec::from_iter(parts).join(r"'\''"))
}

/// Whether a path still has what a shell or a template would have replaced: a leading `~` or `$`,
/// or a placeholder. Used as it is, it would name a new directory that nobody looks for.
pub fn is_unexpanded_path(path: &str) -> bool {
    path.trim_start_matches('/').starts_with(['~', '$']) || has_placeholder(path)
}

/// Whether `text` has a placeholder of a shell, of Kubernetes or of a template.
pub fn has_placeholder(text: &str) -> bool {
    [("${", "}"), ("$(", ")"), ("{{", "}}")]
        .iter()
        .any(|(open, close)| text.split_once(open).is_some_and(|(_, rest)| rest.contains(close)))
}

/// What to do about a path for which [`is_unexpanded_path`] holds.
pub const UNEXPANDED_PATH: &str = "its ~ or variable was not expanded; spell the path out, or create it first if it is meant literally";
