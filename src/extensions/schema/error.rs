//! The crate's error type, and helpers that build its messages.

use super::reference::Reference;
use crate::limits::QUOTED_CHARS_MAX;

/// Why a schema or a payload was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The schema is malformed.
    #[error("{0}")]
    Invalid(String),
    /// The schema exceeds a size limit.
    #[error("{0}")]
    TooLarge(String),
    /// The function that resolves references did not find the schema that this reference names. A
    /// caller that can fetch the referenced schema does so, and parses again.
    #[error(
        "the reference {} names version {} of the subject {}, which does not exist",
        quoted(&.0.name), .0.version, quoted(&.0.subject)
    )]
    MissingReference(Reference),
    /// A record or a JSON value does not fit the schema or the wire format.
    #[error("{0}")]
    Payload(String),
}

impl Error {
    /// Says that the cause lies in a referenced schema.
    pub(super) fn in_reference(self, name: &str) -> Error {
        match self {
            Error::Invalid(cause) => {
                Error::Invalid(format!("in the reference {}: {cause}", quoted(name)))
            }
            other => other,
        }
    }
}

/// A mismatch within a payload. Its path is collected while the recursion returns.
#[derive(Debug)]
pub(super) struct Mismatch {
    cause: String,
    /// The fields and indexes that lead to the mismatch, innermost first.
    path: Vec<String>,
    /// Whether a limit was reached. The caller then tries no other branch of a union.
    pub(super) fatal: bool,
}

impl Mismatch {
    /// A value that does not fit.
    pub(super) fn new(cause: impl Into<String>) -> Mismatch {
        Mismatch { cause: cause.into(), path: Vec::new(), fatal: false }
    }

    /// A limit that was reached.
    pub(super) fn limit(cause: impl Into<String>) -> Mismatch {
        Mismatch { fatal: true, ..Mismatch::new(cause) }
    }

    /// Adds the enclosing field or key.
    pub(super) fn in_field(mut self, name: &str) -> Mismatch {
        self.path.push(format!(".{}", shortened(name, QUOTED_CHARS_MAX)));
        self
    }

    /// Adds the enclosing position in an array.
    pub(super) fn in_item(mut self, index: usize) -> Mismatch {
        self.path.push(format!("[{index}]"));
        self
    }

    /// How deeply the mismatch is nested within the value.
    pub(super) fn depth(&self) -> usize {
        self.path.len()
    }
}

impl From<Mismatch> for Error {
    fn from(mismatch: Mismatch) -> Error {
        let path: String = mismatch.path.iter().rev().map(String::as_str).collect();
        Error::Payload(match path.trim_start_matches('.') {
            "" => mismatch.cause,
            path => format!("field {}: {}", shortened(path, 2 * QUOTED_CHARS_MAX), mismatch.cause),
        })
    }
}

/// Quotes a user's text for a message, shortened and safe for a terminal.
pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", shortened(text, QUOTED_CHARS_MAX))
}

/// Shortens a library's message, which may quote any amount of a user's text.
pub(super) fn cause(error: &dyn std::fmt::Display) -> String {
    shortened(&error.to_string(), 4 * QUOTED_CHARS_MAX)
}

/// Truncates `text` to `chars_max` characters, and escapes control characters.
pub fn shortened(text: &str, chars_max: usize) -> String {
    let mut short = String::new();
    let mut letters = text.chars();
    for letter in letters.by_ref().take(chars_max) {
        if letter.is_control() {
            short.extend(letter.escape_default());
        } else {
            short.push(letter);
        }
    }
    if letters.next().is_some() {
        short.push_str("...");
    }
    short
}
