//! Typed access to one table of a pipeline file. Errors name the file, the line and the key.
//!
//! A message never quotes a value or a line: either may hold a password.

use super::error::Error;
use super::placeholders::{self, Kind};
use crate::limits::connect::FILE_BYTES_MAX;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub use purlin_security::tls::Secret;

/// A secret that is read again each time it is used, so that it follows changes of its files.
/// Kubernetes rotates tokens in that way.
pub struct LiveSecret {
    source: SecretSource,
    /// The value that was last read successfully.
    last: Mutex<Secret>,
}

/// Where a secret is read from.
enum SecretSource {
    /// The name of an environment variable.
    Variable(String),
    File(PathBuf),
    /// A string, which may have references to variables and files.
    Text(Secret),
}

impl SecretSource {
    fn read(&self) -> Result<Secret, String> {
        match self {
            Self::Variable(name) => placeholders::variable(name),
            Self::File(path) => placeholders::file(path),
            Self::Text(text) => placeholders::resolve(text.expose(), Kind::Secret).map(Secret::new),
        }
    }
}

impl LiveSecret {
    /// Reads the secret again. If its file is missing or empty, as during a rotation, it returns
    /// the last value.
    pub fn current(&self) -> Secret {
        let read = self.source.read().ok();
        let mut last = self.last.lock();
        if let Some(read) = read.filter(|read| !read.expose().trim().is_empty()) {
            *last = read;
        }
        last.clone()
    }
}

/// One TOML table. Each getter returns `None` for an absent key, and marks the key as known.
/// `finish` rejects the keys that are not known.
pub struct Settings<'a> {
    file: &'a str,
    text: &'a str,
    /// The table's header for messages, such as `[source]`. It is empty at the top level.
    section: String,
    /// Where the table starts in the text.
    start: Option<usize>,
    table: DeTable<'a>,
    /// The keys that a getter has asked for, whether present or not.
    known: Vec<&'static str>,
}

