//! A JSON document that keeps what `serde_json::Value` loses: the order of keys, the digits of
//! numbers, and positions for messages. `serde_json` does the parsing, one level at a time.

use super::error::{Error, Mismatch, shortened};
use super::text::{lookalike_hint, offset_of, position};
use crate::limits::{DEPTH_MAX, QUOTED_CHARS_MAX};
use purlin_base::encoding::text_without_bom;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Write};

/// A value and its byte offset in the text.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) at: usize,
    pub(super) value: Value,
}

/// A JSON value.
#[derive(Clone, Debug)]
pub(super) enum Value {
    Null,
    Bool(bool),
    /// A number, with its text as it was written.
    Number(String),
    String(String),
    Array(Vec<Node>),
    /// An object's members in order. Keys are distinct.
    Object(Vec<(String, Node)>),
}

/// Parses `text`. The error is a message with the line and the cause.
pub(super) fn parse(text: &str) -> Result<Node, String> {
    let raw: &RawValue = serde_json::from_str(text).map_err(|error| malformed(text, 0, &error))?;
    build(text, raw.get(), 0)
}

/// Parses a JSON payload.
pub(super) fn parse_payload(bytes: &[u8]) -> Result<Node, Error> {
    parse(payload_text(bytes)?).map_err(Error::Payload)
}

/// The text of a JSON payload.
pub(super) fn payload_text(bytes: &[u8]) -> Result<&str, Error> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        Error::Payload(format!("the JSON is not valid UTF-8 at byte {}", error.valid_up_to() + 1))
    })?;
    Ok(text_without_bom(text))
}

/// The message for a syntax error in the part of `text` that begins at `start`.
pub(super) fn malformed(text: &str, start: usize, error: &serde_json::Error) -> String {
    let offset = start + offset_of(&text[start..], error.line(), error.column());
    let before = text.as_bytes()[..offset].trim_ascii_end().last();
    let here = text.as_bytes().get(offset);
    let cause = match (before, here) {
        (Some(b','), Some(b'}' | b']')) if !error.is_eof() => "trailing comma".to_owned(),
        _ => without_position(error),
    };
    let hint = match here {
        Some(b'N' | b'I') => "; JSON has no NaN, Infinity or None",
        Some(b'/' | b'#') => "; remove the comment",
        Some(b'\'') => "; JSON strings need double quotes",
        _ => lookalike_hint(text, offset),
    };
    format!("{}: invalid JSON: {cause}{hint}", position(text, offset))
}

/// The cause of an error, without the position that `serde_json` appends.
pub(super) fn without_position(error: &serde_json::Error) -> String {
    let message = error.to_string();
    super::error::cause(&message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause))
}

/// Builds the value for `part`, a slice of `text` that is known to be one JSON value.
fn build(text: &str, part: &str, depth: usize) -> Result<Node, String> {
    let at = part.as_ptr() as usize - text.as_ptr() as usize;
    let invalid = |error| malformed(text, at, &error);
    let value = match part.as_bytes().first() {
        Some(b'{' | b'[') if depth >= DEPTH_MAX => {
            let position = position(text, at);
            return Err(format!("{position}: the JSON is nested more than {DEPTH_MAX} deep"));
        }
        Some(b'{') => {
            let Members(raw) = serde_json::from_str(part).map_err(invalid)?;
            let mut members = Vec::with_capacity(raw.len());
            for (key, value) in raw {
                members.push((key, build(text, value.get(), depth + 1)?));
            }
            Value::Object(members)
        }
        Some(b'[') => {
            let raw: Vec<&RawValue> = serde_json::from_str(part).map_err(invalid)?;
            let mut items = Vec::with_capacity(raw.len());
            for item in raw {
                items.push(build(text, item.get(), depth + 1)?);
            }
            Value::Array(items)
        }
        Some(b'"') => Value::String(serde_json::from_str(part).map_err(invalid)?),
        Some(b'n') => Value::Null,
        Some(b't') => Value::Bool(true),
        Some(b'f') => Value::Bool(false),
        _ => Value::Number(part.to_owned()),
    };
    Ok(Node { at, value })
}

/// An object's members in order. A repeated key has its last value, as in Java and jq.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let mut positions = BTreeMap::new();
        while let Some((key, value)) = map.next_entry::<String, &RawValue>()? {
            let position = *positions.entry(key.clone()).or_insert(self.0.len());
            match self.0.get_mut(position) {
                Some(member) => member.1 = value,
                None => self.0.push((key, value)),
            }
        }
        Ok(self)
    }
}

/// Replaces comments, which Avro for Java allows, with spaces. Offsets and lines stay the same.
pub(super) fn without_comments(text: &str) -> Cow<'_, str> {
    let bytes = text.as_bytes();
    let mut plain = String::new();
    let mut at = 0;
    let mut in_string = false;
    while let Some(&byte) = bytes.get(at) {
        let length = match (byte, bytes.get(at + 1), in_string) {
            (b'/', Some(b'/'), false) => text[at..].find(['\n', '\r']).unwrap_or(text.len() - at),
            (b'/', Some(b'*'), false) => match text[at + 2..].find("*/") {
                Some(end) => end + 4,
                None => break,
            },
            _ => {
                in_string ^= byte == b'"';
                at += if byte == b'\\' && in_string { 2 } else { 1 };
                continue;
            }
        };
        plain.push_str(&text[plain.len()..at]);
        plain.extend(bytes[at..at + length].iter().map(|&b| if b == b'\n' { '\n' } else { ' ' }));
        at += length;
    }
    if plain.is_empty() {
        return Cow::Borrowed(text);
    }
    plain.push_str(&text[plain.len()..]);
    Cow::Owned(plain)
}

