//! Keeps credentials out of the errors that an object store returns.

/// Characters of a store's error that are shown.
const ERROR_CHARS_MAX: usize = 500;

/// Shortens an error to one line, and removes the secrets from it.
pub(crate) fn redacted(text: String, secrets: &[String]) -> String {
    let text = secrets.iter().fold(text, |text, secret| text.replace(secret, "[redacted]"));
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().take(ERROR_CHARS_MAX).collect()
}
