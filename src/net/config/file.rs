//! Reads a settings file into keys and values: size limit, encoding, and TOML or Java properties.

use super::layer::excerpt;
use super::{Error, properties};
use crate::limits::SETTINGS_FILE_BYTES_MAX;
use crate::settings::broker::SUPER_USERS;
use std::io::{self, Read as _};
use std::path::Path;

/// Several times the number of keys that Kafka has.
const ENTRIES_MAX: usize = 2_000;

/// Keys and values. A key may repeat.
pub(crate) type Entries = Vec<(String, String)>;

/// The syntax of a file, which also decides whether Kafka's own keys are translated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Toml,
    Properties,
}

/// Reads the file of `--config`. The extension decides the dialect; without one that is known,
/// the content does.
pub(super) fn read(path: &Path) -> Result<(Entries, Dialect), Error> {
    let bytes = read_bytes(path)?;
    let named = |wanted| path.extension().is_some_and(|found| found.eq_ignore_ascii_case(wanted));
    let text = match decode(&bytes) {
        Ok(text) => text,
        // The traditional encoding of properties files is ISO 8859-1.
        Err(_) if named("properties") && !bytes.contains(&0) => {
            bytes.iter().map(|byte| char::from(*byte)).collect()
        }
        Err(reason) => return Err(syntax(path, reason)),
    };
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (entries, dialect) = match parse_toml(&text) {
        Ok(entries) if named("properties") => (entries, Dialect::Properties),
        Ok(entries) => (entries, Dialect::Toml),
        Err(_) if named("properties") || (!named("toml") && properties::resembles(&text)) => {
            (properties::parse(&text).map_err(|reason| syntax(path, reason))?, Dialect::Properties)
        }
        Err(reason) if properties::resembles(&text) => {
            let hint = "if this is a Java properties file, give it a name that ends in .properties";
            return Err(syntax(path, format!("{reason}; {hint}")));
        }
        Err(reason) => return Err(syntax(path, reason)),
    };
    if entries.len() > ENTRIES_MAX {
        return Err(syntax(path, format!("it has more than {ENTRIES_MAX} keys")));
    }
    Ok((entries, dialect))
}

/// The text of a file that must be Unicode.
pub(super) fn read_text(path: &Path) -> Result<String, Error> {
    decode(&read_bytes(path)?).map_err(|reason| syntax(path, reason))
}

pub(super) fn syntax(path: &Path, reason: String) -> Error {
    Error::Syntax { path: path.to_owned(), reason }
}

/// Reads to the end, because a pipe has no length.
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

/// UTF-8, or UTF-16 with a byte order mark.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        let text = String::from_utf16(&units).ok().filter(|_| odd.is_empty());
        text.ok_or_else(|| "it is not valid UTF-16; save it as UTF-8".to_owned())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0x1f, 0x8b, ..] => return Err("it is gzip-compressed; decompress it".to_owned()),
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let valid = &bytes[..error.utf8_error().valid_up_to()];
            let line = valid.split(|byte| *byte == b'\n').count();
            format!("line {line} is not UTF-8 text; save the file as UTF-8")
        })?,
    };
    if text.contains('\0') {
        return Err("it contains NUL bytes, as binary or UTF-16 data does; save it as UTF-8".into());
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Parses TOML, with nested tables as dotted keys.
pub(super) fn parse_toml(text: &str) -> Result<Entries, String> {
    // TOML cannot hold both `max.connections` and `max.connections.per.ip` unless they are quoted.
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
    flatten("", &table, &mut entries)?;
    Ok(entries)
}

fn quote_keys(text: &str) -> String {
    let quote = |line: &str| match line.split_once('=') {
        Some((key, value)) if is_bare_key(key.trim()) => format!("\"{}\" ={value}", key.trim()),
        _ => line.to_owned(),
    };
    text.split_inclusive('\n').map(quote).collect()
}

pub(super) fn is_bare_key(key: &str) -> bool {
    !key.is_empty()
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn flatten(prefix: &str, table: &toml::Table, entries: &mut Entries) -> Result<(), String> {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        let text = match value {
            toml::Value::Table(inner) => {
                flatten(&key, inner, entries)?;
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
                // Certificate subjects contain commas, so Kafka separates these with semicolons.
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
