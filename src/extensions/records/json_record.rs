//! A record as JSON: what `consume -o jsonl` prints, and `produce -i jsonl` reads. The HTTP port
//! has the same format.
//!
//! ```text
//! {"topic":"t","partition":0,"offset":7,"timestamp":1700000000000,"key":"k","value":"v",
//!  "headers":[{"key":"h","value":"x"}]}
//! ```
//!
//! Bytes that are not UTF-8 are written as base64, and a second field says so:
//! `"value_encoding":"base64"`. A decoded key or value is JSON itself, and a second field names the
//! schema or the format: `"value_schema_id":7`, `"value_format":"long"`.

use crate::spelling::{did_you_mean, nearest};
use crate::time::absolute_time;
use crate::typed::{NumberFormat, Part, TypedParts, WireFormat};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use purlin_base::protocol::records::{Header, TimestampKind};
use purlin_base::types::text::printable;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_schema::SchemaId;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Write};

/// The schemas or formats by which a record's key and value were decoded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Schemas {
    pub key: Option<WireFormat>,
    pub value: Option<WireFormat>,
}

/// A key or value as it is written.
#[derive(Serialize)]
#[serde(untagged)]
enum Content<'a> {
    /// The bytes as a string, in base64 if they are not UTF-8.
    Text(Cow<'a, str>),
    /// The JSON that a schema or format has decoded.
    Decoded(&'a RawValue),
}

#[derive(Serialize)]
struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp_type: Option<&'static str>,
    key: Option<Content<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema_id: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_format: Option<&'static str>,
    value: Option<Content<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema_id: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_format: Option<&'static str>,
    headers: Vec<JsonHeader<'a>>,
}

#[derive(Serialize)]
struct JsonHeader<'a> {
    key: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_encoding: Option<&'static str>,
}

/// Returns the bytes as text, and the name of the encoding if they are not UTF-8 and had to be
/// encoded.
pub fn text_of(bytes: &[u8]) -> (Cow<'_, str>, Option<&'static str>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Cow::Borrowed(text), None),
        Err(_) => (Cow::Owned(STANDARD.encode(bytes)), Some("base64")),
    }
}

fn optional_text(bytes: Option<&Bytes>) -> (Option<Cow<'_, str>>, Option<&'static str>) {
    match bytes {
        None => (None, None),
        Some(bytes) => {
            let (text, encoding) = text_of(bytes);
            (Some(text), encoding)
        }
    }
}

/// Returns a key or value as it is written, and the name of its encoding if it needs one.
fn content(
    bytes: Option<&Bytes>,
    schema: Option<WireFormat>,
) -> io::Result<(Option<Content<'_>>, Option<&'static str>)> {
    if let Some(json) = bytes.filter(|_| schema.is_some()) {
        return Ok((Some(Content::Decoded(serde_json::from_slice(json)?)), None));
    }
    let (text, encoding) = optional_text(bytes);
    Ok((text.map(Content::Text), encoding))
}

/// A schema id as JSON: a number, or a GUID as a string.
pub fn schema_id_as_json(id: SchemaId) -> Value {
    match id {
        SchemaId::Id(number) => number.into(),
        SchemaId::Guid(guid) => guid.to_string().into(),
    }
}

/// Writes a record as one line of JSON, without the line's end.
pub fn write(record: &ConsumerRecord, schemas: Schemas, out: &mut impl Write) -> io::Result<()> {
    let (key, key_encoding) = content(record.key.as_ref(), schemas.key)?;
    let (value, value_encoding) = content(record.value.as_ref(), schemas.value)?;
    let header = |header: &'_ Header| -> JsonHeader<'static> {
        let (key, key_encoding) = text_of(&header.key);
        let (value, value_encoding) = optional_text(header.value.as_ref());
        JsonHeader {
            key: Cow::Owned(key.into_owned()),
            key_encoding,
            value: value.map(|value| Cow::Owned(value.into_owned())),
            value_encoding,
        }
    };
    let id = |written| {
        if let Some(WireFormat::Schema(id, _)) = written {
            Some(schema_id_as_json(id))
        } else {
            None
        }
    };
    let format = |written| {
        if let Some(WireFormat::Number(format)) = written { Some(format.name()) } else { None }
    };
    let has_append_time = record.timestamp_kind == TimestampKind::LogAppendTime;
    let json = JsonRecord {
        topic: &record.topic,
        partition: record.partition,
        offset: record.offset.0,
        timestamp: record.timestamp.0,
        timestamp_type: has_append_time.then_some("log_append_time"),
        key,
        key_encoding,
        key_schema_id: id(schemas.key),
        key_format: format(schemas.key),
        value,
        value_encoding,
        value_schema_id: id(schemas.value),
        value_format: format(schemas.value),
        headers: record.headers.iter().map(header).collect(),
    };
    Ok(serde_json::to_writer(out, &json)?)
}