impl<'a> Settings<'a> {
    /// The top level of `text`. `file` is its name in messages.
    pub fn parse(file: &'a str, text: &'a str) -> Result<Self, Error> {
        let table = DeTable::parse(text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            let line = line_at(text, at);
            let hint = syntax_hint(text.lines().nth(line - 1).unwrap_or_default());
            let cause = error.message().trim();
            Error::Settings(format!("{file}:{line}: not valid TOML: {cause}{hint}"))
        })?;
        let table = table.into_inner();
        Ok(Self { file, text, section: String::new(), start: None, table, known: Vec::new() })
    }

    /// A nested table.
    pub(super) fn section(&mut self, key: &'static str) -> Result<Option<Self>, Error> {
        let Some(value) = self.get_and_mark_known(key) else { return Ok(None) };
        let start = Some(value.span().start);
        let DeValue::Table(table) = value.into_inner() else {
            return Err(self.invalid(key, format!("must be one section, written [{key}]")));
        };
        Ok(Some(Self { section: format!("[{key}]"), start, table, known: Vec::new(), ..*self }))
    }

    /// The string at `key`, which is not marked as known.
    pub(super) fn peek(&self, key: &str) -> Option<&str> {
        self.table.iter().find(|(name, _)| **name.get_ref() == *key)?.1.get_ref().as_str()
    }

    /// Returns a copy with no key marked as known, in which the strings at `keys` have gone through
    /// `rewrite`.
    pub(super) fn rewritten(&self, keys: &[&str], rewrite: impl Fn(&str) -> String) -> Self {
        let mut table = self.table.clone();
        for (name, value) in table.iter_mut() {
            if let DeValue::String(text) = value.get_mut()
                && keys.contains(&&**name.get_ref())
                // A string with an invalid placeholder, such as `${table}`, is left unchanged, so
                // that reading it later still fails.
                && placeholders::resolve(text, Kind::Plain).is_ok()
            {
                *text = rewrite(text).into();
            }
        }
        Self { section: self.section.clone(), table, known: Vec::new(), ..*self }
    }

    /// A string that is not empty.
    pub fn string(&mut self, key: &'static str) -> Result<Option<String>, Error> {
        self.get_converted(key, "a string in quotes, and not empty", non_empty_text)
    }

    /// A list of strings that is not empty. One string counts as a list.
    pub fn strings(&mut self, key: &'static str) -> Result<Option<Vec<String>>, Error> {
        self.get_converted(key, "a list of one or more strings, such as [\"a\", \"b\"]", |value| {
            match value.as_array() {
                Some(items) if items.is_empty() => None,
                Some(items) => items.iter().map(|item| non_empty_text(item.get_ref())).collect(),
                None => Some(vec![non_empty_text(value)?]),
            }
        })
    }

    /// As [`Self::strings`], but the list may be empty.
    pub fn list(&mut self, key: &'static str) -> Result<Option<Vec<String>>, Error> {
        match self.get_and_mark_known(key).map(Spanned::into_inner) {
            Some(DeValue::Array(items)) if items.is_empty() => Ok(Some(Vec::new())),
            _ => self.strings(key),
        }
    }

    /// A table of strings, in the file's order. The parts of a dotted key are joined, and a number
    /// or a boolean counts as its text.
    pub fn pairs(&mut self, key: &'static str) -> Result<Option<Vec<(String, String)>>, Error> {
        self.get_converted(
            key,
            "a table of strings with distinct names, such as { a = \"b\" }",
            |value| {
                let mut found = BTreeMap::new();
                flatten(value.as_table()?, "", &mut found)?;
                let mut found = Vec::from_iter(found);
                found.sort_dyn_by_key(|(_, (at, _))| *at);
                Some(found.into_iter().map(|(name, (_, text))| (name, text)).collect())
            },
        )
    }

    /// `true` or `false`.
    pub fn boolean(&mut self, key: &'static str) -> Result<Option<bool>, Error> {
        self.get_converted(key, "true or false, without quotes", |value| value.as_bool())
    }

    /// A whole number within `range`.
    pub fn integer(
        &mut self,
        key: &'static str,
        range: RangeInclusive<u64>,
    ) -> Result<Option<u64>, Error> {
        let min = range.start();
        let max = range.end();
        self.get_converted(
            key,
            &format!("a whole number from {min} to {max}, without quotes"),
            |value| {
                let digits = value.as_integer()?;
                let number = u64::from_str_radix(digits.as_str(), digits.radix()).ok()?;
                range.contains(&number).then_some(number)
            },
        )
    }

    /// A time span with its unit, of at most a week.
    pub fn duration(&mut self, key: &'static str) -> Result<Option<Duration>, Error> {
        let wanted = "a time span with its unit, such as \"250ms\" or \"10s\", of at most a week";
        self.get_converted(key, wanted, |value| {
            let span: jiff::SignedDuration = value.as_str()?.trim().parse().ok()?;
            Duration::try_from(span).ok().filter(|span| span.as_secs() <= 7 * 86_400)
        })
    }

    /// One of `choices`, by name.
    pub fn choice<T: Copy>(
        &mut self,
        key: &'static str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, Error> {
        let names: Vec<String> = choices.iter().map(|(name, _)| format!("\"{name}\"")).collect();
        self.get_converted(key, &format!("one of {}", names.join(", ")), |value| {
            let chosen = value.as_str()?;
            choices.iter().find(|(name, _)| *name == chosen).map(|(_, choice)| *choice)
        })
    }

    /// A path. A relative one starts at the working directory.
    pub fn path(&mut self, key: &'static str) -> Result<Option<PathBuf>, Error> {
        let Some(path) = self.string(key)? else { return Ok(None) };
        self.check_path(key, &path)?;
        Ok(Some(PathBuf::from(path)))
    }

    /// A string that `parse` reads. Its error continues a sentence that starts with the key.
    pub fn parsed<T>(
        &mut self,
        key: &'static str,
        parse: fn(&str) -> Result<T, &'static str>,
    ) -> Result<Option<T>, Error> {
        let text = self
            .get_converted(key, "a string in quotes", |value| value.as_str().map(str::to_owned))?;
        text.map(|text| parse(&text).map_err(|cause| self.invalid(key, cause))).transpose()
    }

    /// Rejects a path that was written for a shell, or for another machine.
    pub fn check_path(&self, key: &str, path: &str) -> Result<(), Error> {
        let is_home = path == "~" || (path.starts_with('~') && path.contains('/'));
        if is_home || path.starts_with('$') {
            return Err(self.invalid(key, "must be spelled out: ~ and $NAME are not expanded"));
        }
        if let Some(cause) = why_not_local(path) {
            return Err(self.invalid(
                key,
                format!("{cause}, but must be a local path; begin such a path with ./"),
            ));
        }
        if path.contains(char::is_control) || path.trim() != path {
            let cause = "must not contain control characters, or start or end with a space";
            return Err(self.invalid(key, cause));
        }
        Ok(())
    }

    /// A string, `{ env = "NAME" }` or `{ file = "PATH" }`. The string may contain `${env:NAME}`
    /// and `${file:PATH}`. A file's final newline is dropped.
    pub fn secret(&mut self, key: &'static str) -> Result<Option<Secret>, Error> {
        Ok(self.live_secret(key)?.map(|secret| secret.last.lock().clone()))
    }

    /// As [`Self::secret`], for a secret whose file may change.
    pub fn live_secret(&mut self, key: &'static str) -> Result<Option<LiveSecret>, Error> {
        self.get_and_mark_known(key).map(|value| self.read_secret(key, value.get_ref())).transpose()
    }

    /// A table whose values are as for [`Self::live_secret`].
    pub(crate) fn secrets(
        &mut self,
        key: &'static str,
    ) -> Result<Vec<(String, LiveSecret)>, Error> {
        let Some(value) = self.get_and_mark_known(key) else { return Ok(Vec::new()) };
        let Some(table) = value.get_ref().as_table() else {
            return Err(self.invalid(key, "must be a table, such as { a = \"b\" }"));
        };
        let mut secrets = Vec::new();
        for (name, value) in table {
            secrets.push((name.get_ref().to_string(), self.read_secret(key, value.get_ref())?));
        }
        Ok(secrets)
    }

    /// Determines where the secret `value` comes from, and reads it for the first time.
    fn read_secret(&self, key: &str, value: &DeValue<'_>) -> Result<LiveSecret, Error> {
        let found = match value.as_table().filter(|table| table.len() == 1) {
            Some(table) => table.iter().next().and_then(|(kind, name)| {
                Some((Some(&**kind.get_ref()), non_empty_text(name.get_ref())?))
            }),
            None => non_empty_text(value).map(|text| (None, text)),
        };
        let source = match found {
            Some((Some("env"), name)) => SecretSource::Variable(name),
            Some((Some("file"), path)) => SecretSource::File(path.into()),
            Some((None, text)) => SecretSource::Text(Secret::new(text)),
            _ => {
                let cause = "must be a string, { env = \"NAME\" } or { file = \"PATH\" }";
                return Err(self.invalid(key, cause));
            }
        };
        let first = source.read().map_err(|cause| self.invalid(key, cause))?;
        Ok(LiveSecret { source, last: Mutex::new(first) })
    }

    /// The error for an absent key that is required.
    pub fn missing(&self, key: &str, example: &str) -> Error {
        match self.unknown_keys().find(|found| is_similar(found, key)) {
            Some(found) => self.invalid(found, format!("is unknown; did you mean `{key}`?")),
            None => {
                let subject = if self.section.is_empty() { "the file" } else { &self.section };
                self.error_at(self.start, &format!("{subject} needs `{key}`, as in: {example}"))
            }
        }
    }

    /// The error for a bad value. `cause` continues a sentence that starts with the key.
    pub fn invalid(&self, key: &str, cause: impl fmt::Display) -> Error {
        let at = self.table.iter().find(|(name, _)| **name.get_ref() == *key);
        let at = at.map(|(name, _)| name.span().start).or(self.start);
        let shown: String = key.chars().take(100).flat_map(char::escape_debug).collect();
        let section =
            if self.section.is_empty() { String::new() } else { format!(" in {}", self.section) };
        self.error_at(at, &format!("`{shown}`{section} {cause}"))
    }

    /// How many of the keys that were asked for are present.
    pub fn used(&self) -> usize {
        self.table.len() - self.unknown_keys().count()
    }

    /// Rejects any key that nobody has asked for.
    pub fn finish(&self) -> Result<(), Error> {
        let Some(key) = self.unknown_keys().next() else { return Ok(()) };
        Err(match self.known.iter().find(|known| is_similar(key, known)) {
            Some(known) => self.invalid(key, format!("is unknown; did you mean `{known}`?")),
            None => self.invalid(key, format!("is unknown; use {}", self.known.join(", "))),
        })
    }

    /// The keys of the table that no getter has asked for.
    fn unknown_keys(&self) -> impl Iterator<Item = &str> {
        let keys = self.table.iter().map(|(key, _)| &**key.get_ref());
        keys.filter(|key| !self.known.iter().any(|known| known == key))
    }

    fn get_and_mark_known(&mut self, key: &'static str) -> Option<Spanned<DeValue<'a>>> {
        if !self.known.contains(&key) {
            self.known.push(key);
        }
        self.table.iter().find(|(name, _)| **name.get_ref() == *key).map(|(_, value)| value.clone())
    }

    /// Resolves the placeholders in the value at `key`, and converts it. If `convert` returns
    /// `None`, the error says that the value must be `wanted`.
    fn get_converted<T>(
        &mut self,
        key: &'static str,
        wanted: &str,
        convert: impl FnOnce(&DeValue<'a>) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(mut value) = self.get_and_mark_known(key) else { return Ok(None) };
        let kind = if self.section == "[transform]" { Kind::Program } else { Kind::Plain };
        resolve_placeholders(value.get_mut(), kind).map_err(|cause| self.invalid(key, cause))?;
        let converted = convert(value.get_ref());
        converted.map(Some).ok_or_else(|| self.invalid(key, format!("must be {wanted}")))
    }

    fn error_at(&self, at: Option<usize>, message: &str) -> Error {
        let line = at.map(|at| format!(":{}", line_at(self.text, at))).unwrap_or_default();
        Error::Settings(format!("{}{line}: {message}", self.file))
    }
}

/// A small text file, without its byte order mark.
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(purlin_base::encoding::decode(&bytes).map_err(io::Error::other)?.into_owned())
}