impl From<Value> for Node {
    fn from(value: Value) -> Node {
        Node { at: 0, value }
    }
}

impl From<&str> for Node {
    fn from(text: &str) -> Node {
        Value::String(text.to_owned()).into()
    }
}

impl Node {
    /// The members of an object; none for another value.
    pub(super) fn members(&self) -> &[(String, Node)] {
        match &self.value {
            Value::Object(members) => members,
            _ => &[],
        }
    }

    /// The member with this key.
    pub(super) fn get(&self, key: &str) -> Option<&Node> {
        self.members().iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The text of a string.
    pub(super) fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// The items of an array.
    pub(super) fn as_array(&self) -> Option<&[Node]> {
        match &self.value {
            Value::Array(items) => Some(items),
            _ => None,
        }
    }

    /// The value of a number that is written as an integer.
    pub(super) fn as_i64(&self) -> Option<i64> {
        match &self.value {
            Value::Number(digits) => digits.parse().ok(),
            _ => None,
        }
    }

    /// Describes the value for an error message. An array or an object is only named by its kind.
    pub(super) fn describe(&self) -> String {
        match &self.value {
            Value::Array(_) => "an array".to_owned(),
            Value::Object(_) => "an object".to_owned(),
            Value::String(text) => super::error::quoted(text),
            _ => shortened(&self.compact(), QUOTED_CHARS_MAX),
        }
    }

    /// Adds to `mismatch` the path of the innermost value that starts at or before `offset`.
    pub(super) fn locate(&self, offset: usize, mismatch: Mismatch) -> Mismatch {
        let items = self.as_array().unwrap_or_default();
        if let Some((key, value)) = self.members().iter().rfind(|(_, value)| value.at <= offset) {
            value.locate(offset, mismatch).in_field(key)
        } else if let Some(index) = items.iter().rposition(|item| item.at <= offset) {
            items[index].locate(offset, mismatch).in_item(index)
        } else {
            mismatch
        }
    }

    /// Sorts the keys of every object.
    pub(super) fn sort_keys(&mut self) {
        match &mut self.value {
            Value::Array(items) => items.iter_mut().for_each(Node::sort_keys),
            Value::Object(members) => {
                members.sort_by(|a, b| a.0.cmp(&b.0));
                members.iter_mut().for_each(|(_, value)| value.sort_keys());
            }
            _ => {}
        }
    }

    /// The text without white space.
    pub(super) fn compact(&self) -> String {
        let mut text = String::new();
        self.write(&mut text, None);
        text
    }

    /// The text with one member or item on each line.
    pub(super) fn indented(&self) -> String {
        let mut text = String::new();
        self.write(&mut text, Some(0));
        text
    }

    /// Appends the JSON text. `level` is the depth of indentation, or `None` for compact text.
    fn write(&self, out: &mut String, level: Option<usize>) {
        let inner = level.map(|level| level + 1);
        let line = |out: &mut String, level: Option<usize>| {
            if let Some(level) = level {
                out.push('\n');
                out.extend(std::iter::repeat_n("  ", level));
            }
        };
        match &self.value {
            Value::Null => out.push_str("null"),
            Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Value::Number(digits) => out.push_str(digits),
            Value::String(text) => write_string(out, text),
            Value::Array(items) if items.is_empty() => out.push_str("[]"),
            Value::Object(members) if members.is_empty() => out.push_str("{}"),
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    out.push(if index == 0 { '[' } else { ',' });
                    line(out, inner);
                    item.write(out, inner);
                }
                line(out, level);
                out.push(']');
            }
            Value::Object(members) => {
                for (index, (key, value)) in members.iter().enumerate() {
                    out.push(if index == 0 { '{' } else { ',' });
                    line(out, inner);
                    write_string(out, key);
                    out.push_str(if level.is_some() { ": " } else { ":" });
                    value.write(out, inner);
                }
                line(out, level);
                out.push('}');
            }
        }
    }
}

/// Appends a JSON string, escaped as Java does it. A schema's GUID is computed from its text, so
/// other escapes would give the same schema another GUID.
pub(super) fn write_string(out: &mut String, text: &str) {
    out.push('"');
    let mut copied = 0;
    for (at, byte) in text.bytes().enumerate() {
        if byte >= b' ' && byte != b'"' && byte != b'\\' {
            continue;
        }
        out.push_str(&text[copied..at]);
        copied = at + 1;
        match byte {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            0x08 => out.push_str("\\b"),
            0x0c => out.push_str("\\f"),
            _ => _ = write!(out, "\\u{byte:04X}"),
        }
    }
    out.push_str(&text[copied..]);
    out.push('"');
}
