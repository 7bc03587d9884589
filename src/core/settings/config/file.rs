//! Reads a settings file into keys and values: size limit, encoding, and TOML or Java properties.

use super::layer::excerpt;
use super::{Error, properties};
use crate::broker::SUPER_USERS;
use purlin_base::encoding;
use std::borrow::Cow;
use std::io::{self, Read as _};
use std::path::Path;

/// The most bytes that are read from a settings file.
const SETTINGS_FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The most entries of a settings file: several times the number of keys that Kafka has.
const ENTRIES_MAX: usize = 2_000;

/// Keys and values. A key may repeat.
pub(crate) type Entries = Vec<(String, String)>;

/// The syntax of a file, which also decides whether Kafka's own keys are translated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Toml,
    Properties,
}

/// Reads the file of `--config`. The extension decides the dialect; if it is neither `.toml` nor
/// `.properties`, the content does.
pub(super) fn read(path: &Path) -> Result<(Entries, Dialect), Error> {
    let bytes = read_bytes(path)?;
    let has_extension =
        |wanted| path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted));
    let (text, decode_error) = match encoding::decode(&bytes) {
        Ok(text) => (text, None),
        // Java's tools save properties in ISO 8859-1. The file is decoded lossily, and is refused
        // below only if a key or value was garbled, not just a comment.
        Err(decode_error) if has_extension("properties") && !bytes.contains(&0) => {
            (String::from_utf8_lossy(encoding::without_bom(&bytes)), Some(decode_error))
        }
        Err(decode_error) => return Err(syntax_error(path, decode_error.to_string())),
    };
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (entries, dialect) = match parse_toml(&text) {
        Ok(entries) if has_extension("properties") => (entries, Dialect::Properties),
        Ok(entries) => (entries, Dialect::Toml),
        Err(_)
            if has_extension("properties")
                || (!has_extension("toml") && properties::resembles(&text)) =>
        {
            (
                properties::parse(&text).map_err(|reason| syntax_error(path, reason))?,
                Dialect::Properties,
            )
        }
        Err(reason) if properties::resembles(&text) => {
            let hint = "if this is a Java properties file, give it a name that ends in .properties";
            return Err(syntax_error(path, format!("{reason}; {hint}")));
        }
        Err(reason) => return Err(syntax_error(path, reason)),
    };
    let is_garbled = |text: &str| text.contains(char::REPLACEMENT_CHARACTER);
    if let Some(decode_error) = decode_error
        && entries.iter().any(|(key, value)| is_garbled(key) || is_garbled(value))
    {
        return Err(syntax_error(path, decode_error.to_string()));
    }
    if entries.len() > ENTRIES_MAX {
        return Err(syntax_error(path, format!("it has more than {ENTRIES_MAX} keys")));
    }
    Ok((entries, dialect))
}

/// The text of a file that must be Unicode.
pub(super) fn read_text(path: &Path) -> Result<String, Error> {
    let bytes = read_bytes(path)?;
    encoding::decode(&bytes)
        .map(Cow::into_owned)
        .map_err(|decode_error| syntax_error(path, decode_error.to_string()))
}

/// The error for a settings file that cannot be parsed.
pub(super) fn syntax_error(path: &Path, reason: String) -> Error {
    Error::Syntax { path: path.to_owned(), reason }
}

/// Reads the file up to its size limit. The length is not checked first, because a pipe has none.
fn read_bytes(path: &Path) -> Result<Vec<u8>, Error> {
    let unreadable = |error| Error::Unreadable { path: path.to_owned(), error };
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(unreadable)?;
    file.take(SETTINGS_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > SETTINGS_FILE_BYTES_MAX {
        let reason = format!("it is larger than the limit of {SETTINGS_FILE_BYTES_MAX} bytes");
        return Err(unreadable(io::Error::new(io::ErrorKind::FileTooLarge, reason)));
    }
    Ok(bytes)
}

/// Parses TOML, with nested tables as dotted keys.
pub(super) fn parse_toml(text: &str) -> Result<Entries, String> {
    // If parsing fails, it is tried again with the keys quoted, because TOML cannot hold both
    // `max.connections` and `max.connections.per.ip` unless they are quoted.
    let table = text.parse::<toml::Table>().or_else(|_| {
        let quoted = quote_keys(text);
        quoted.parse().map_err(|error: toml::de::Error| {
            let at = error.span().map_or(0, |span| span.start).min(quoted.len());
            let line = quoted.as_bytes()[..at].split(|byte| *byte == b'\n').count();
            let shown = excerpt(text.lines().nth(line - 1).unwrap_or_default().trim());
            format!("line {line} is not valid TOML: {}: {shown}", error.message().trim())
        })
    })?;
    let mut entries = Entries::new();
    flatten_table("", &table, &mut entries)?;
    Ok(entries)
}

fn quote_keys(text: &str) -> String {
    let quote = |line: &str| match line.split_once('=') {
        Some((key, value)) if is_bare_key(key.trim()) => format!("\"{}\" ={value}", key.trim()),
        _ => line.to_owned(),
    };
    text.split_inclusive('\n').map(quote).collect()
}

/// Whether the key needs no quotes: it has only ASCII letters, digits, `.`, `-` and `_`.
pub(super) fn is_bare_key(key: &str) -> bool {
    !key.is_empty()
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// Adds the values of `table` to `entries`, with the keys of nested tables joined by dots.
fn flatten_table(prefix: &str, table: &toml::Table, entries: &mut Entries) -> Result<(), String> {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        let text = match value {
            toml::Value::Table(inner) => {
                flatten_table(&key, inner, entries)?;
                continue;
            }
            toml::Value::String(text) => text.clone(),
            toml::Value::Integer(number) => number.to_string(),
            toml::Value::Float(number) => number.to_string(),
            toml::Value::Boolean(flag) => flag.to_string(),
            toml::Value::Array(items) => {
                let texts: Vec<String> = items
                    .iter()
                    .map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned))
                    .collect();
                // An array becomes a comma-separated list. `super.users` takes semicolons, as in
                // Kafka, because certificate subjects contain commas.
                texts.join(if key == SUPER_USERS.name { ";" } else { "," })
            }
            toml::Value::Datetime(_) => {
                return Err(format!("'{}' is a date, which no setting takes", excerpt(&key)));
            }
        };
        entries.push((key, text));
    }
    Ok(())
}
