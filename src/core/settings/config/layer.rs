//! A `Layer` holds the settings of one source, such as the flags or a file. `Problems` collects the
//! errors and warnings that are found while settings are read.

use super::Error;
use std::collections::BTreeMap;

/// The kind of source that a value was first given in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Flag,
    /// One of Purlin's environment variables.
    Variable,
    /// One of the environment variables that Kafka's container images accept.
    Kafka,
    File,
    Default,
    /// The value is in `node.toml`, the node's saved settings, without a comment that names its
    /// origin. The first release or a person wrote it.
    Unknown,
}

/// One value and where it came from.
#[derive(Debug, Clone)]
pub struct Setting {
    pub value: String,
    /// The flag, variable or file that it was read from.
    pub source_name: String,
    pub origin: Origin,
    /// Whether it was read from `node.toml`.
    pub saved: bool,
}

impl Setting {
    pub(super) fn new(value: impl Into<String>, source_name: &str, origin: Origin) -> Self {
        Self { value: value.into(), source_name: source_name.to_owned(), origin, saved: false }
    }

    /// Describes where the value comes from. For a value that an earlier start saved, it adds where
    /// that start got it.
    pub fn source(&self) -> String {
        let origin = match self.origin {
            _ if !self.saved => return self.source_name.clone(),
            Origin::Flag => "saved from a flag",
            Origin::Variable => "saved from the environment",
            Origin::Kafka => "saved from Kafka's variables",
            Origin::File => "saved from a config file",
            Origin::Default => "saved default",
            Origin::Unknown => "source not recorded",
        };
        format!("{} ({origin})", self.source_name)
    }

    /// The error that rejects this value of `key` for `reason`.
    pub(super) fn invalid(&self, key: &str, reason: impl Into<String>) -> Error {
        Error::BadValue {
            key: excerpt(key),
            value: excerpt(&self.value),
            source_name: self.source_name.clone(),
            reason: reason.into(),
        }
    }
}

/// Whether `key` is one of `names`, with or without the prefix `listener.name.NAME.`.
pub(super) fn is_known(key: &str, names: &[&str]) -> bool {
    names.contains(&super::split_listener_key(key).map_or(key, |(_, base_key)| base_key))
}

/// Settings by key.
pub(crate) type Layer = BTreeMap<String, Setting>;

/// Everything that is wrong or doubtful, so that one check reports it all.
#[derive(Debug, Default)]
pub struct Problems {
    pub errors: Vec<Error>,
    pub warnings: Vec<String>,
}

impl Problems {
    /// Logs the warnings.
    ///
    /// # Errors
    /// The first error.
    pub fn log(self) -> Result<(), Error> {
        for warning in &self.warnings {
            purlin_base::warn!("{warning}");
        }
        self.errors.into_iter().next().map_or(Ok(()), Err)
    }
}

/// The start of a user's text, short enough for a message and without control characters.
pub(super) fn excerpt(text: &str) -> String {
    const CHARACTERS_MAX: usize = 200;
    let mut shown = String::new();
    for (count, character) in text.chars().enumerate() {
        if count == CHARACTERS_MAX {
            shown.push('…');
            break;
        }
        match character {
            '\'' | '"' | '\\' => shown.push(character),
            // Also reveals invisible characters, such as a no-break space in a key.
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown
}

/// The known name that `key` most likely means.
pub(super) fn nearest<'a>(key: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    const SIMILARITY_MIN: f64 = 0.8;
    let key = excerpt(key).to_lowercase();
    names
        .map(|name| {
            let lower = name.to_lowercase();
            // A key that lacks only the prefix `log.` or `purlin.` is a perfect match, such as the
            // topic config `retention.ms` for `log.retention.ms`.
            let prefix = lower.strip_suffix(&key);
            let similarity = match prefix {
                Some("log." | "log_" | "purlin." | "purlin_") => 1.0,
                _ => strsim::jaro_winkler(&key, &lower),
            };
            (similarity, name)
        })
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}

/// Returns the known name that is at most one or two edits away from `key`. The test is stricter
/// than that of [`nearest`], because callers use it to choose between an error and a warning.
pub(super) fn misspelled<'a>(key: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let normalise = |name: &str| name.to_lowercase().replace(['_', '-'], ".");
    let key = normalise(&excerpt(key));
    let edits_max = if key.len() > 12 { 2 } else { 1 };
    names
        .filter(|name| name.len().abs_diff(key.len()) <= edits_max)
        .map(|name| (strsim::osa_distance(&key, &normalise(name)), name))
        .filter(|(edits, _)| *edits <= edits_max)
        .min()
        .map(|(_, name)| name)
}

/// The error for a key that does not exist, with the nearest one that does.
pub(super) fn unknown<'a>(
    key: &str,
    source_name: &str,
    names: impl Iterator<Item = &'a str> + Clone,
) -> Error {
    let suggestion = super::kafka_names::purlin_key_of(key)
        .or_else(|| misspelled(key, names.clone()))
        .or_else(|| nearest(key, names))
        .map(str::to_owned);
    Error::UnknownKey { key: excerpt(key), source_name: source_name.to_owned(), suggestion }
}
