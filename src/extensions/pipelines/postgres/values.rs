//! Conversions between PostgreSQL's text form of a value and JSON. No number passes through a
//! float.

use crate::events::string;
use crate::limits::postgres::ARRAY_DIMENSIONS_MAX;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt::Write as _;
use tokio_postgres::types::Type;

/// How a column's values appear in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Format {
    pub(super) kind: Kind,
    is_array: bool,
    /// The OID of the column's base type. For an array, that is the base type of its elements.
    scalar: u32,
}

/// The class of a column's base type, which decides how a value is converted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Kind {
    Boolean,
    Number,
    Bytes,
    Timestamp,
    Date,
    Time,
    Interval,
    Decimal,
    Json,
    #[default]
    Text,
}

/// How a record holds the value of a `json` or `jsonb` column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JsonColumnForm {
    /// As a string of JSON text, as in the change events that are read from PostgreSQL.
    Quoted,
    /// As any JSON value, like a plain row.
    Inline,
    /// `Quoted` if the value is a string of JSON text, and otherwise `Inline`. This is for a row
    /// from a transform, which may have copied the quoted value of a change event, or built a JSON
    /// value of its own.
    Either,
}

impl Format {
    /// The format of a base type, or of an array of it.
    pub(super) fn of(type_oid: u32, is_array: bool) -> Self {
        let kind = match Type::from_oid(type_oid).unwrap_or(Type::TEXT) {
            Type::BOOL => Kind::Boolean,
            Type::INT2 | Type::INT4 | Type::INT8 | Type::OID | Type::FLOAT4 | Type::FLOAT8 => {
                Kind::Number
            }
            Type::BYTEA => Kind::Bytes,
            Type::TIMESTAMP | Type::TIMESTAMPTZ => Kind::Timestamp,
            Type::DATE => Kind::Date,
            Type::TIME => Kind::Time,
            Type::INTERVAL => Kind::Interval,
            Type::NUMERIC => Kind::Decimal,
            Type::JSON | Type::JSONB => Kind::Json,
            _ => Kind::Text,
        };
        Self { kind, is_array, scalar: type_oid }
    }

    /// The Iceberg type that holds the values, spelled as in the Iceberg sink's setting `columns`.
    /// `modifier` is the column's type modifier (`atttypmod`). Existing Iceberg tables depend on
    /// this mapping, so it can never change.
    pub(super) fn iceberg(self, modifier: Option<i32>) -> String {
        let name = match Type::from_oid(self.scalar).unwrap_or(Type::TEXT) {
            Type::BOOL => "boolean".to_owned(),
            Type::INT2 | Type::INT4 => "int".to_owned(),
            Type::INT8 | Type::OID => "long".to_owned(),
            Type::FLOAT4 => "float".to_owned(),
            Type::FLOAT8 => "double".to_owned(),
            Type::BYTEA => "binary".to_owned(),
            kind @ (Type::DATE | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ) => {
                kind.name().to_owned()
            }
            Type::NUMERIC => match modifier.map(numeric_precision_and_scale) {
                Some((precision @ 1..=38, scale)) if (0..=precision).contains(&scale) => {
                    format!("decimal({precision},{scale})")
                }
                _ => "string".to_owned(),
            },
            _ => "string".to_owned(),
        };
        if self.is_array { format!("list<{name}>") } else { name }
    }

    /// Appends the JSON for `text`. Text of an unexpected form becomes a string.
    pub(super) fn write_json(self, text: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        let written = if self.is_array {
            self.kind.write_array(text, 1, out).filter(|rest| rest.is_empty()).map(drop)
        } else {
            self.kind.write_scalar(text, out)
        };
        if written.is_none() {
            out.truncate(start);
            write_string(text, out);
        }
    }