/// A record that was read from JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedRecord {
    pub partition: Option<i32>,
    pub timestamp_ms: Option<i64>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
    /// Set if the input gives a schema id for the key or the value, but the caller will not encode
    /// that part with a schema. The part then stays JSON text.
    pub part_with_ignored_schema_id: Option<Part>,
}

/// Fields that a record may have. `topic` and `offset` are accepted but ignored, because the record
/// gets new ones.
const FIELDS: [&str; 14] = [
    "topic",
    "partition",
    "offset",
    "timestamp",
    "timestamp_type",
    "key",
    "key_encoding",
    "key_schema_id",
    "value",
    "value_encoding",
    "value_schema_id",
    "key_format",
    "value_format",
    "headers",
];

/// The most JSON text that a record's headers may have. They are parsed into a list, which takes
/// many times the memory of their text.
const HEADERS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The JSON text of each field that is not null. Values are never parsed into a tree: they keep
/// their key order and digits, and a long line takes no more memory than its length.
type Fields<'a> = BTreeMap<&'static str, &'a str>;

/// A record header as the input gives it.
#[derive(Deserialize)]
struct InputHeader {
    key: Option<String>,
    key_encoding: Option<String>,
    value: Option<String>,
    value_encoding: Option<String>,
    /// Any other fields, which are reported as errors.
    #[serde(flatten)]
    unknown: BTreeMap<String, IgnoredAny>,
}

const HEADER_FIELDS: [&str; 4] = ["key", "key_encoding", "value", "value_encoding"];

/// Reads one record. `typed` says whether the caller will encode the key and the value, which are
/// then returned as JSON text.
///
/// # Errors
/// Says what is wrong, in words that fit after "line 7: ".
pub fn read(line: &[u8], typed: TypedParts) -> Result<ParsedRecord, String> {
    read_with_headers_limit(line, typed, HEADERS_BYTES_MAX)
}

/// As [`read`], with a lower limit on the text of the headers.
pub fn read_with_headers_limit(
    line: &[u8],
    typed: TypedParts,
    headers_bytes_max: usize,
) -> Result<ParsedRecord, String> {
    let fields = fields(line)?;
    let partition = integer(&fields, "partition")?
        .map(|number| i32::try_from(number).map_err(|_| format!("partition {number} is too large")))
        .transpose()?;
    let timestamp_ms = match string(&fields, "timestamp") {
        Ok(Some(text)) => {
            Some(absolute_time(&text).map_err(|why| format!("'timestamp': {why}"))?.0)
        }
        _ => integer(&fields, "timestamp")?.filter(|ms| *ms >= 0),
    };
    let part_with_ignored_schema_id = [Part::Value, Part::Key].into_iter().find(|part| {
        !part.pick(typed.key, typed.value)
            && fields.contains_key(part.pick("key_schema_id", "value_schema_id"))
    });
    Ok(ParsedRecord {
        part_with_ignored_schema_id,
        partition,
        timestamp_ms,
        key: part(&fields, ["key", "key_encoding", "key_schema_id", "key_format"], typed.key)?,
        value: part(
            &fields,
            ["value", "value_encoding", "value_schema_id", "value_format"],
            typed.value,
        )?,
        headers: fields
            .get("headers")
            .map_or(Ok(Vec::new()), |text| headers(text, headers_bytes_max))?,
    })
}

/// Splits a line into the JSON texts of its fields, and checks their names.
fn fields(line: &[u8]) -> Result<Fields<'_>, String> {
    const ONE_PER_LINE: &str = "records are read one per line, as consume -o jsonl prints them";
    let line = line.trim_ascii();
    if line.starts_with(b"[") {
        return Err(format!("a list, not a JSON object; {ONE_PER_LINE} (try jq -c '.[]')"));
    }
    let line = std::str::from_utf8(line).map_err(|error| {
        format!("byte {} is not UTF-8; convert the input", error.valid_up_to() + 1)
    })?;
    serde_json::from_str::<IgnoredAny>(line).map_err(|error| {
        let hint = match line.get(error.column().saturating_sub(1)..) {
            _ if error.is_eof() => format!("; {ONE_PER_LINE} (try jq -c .)"),
            Some(rest) => format!(", near '{}'", excerpt(rest)),
            None => String::new(),
        };
        format!("no JSON: {}{hint}", error.to_string().replace("at line 1 column", "at column"))
    })?;
    let mut rest = line.strip_prefix('{').ok_or("not a JSON object")?;
    let mut fields = Fields::new();
    let mut has_value = false;
    while let Some((name, after)) = split_next_json(rest) {
        let Some((text, after)) = split_next_json(after) else { break };
        rest = after;
        let name: String =
            serde_json::from_str(name).map_err(|error| format!("no JSON: {error}"))?;
        let field =
            FIELDS.into_iter().find(|field| *field == name).ok_or_else(|| unknown(&name))?;
        has_value |= field == "value";
        if text == "null" {
            fields.remove(field);
        } else {
            fields.insert(field, text);
        }
    }
    if !has_value {
        return Err("the field 'value' is missing; write null for a tombstone".to_owned());
    }
    Ok(fields)
}

