//! The names of the schema registry's subjects, and their *contexts*, which are namespaces of
//! subjects.
//!
//! `:.NAME:orders` is the subject `orders` in the context `.NAME`. The default context is empty,
//! and its subjects are stored without a prefix. A config or mode has a scope: a subject, a context
//! (`:.NAME:`), or the whole registry (empty).

use super::{Error, code};
use std::sync::Arc;

/// The longest subject name, including its context.
const SUBJECT_BYTES_MAX: usize = 1024;

/// A subject, scope or context, in its stored form.
pub type Name = Arc<str>;

/// The context that `text` names, if any, and the rest.
pub fn split_prefix(text: &str) -> (Option<&str>, &str) {
    let Some(rest) = text.strip_prefix(':').filter(|rest| rest.starts_with('.')) else {
        return (None, text);
    };
    let (context, name) = rest.split_once(':').unwrap_or((rest, ""));
    (Some(if context == "." { "" } else { context }), name)
}

pub fn context_of(subject: &str) -> &str {
    split_prefix(subject).0.unwrap_or_default()
}

/// The stored form of `text`, which is in `context` unless it names its own.
pub fn qualify(context: &str, text: &str) -> Name {
    let (named_context, name) = split_prefix(text);
    match named_context.unwrap_or(context) {
        "" => name.into(),
        context => format!(":{context}:{name}").into(),
    }
}

/// Checks the name of a scope.
pub fn check_scope(scope: &str) -> Result<(), Error> {
    let cause = if scope.len() > SUBJECT_BYTES_MAX {
        format!("it has {} bytes, and the limit is {SUBJECT_BYTES_MAX}", scope.len())
    } else if scope.contains(char::is_control) {
        "it contains a control character".to_owned()
    } else if split_prefix(scope).1 == "*" {
        "* stands for all subjects in ACLs".to_owned()
    } else if *qualify("", scope) != *scope {
        "write its context once, as :.NAME:".to_owned()
    } else {
        return Ok(());
    };
    Err(Error::new(code::INVALID_SUBJECT, format!("Invalid subject: {cause}.")))
}

/// Checks the name of a subject.
pub fn check(subject: &str) -> Result<(), Error> {
    if split_prefix(subject).1.is_empty() {
        return Err(Error::new(code::INVALID_SUBJECT, "Invalid subject: its name is empty."));
    }
    check_scope(subject)
}

/// The scopes whose settings apply to `scope`, the most specific first.
pub(super) fn scopes(scope: &str) -> [Name; 3] {
    [scope.into(), qualify(context_of(scope), ""), "".into()]
}

/// Whether `subject` lies within `scope`.
pub(super) fn is_within(subject: &str, scope: &str) -> bool {
    if split_prefix(scope).1.is_empty() { subject.starts_with(scope) } else { subject == scope }
}