    /// Converts a JSON value to the text form that PostgreSQL parses; `None` is NULL. `json_form`
    /// says how the record holds the value of a `json` or `jsonb` column.
    pub(super) fn text(
        self,
        json: &RawValue,
        json_form: JsonColumnForm,
    ) -> Result<Option<Cow<'_, str>>, String> {
        let json_form = match json_form {
            JsonColumnForm::Either if self.kind == Kind::Json && self.is_quoted_json(json) => {
                JsonColumnForm::Quoted
            }
            JsonColumnForm::Either => JsonColumnForm::Inline,
            json_form => json_form,
        };
        if !self.is_array {
            self.kind.scalar_text(json, json_form)
        } else if json.get().starts_with('[') {
            let mut literal = String::new();
            self.kind.array_text(json, json_form, 1, &mut literal)?;
            Ok(Some(literal.into()))
        } else {
            Kind::Text.scalar_text(json, json_form)
        }
    }

    /// Whether `json` is a string of JSON text or, for an array column, an array of such strings.
    fn is_quoted_json(self, json: &RawValue) -> bool {
        fn is_quoted(value: &serde_json::Value, is_array: bool) -> bool {
            match value {
                serde_json::Value::String(text) => serde_json::from_str::<&RawValue>(text).is_ok(),
                serde_json::Value::Array(items) if is_array => {
                    items.iter().all(|item| item.is_null() || is_quoted(item, true))
                }
                _ => false,
            }
        }
        json.get().starts_with(['"', '['])
            && serde_json::from_str(json.get()).is_ok_and(|value| is_quoted(&value, self.is_array))
    }
}

impl Kind {
    /// Appends the JSON for one value. Returns `None`, with nothing written, if the caller is to
    /// write the value as a plain string.
    fn write_scalar(self, text: &[u8], out: &mut Vec<u8>) -> Option<()> {
        match (self, text) {
            (Self::Boolean, b"t") => out.extend_from_slice(b"true"),
            (Self::Boolean, b"f") => out.extend_from_slice(b"false"),
            // The final digit excludes NaN and Infinity.
            (Self::Number, [.., b'0'..=b'9']) => out.extend_from_slice(text),
            (Self::Bytes, [b'\\', b'x', digits @ ..]) => {
                let digit = |byte: &u8| char::from(*byte).to_digit(16);
                let bytes: Option<Vec<u8>> = digits
                    .chunks(2)
                    .map(|pair| Some((digit(pair.first()?)? << 4 | digit(pair.get(1)?)?) as u8))
                    .collect();
                write_string(BASE64.encode(bytes?).as_bytes(), out);
            }
            // The final digit excludes infinity, and years BC.
            (Self::Timestamp, [.., b'0'..=b'9']) => {
                let (date, time) = text.split_at(text.iter().position(|&byte| byte == b' ')?);
                let time = time.get(1..)?;
                let (time, zone) = time.strip_suffix(b"+00").map_or((time, ""), |time| (time, "Z"));
                for part in [b"\"", date, b"T", time, zone.as_bytes(), b"\""] {
                    out.extend_from_slice(part);
                }
            }
            _ => return None,
        }
        Some(())
    }

    /// Converts the array at the start of `text`, and returns the text after it.
    fn write_array<'a>(self, text: &'a [u8], depth: usize, out: &mut Vec<u8>) -> Option<&'a [u8]> {
        let mut rest = text.strip_prefix(b"{").filter(|_| depth <= ARRAY_DIMENSIONS_MAX)?;
        out.push(b'[');
        loop {
            rest = match rest {
                [b'}', after @ ..] => {
                    out.push(b']');
                    return Some(after);
                }
                [b'{', ..] => self.write_array(rest, depth + 1, out)?,
                [b'"', quoted @ ..] => {
                    let mut bytes = quoted.iter();
                    let mut element = Vec::new();
                    loop {
                        match bytes.next()? {
                            b'"' => break,
                            b'\\' => element.push(*bytes.next()?),
                            byte => element.push(*byte),
                        }
                    }
                    Format { kind: self, ..Format::default() }.write_json(&element, out);
                    bytes.as_slice()
                }
                _ => {
                    let end = rest.iter().position(|byte| matches!(byte, b',' | b'}'))?;
                    let (element, after) = rest.split_at(end);
                    match element {
                        b"NULL" => out.extend_from_slice(b"null"),
                        _ => Format { kind: self, ..Format::default() }.write_json(element, out),
                    }
                    after
                }
            };
            match rest {
                [b',', after @ ..] if !after.starts_with(b"}") => {
                    out.push(b',');
                    rest = after;
                }
                [b'}', ..] => {}
                _ => return None,
            }
        }
    }

    /// Converts one JSON value to PostgreSQL's text form. The result `None` is NULL.
    fn scalar_text(
        self,
        json: &RawValue,
        json_form: JsonColumnForm,
    ) -> Result<Option<Cow<'_, str>>, String> {
        let raw = json.get();
        if raw == "null" {
            return Ok(None);
        }
        if !raw.starts_with('"') || (self == Self::Json && json_form == JsonColumnForm::Inline) {
            return Ok(Some(raw.into()));
        }
        let text = string(json).ok_or("the string is not valid Unicode")?;
        if self != Self::Bytes {
            return Ok(Some(text));
        }
        let bytes = BASE64.decode(&*text).map_err(|_| "a bytea value must be in base64")?;
        let mut hex = String::from("\\x");
        for byte in bytes {
            let _ = write!(hex, "{byte:02x}");
        }
        Ok(Some(hex.into()))
    }

    /// Appends the PostgreSQL array literal for a JSON array.
    fn array_text(
        self,
        json: &RawValue,
        json_form: JsonColumnForm,
        depth: usize,
        out: &mut String,
    ) -> Result<(), String> {
        if depth > ARRAY_DIMENSIONS_MAX {
            return Err(format!("an array has at most {ARRAY_DIMENSIONS_MAX} dimensions"));
        }
        let elements: Vec<&RawValue> =
            serde_json::from_str(json.get()).map_err(|error| error.to_string())?;
        let nests = !(self == Self::Json && json_form == JsonColumnForm::Inline);
        out.push('{');
        for (index, element) in elements.into_iter().enumerate() {
            if index > 0 {
                out.push(',');
            }
            if nests && element.get().starts_with('[') {
                self.array_text(element, json_form, depth + 1, out)?;
            } else if let Some(text) = self.scalar_text(element, json_form)? {
                let _ = write!(out, "\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
            } else {
                out.push_str("NULL");
            }
        }
        out.push('}');
        Ok(())
    }
}