/// The next name or value inside a valid JSON object, and the text after it.
fn split_next_json(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start_matches([':', ',', ' ', '\t', '\r', '\n']);
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    text.split_at_checked(values.byte_offset())
}

/// The error message for an unknown field, with a suggestion.
fn unknown(field: &str) -> String {
    let field = excerpt(field);
    let suggestion = match field.to_lowercase().as_str() {
        // These are the field names that `kcat -J` prints.
        "payload" => Some("value"),
        "ts" => Some("timestamp"),
        lower => nearest(lower, FIELDS.into_iter()),
    };
    let hint = suggestion.map_or_else(
        || "to send whole lines as values, leave out -i jsonl".to_owned(),
        |suggestion| format!("did you mean '{suggestion}'?"),
    );
    format!("unknown field '{field}'; {hint}")
}

/// The start of `text`, made safe for quoting in an error.
fn excerpt(text: &str) -> String {
    printable(&text.chars().take(40).collect::<String>())
}

fn headers(text: &str, bytes_max: usize) -> Result<Vec<Header>, String> {
    if text.len() > bytes_max {
        return Err(format!("'headers' is above the limit of {bytes_max} bytes"));
    }
    let list: Vec<InputHeader> = serde_json::from_str(text).map_err(|_| {
        r#"'headers' is not a list of objects such as {"key":"name","value":"text"}"#.to_owned()
    })?;
    let header = |header: InputHeader| {
        if let Some(field) = header.unknown.keys().next() {
            let hint = did_you_mean(&field.to_lowercase(), HEADER_FIELDS.into_iter());
            let hint = if hint.is_empty() { "; a header has 'key' and 'value'" } else { &hint };
            return Err(format!("unknown field '{}' in a header{hint}", excerpt(field)));
        }
        let key = header.key.ok_or("a header has no 'key'")?;
        let value =
            header.value.map(|text| decode(text, "value", header.value_encoding.as_deref()));
        let key = decode(key, "key", header.key_encoding.as_deref())?;
        Ok(Header { key, value: value.transpose()? })
    };
    list.into_iter().map(header).collect()
}

/// Reads a whole number. It also accepts `3.0` and `"3"`, which data frame libraries write.
fn integer(fields: &Fields<'_>, field: &str) -> Result<Option<i64>, String> {
    let parse = |text: &&str| {
        let text = text.trim_matches('"');
        text.strip_suffix(".0").unwrap_or(text).parse().ok()
    };
    let number = |text| {
        parse(text).ok_or_else(|| format!("'{field}' is not a whole number: {}", excerpt(text)))
    };
    fields.get(field).map(number).transpose()
}

fn string(fields: &Fields<'_>, field: &str) -> Result<Option<String>, String> {
    let parse = |text: &&str| match text.starts_with('"') {
        true => serde_json::from_str(text).map_err(|error| format!("'{field}': {error}")),
        false => Err(format!("'{field}' is neither a text nor null; put it in quotes")),
    };
    fields.get(field).map(parse).transpose()
}

/// Reads a key or a value, given the names of its four fields. It stays JSON text if it names a
/// schema, or if the caller will encode it (`is_typed`). If it names a schema, `null` is a JSON
/// value and not a tombstone.
fn part(
    fields: &Fields<'_>,
    [field, encoding, schema_id, format]: [&str; 4],
    is_typed: bool,
) -> Result<Option<Bytes>, String> {
    if let Some(name) = string(fields, format)?.filter(|_| !is_typed)
        && !fields.contains_key(encoding)
    {
        let format: NumberFormat = name.parse().map_err(|cause| format!("'{format}' {cause}"))?;
        let encoded = fields.get(field).map(|json| format.encode(json.as_bytes()).map(Bytes::from));
        return encoded.transpose().map_err(|cause| format!("'{field}': {cause}"));
    }
    let was_decoded = fields.contains_key(schema_id);
    if !is_typed && !was_decoded {
        return bytes(fields, field, encoding);
    }
    if fields.contains_key(encoding) {
        return Err(format!("'{field}' is encoded bytes, not JSON; read it with consume --decode"));
    }
    let json = fields.get(field).copied().or(was_decoded.then_some("null"));
    Ok(json.map(|json| Bytes::copy_from_slice(json.as_bytes())))
}

