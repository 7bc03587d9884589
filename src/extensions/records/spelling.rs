//! Suggestions for mistyped names.

use purlin_base::types::text::printable;

/// The name that a mistyped one most likely meant.
pub fn nearest<'a>(mistyped: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|name| (strsim::jaro_winkler(mistyped, name), name))
        .filter(|(similarity, _)| *similarity > 0.8)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, name)| name)
}

/// The end of a message that suggests the [`nearest`] name; empty if none is close.
pub fn did_you_mean<'a>(mistyped: &str, known: impl Iterator<Item = &'a str>) -> String {
    let suggestion = nearest(mistyped, known);
    suggestion
        .map(|suggestion| format!("; did you mean '{}'?", printable(suggestion)))
        .unwrap_or_default()
}
