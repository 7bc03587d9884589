//! Turns the text of a record's key and value into the bytes to produce, by a schema or a number
//! format. A *part* is the key or the value.

use super::{Encoder, Part};
use purlin_client_core::ProducerRecord;
use purlin_schema::{Encoded, Input, WorkBudget};
use serde::de::IgnoredAny;

/// Which parts are read as JSON text, to be encoded by a schema.
#[derive(Debug, Clone, Copy, Default)]
pub struct TypedParts {
    pub key: bool,
    pub value: bool,
}

/// The encoders of a record's key and value. A part without one stays as it is.
#[derive(Debug, Default)]
pub struct Encoders {
    pub key: Option<Encoder>,
    pub value: Option<Encoder>,
}

impl Encoders {
    /// Whether values have an encoder.
    pub fn has_value(&self) -> bool {
        self.value.is_some()
    }

    /// Whether keys or values have an encoder.
    pub fn has_any(&self) -> bool {
        self.key.is_some() || self.has_value()
    }

    /// Which parts have an encoder.
    pub fn typed(&self) -> TypedParts {
        TypedParts { key: self.key.is_some(), value: self.value.is_some() }
    }

    /// The length of the JSON value at the start of an input line, if keys have an encoder, and
    /// otherwise 0. That value is the record's key, and may contain the delimiter that separates
    /// key and value.
    pub fn key_length(&self, line: &[u8]) -> usize {
        if self.key.is_none() || !matches!(line.trim_ascii_start(), [b'{' | b'[' | b'"', ..]) {
            return 0;
        }
        let mut values = serde_json::Deserializer::from_slice(line).into_iter::<IgnoredAny>();
        if matches!(values.next(), Some(Ok(_))) { values.byte_offset() } else { 0 }
    }

    /// Encodes the key and the value, unless they are null. Returns the first warning of their
    /// encoders. `csv` is given if the record came from a CSV row, and `budget` limits the work of
    /// encoding.
    pub fn apply(
        &self,
        record: &mut ProducerRecord,
        csv: Option<&crate::typed::csv::Options>,
        budget: &WorkBudget<'_>,
    ) -> Result<Option<String>, String> {
        let mut warning = None;
        let key_column = csv.and_then(|csv| csv.key_column.as_deref());
        let parts = [
            (Part::Key, &self.key, &mut record.key),
            (Part::Value, &self.value, &mut record.value),
        ];
        for (part, encoder, bytes) in parts {
            if let (Some(encoder), Some(json)) = (encoder, bytes) {
                let input = match (part, key_column, csv.map(|csv| &csv.format)) {
                    (Part::Key, Some(name), Some(format)) => {
                        Input::Cell { name, text: &String::from_utf8_lossy(json), format }
                    }
                    (Part::Value, _, Some(format)) => Input::Row { json, key_column, format },
                    _ => Input::Json(json),
                };
                let encoded = encode(encoder, part, input, budget)?;
                (*json, warning) = (encoded.bytes.into(), warning.or(encoded.warning));
                // A header that names the part's former schema is removed, because readers would
                // prefer it to the schema id that now precedes the encoded bytes.
                record.headers.retain(|header| !part.is_named_by(header));
            }
        }
        Ok(warning)
    }
}

fn encode(
    encoder: &Encoder,
    part: Part,
    input: Input<'_>,
    budget: &WorkBudget<'_>,
) -> Result<Encoded, String> {
    let target = if encoder.has_schema() { "schema" } else { "format" };
    let mismatch_error = |cause| format!("the {} does not fit the {target}: {cause}", part.name());
    let (cause, json) = match (encoder.encode(part, input, budget), input) {
        (Err(cause), Input::Json(json))
            if encoder.has_schema() && (part == Part::Value || json.starts_with(b"{")) =>
        {
            (cause, json)
        }
        (result, _) => return result.map_err(mismatch_error),
    };
    Err(match serde_json::from_slice::<IgnoredAny>(json) {
        Err(error) => format!("the {} is not JSON: {}", part.name(), syntax_error(json, &error)),
        Ok(_) if json.trim_ascii_start().starts_with(b"[") => {
            format!("{}; for a list of records, try jq -c '.[]'", mismatch_error(cause))
        }
        Ok(_) => mismatch_error(cause),
    })
}

fn syntax_error(json: &[u8], error: &serde_json::Error) -> String {
    let hint = match json.trim_ascii() {
        [b'[', ..] if error.is_eof() => "; write one record per line (try jq -c '.[]')",
        _ if error.is_eof() => "; write one record per line (try jq -c .)",
        text if text.contains(&b'\r') => "; convert the line ends to LF or CRLF",
        _ => "",
    };
    format!("{}{hint}", error.to_string().replace("at line 1 column", "at column"))
}