/// Reads a key or value that has no schema. An object or array is stored as its JSON text. A bare
/// number is refused, because clients serialise numbers in different ways.
fn bytes(fields: &Fields<'_>, field: &str, encoding: &str) -> Result<Option<Bytes>, String> {
    let text = match fields.get(field) {
        Some(json) if json.starts_with(['{', '[']) => Some((*json).to_owned()),
        _ => string(fields, field)?,
    };
    text.map(|text| decode(text, field, string(fields, encoding)?.as_deref())).transpose()
}

fn decode(text: String, field: &str, encoding: Option<&str>) -> Result<Bytes, String> {
    match encoding {
        None => Ok(Bytes::from(text)),
        Some("base64") => match STANDARD.decode(text) {
            Ok(bytes) => Ok(Bytes::from(bytes)),
            Err(error) => Err(format!("'{field}' is marked as base64, but: {error}")),
        },
        Some(_) => Err(format!("'{field}_encoding' can only be \"base64\"")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
    use std::sync::Arc;

    #[test]
    fn what_is_written_is_read_back() {
        let record = ConsumerRecord {
            topic: Arc::from("t"),
            partition: 3,
            offset: Offset(9),
            timestamp: TimestampMs(1_700_000_000_000),
            timestamp_kind: TimestampKind::CreateTime,
            leader_epoch: LeaderEpoch(0),
            key: Some(Bytes::from_static(b"\xff\x00")),
            value: Some(Bytes::from_static("grün\n\"".as_bytes())),
            headers: vec![
                Header { key: Bytes::from_static(b"h"), value: Some(Bytes::from_static(b"\x80")) },
                Header { key: Bytes::from_static(b"h"), value: None },
            ],
        };
        let mut line = Vec::new();
        write(&record, Schemas::default(), &mut line).expect("to memory");
        let text = String::from_utf8(line.clone()).expect("JSON is UTF-8");
        assert!(text.contains(r#""key":"/wA=","key_encoding":"base64","value":"grün"#), "{text}");
        let read = read(&line, TypedParts::default()).expect("valid");
        assert_eq!((read.key, read.value), (record.key, record.value));
        assert_eq!((read.partition, read.timestamp_ms), (Some(3), Some(1_700_000_000_000)));
        assert_eq!(read.headers, record.headers);
    }

    #[test]
    fn fields_are_split_as_a_full_parser_splits_them() {
        let pieces =
            ["{", "}", r#""value":"#, r#""key" : "#, r#""a,\"}""#, "[1, {}]", ",", "null", " "];
        let mut objects = 0;
        for mut number in 0..pieces.len().pow(5) {
            let mut line = "{".to_owned();
            while number > 0 {
                line.push_str(pieces[number % pieces.len()]);
                number /= pieces.len();
            }
            line.push('}');
            let Ok(split) = fields(line.as_bytes()) else { continue };
            let parsed: serde_json::Value = serde_json::from_str(&line).expect(&line);
            for field in ["key", "value"] {
                let text = split.get(field).unwrap_or(&"null");
                let value: serde_json::Value = serde_json::from_str(text).expect(&line);
                assert_eq!(value, parsed[field], "{line}");
            }
            objects += 1;
        }
        assert!(objects > 20, "{objects}");
    }

    #[test]
    fn what_is_no_record_is_refused_with_a_reason() {
        let why =
            |text: &str| read(text.as_bytes(), TypedParts::default()).expect_err("not a record");
        assert!(why(r#"{"vlaue":"x"}"#).contains("did you mean 'value'?"));
        assert!(why(r#"{"key":"x"}"#).contains("'value' is missing"));
        assert!(why(r#"{"value":7}"#).contains("neither a text nor null"));
        assert!(why(r#"{"value":"!","value_encoding":"base64"}"#).contains("base64"));
        assert!(why("[]").contains("not a JSON object"));
        assert!(why("{").contains("no JSON"));
        assert!(why("[").contains("consume -o jsonl"));
    }
}