/// Says why `path` looks like a Windows path, a URL or a remote path. A path whose first component
/// exists counts as local, because an earlier release may have accepted the path and created that
/// directory.
fn why_not_local(path: &str) -> Option<&'static str> {
    let first = path.split('/').next().unwrap_or_default();
    match first.split_once(':') {
        _ if Path::new(first).exists() => None,
        _ if first.starts_with(r"\\")
            || matches!(first.as_bytes(), [_, b':'] | [_, b':', b'\\', ..]) =>
        {
            Some("is a Windows path")
        }
        _ if purlin_bucket::url_scheme(path).is_some() => Some("is a URL"),
        Some((host, _)) if host.contains('@') => Some("names another host"),
        _ => None,
    }
}

/// Passes every string in `value` through [`placeholders::resolve`], which replaces references such
/// as `${env:NAME}`.
fn resolve_placeholders(value: &mut DeValue<'_>, kind: Kind) -> Result<(), String> {
    match value {
        DeValue::String(text) => *text = placeholders::resolve(text, kind)?.into(),
        DeValue::Array(items) => {
            items.iter_mut().try_for_each(|item| resolve_placeholders(item.get_mut(), kind))?;
        }
        DeValue::Table(table) => {
            table
                .iter_mut()
                .try_for_each(|(_, item)| resolve_placeholders(item.get_mut(), kind))?;
        }
        _ => {}
    }
    Ok(())
}