/// The precision and scale in the modifier of a `numeric`. The scale is in the low 11 bits, with a
/// sign.
pub(super) fn numeric_precision_and_scale(modifier: i32) -> (i32, i32) {
    ((modifier - 4) >> 16, (modifier - 4) << 21 >> 21)
}

/// Appends a JSON string. The server has checked that `text` is UTF-8.
pub(super) fn write_string(text: &[u8], out: &mut Vec<u8>) {
    let text = str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Cow::Borrowed);
    serde_json::to_writer(out, &text).expect("invariant: writing to memory cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::rng::Seeded;

    fn json(format: Format, text: &[u8]) -> String {
        let mut out = Vec::new();
        format.write_json(text, &mut out);
        String::from_utf8(out).expect("JSON is UTF-8")
    }

    #[test]
    fn values_have_their_documented_form() {
        for (of, is_array, text, expected) in [
            (Type::FLOAT8, false, "-1e+300", "-1e+300"),
            (Type::FLOAT8, false, "-Infinity", r#""-Infinity""#),
            (Type::NUMERIC, false, "0.10", r#""0.10""#),
            (Type::BYTEA, false, r"\x00ff", r#""AP8=""#),
            (Type::TIMESTAMPTZ, false, "2024-02-29 01:02:03.5+00", r#""2024-02-29T01:02:03.5Z""#),
            (Type::TIMESTAMP, false, "0044-03-15 12:00:00 BC", r#""0044-03-15 12:00:00 BC""#),
            (Type::INT4, true, "{{1,NULL},{3,4}}", "[[1,null],[3,4]]"),
            (Type::INT4, true, "[0:1]={1,2}", r#""[0:1]={1,2}""#),
            (Type::TEXT, true, r#"{"NULL","a\"}",""}"#, r#"["NULL","a\"}",""]"#),
        ] {
            assert_eq!(json(Format::of(of.oid(), is_array), text.as_bytes()), expected);
        }
    }

    #[test]
    fn any_text_gives_valid_json_and_any_array_of_strings_survives() {
        const PARTS: [&str; 10] = ["{", "}", ",", "\"", "\\", "NULL", " ", "é", "\n", "1"];
        let format = Format::of(Type::TEXT.oid(), true);
        let mut rng = Seeded::new(30);
        let mut text = || -> String {
            (0..rng.below(9)).map(|_| PARTS[rng.below(PARTS.len() as u64) as usize]).collect()
        };
        for _ in 0..5_000 {
            let garbage = json(format, format!("{{{}", text()).as_bytes());
            assert!(serde_json::from_str::<serde_json::Value>(&garbage).is_ok(), "{garbage}");

            let array = serde_json::value::to_raw_value(&[Some(text()), None, Some(text())]);
            let array = array.expect("strings serialize");
            let literal =
                format.text(&array, JsonColumnForm::Quoted).expect("valid").expect("not null");
            assert_eq!(json(format, literal.as_bytes()), array.get());
        }
    }
}
