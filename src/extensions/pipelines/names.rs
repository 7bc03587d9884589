//! The rules for the names of pipelines, of their instances and of the topics that they write.

use crate::limits::connect as limits;

/// In a sink's topic, this stands for the table that a record came from.
pub(super) const TABLE_PLACEHOLDER: &str = "{table}";

/// Returns the text that replaces [`TABLE_PLACEHOLDER`] for `table`. It is the table's name, with
/// `_` for each character that a topic's name cannot have.
pub(super) fn topic_part(table: &str) -> String {
    table.replace(|character| !is_name_char(character), "_")
}

/// Checks the name of a pipeline or an instance. The error has no subject ("must start with ..."),
/// so the caller puts one before it.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_valid = name.len() <= limits::NAME_CHARS_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(is_name_char);
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "must start with an ASCII letter or digit, and have at most {} of those, '.', '_' and '-'",
            limits::NAME_CHARS_MAX
        )
    })
}

/// Whether a character may be part of a pipeline's or topic's name.
pub(super) fn is_name_char(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}