/// Adds each value under its dotted name, with its position in the file.
fn flatten(
    table: &DeTable<'_>,
    prefix: &str,
    into: &mut BTreeMap<String, (usize, String)>,
) -> Option<()> {
    for (key, value) in table {
        let name = format!("{prefix}{}", key.get_ref());
        let text = match value.get_ref() {
            DeValue::Table(nested) if !nested.is_empty() => {
                flatten(nested, &format!("{name}."), into)?;
                continue;
            }
            DeValue::Integer(digits) => {
                i64::from_str_radix(digits.as_str(), digits.radix()).ok()?.to_string()
            }
            DeValue::Float(number) => number.as_str().to_owned(),
            DeValue::Boolean(flag) => flag.to_string(),
            other => other.as_str()?.to_owned(),
        };
        if into.insert(name, (value.span().start, text)).is_some() {
            return None;
        }
    }
    Some(())
}

fn non_empty_text(value: &DeValue<'_>) -> Option<String> {
    value.as_str().filter(|text| !text.trim().is_empty()).map(str::to_owned)
}

fn line_at(text: &str, at: usize) -> usize {
    text.as_bytes()[..at.min(text.len())].split(|byte| *byte == b'\n').count()
}

/// Whether the key `found` is probably a misspelling of `known`.
fn is_similar(found: &str, known: &str) -> bool {
    let found = found.to_lowercase().replace(['-', '.'], "_");
    strsim::osa_distance(&found, known) <= if known.len() > 4 { 2 } else { 1 }
}

fn syntax_hint(line: &str) -> &'static str {
    if line.contains(['“', '”', '‘', '’']) {
        "; replace the typographic quotes with \" or '"
    } else if line.contains(['\u{a0}', '\u{200b}', '\u{feff}']) {
        "; the line contains an invisible character, such as a no-break space"
    } else if line.starts_with("```") {
        "; remove the Markdown fence"
    } else if line.contains(':') && !line.contains('=') {
        "; write key = \"value\""
    } else if line.contains('\\') || line.matches('"').count() > 2 {
        "; text with \" or \\ goes between single quotes"
    } else {
        ""
    }
}
