//! Removes the `{"schema":…,"payload":…}` that Kafka Connect's JSON converter writes by default.
//!
//! Only the schema has a decimal's scale and a time's unit, so decimals and times in the payload
//! are converted to text before the schema is dropped.

use super::{Object, string};
use crate::record::{KeyHistory, Record};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use bytes::Bytes;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::VecDeque;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const SECOND_NANOS: i128 = 1_000_000_000;
const DAY_NANOS: i128 = 86_400 * SECOND_NANOS;
/// The most schemas that are cached. Each database table has one for its keys, and one for its
/// values.
const SCHEMAS_MAX: usize = 64;
const CACHED_SCHEMA_BYTES_MAX: usize = 256 << 10;
/// The largest decimal that is converted, because formatting takes quadratic time. This limit and
/// `SCALE_MAX` allow every PostgreSQL `numeric` that declares a precision.
const DECIMAL_BYTES_MAX: usize = 1024;
const SCALE_MAX: u64 = 16_383;

/// How a part of a payload is encoded, if it cannot be understood without its schema.
enum Encoding {
    /// A decimal with this scale, given as its unscaled value in base64.
    Decimal(i64),
    /// An object with `scale` and `value`.
    VariableDecimal,
    /// A date, counted in days since 1970.
    Date,
    /// A time of day, counted in units of this many nanoseconds.
    Time(i128),
    /// A time since 1970, counted in units of this many nanoseconds.
    Timestamp(i128),
    /// A struct, with only those fields that need converting.
    Struct(Vec<(String, Encoding)>),
    /// An array whose items have this encoding.
    Array(Box<Encoding>),
    /// A map whose values have this encoding.
    MapValues(Box<Encoding>),
}

/// Replaces wrapped keys and values with their payloads.
#[derive(Default)]
pub(super) struct Unwrapper {
    /// The cached encodings by the schema's text, newest first.
    cache: VecDeque<(Box<str>, Option<Encoding>)>,
}

pub(super) fn is_wrapped(json: &[u8]) -> bool {
    split(json).is_some()
}

/// Splits a wrapper into its schema and its payload. A value that does not start like a wrapper is
/// rejected without being parsed.
fn split(json: &[u8]) -> Option<(&RawValue, &RawValue)> {
    let members = json.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start();
    if !members.starts_with(b"\"schema\"") && !members.starts_with(b"\"payload\"") {
        return None;
    }
    let wrapper = Object::parse(json).ok().filter(|wrapper| wrapper.0.len() == 2)?;
    let schema = wrapper.get("schema").filter(|schema| schema.get().starts_with(['{', 'n']))?;
    Some((schema, wrapper.get("payload")?))
}

impl Unwrapper {
    /// Unwraps the key and the value. Either may lack a wrapper, because each has its own
    /// converter.
    pub(super) fn unwrap_record(&mut self, record: &mut Record) {
        self.unwrap_part(&mut record.key);
        if let KeyHistory::Replaced(key) = &mut record.key_history {
            self.unwrap_part(key);
        }
        if self.unwrap_part(&mut record.value) {
            record.value_schema = None;
        }
    }

    /// Unwraps a key or a value in place, and returns whether it had a wrapper. A null payload is a
    /// null key, or a tombstone.
    fn unwrap_part(&mut self, part: &mut Option<Bytes>) -> bool {
        let Some(whole) = part else { return false };
        let Some((schema, payload)) = split(whole) else { return false };
        *part = match self.decode(schema.get(), payload) {
            Some(decoded) => Some(decoded.into()),
            None if payload.get() == "null" => None,
            None => Some(whole.slice_ref(payload.get().as_bytes())),
        };
        true
    }

    /// Converts the payload's decimals and times. Returns `None` if the payload stays as it is.
    fn decode(&mut self, schema: &str, payload: &RawValue) -> Option<String> {
        if let Some((_, encoding)) = self.cache.iter().find(|(text, _)| **text == *schema) {
            return encoding.as_ref()?.decode(payload);
        }
        let encoding = serde_json::from_str(schema).ok().and_then(|schema| Encoding::of(&schema));
        let decoded = encoding.as_ref().and_then(|encoding| encoding.decode(payload));
        if schema.len() <= CACHED_SCHEMA_BYTES_MAX {
            self.cache.truncate(SCHEMAS_MAX - 1);
            self.cache.push_front((schema.into(), encoding));
        }
        decoded
    }
}

impl Encoding {
    /// `None` if the values of this schema can stay as they are.
    fn of(schema: &Value) -> Option<Self> {
        let name = schema["name"].as_str().unwrap_or_default();
        let packages = ["org.apache.kafka.connect.data.", "io.debezium.time.", "io.debezium.data."];
        let logical = packages.iter().find_map(|package| name.strip_prefix(package));
        Some(match (logical, schema["type"].as_str()?) {
            (Some("Decimal"), _) => {
                Self::Decimal(schema["parameters"]["scale"].as_str()?.parse().ok()?)
            }
            (Some("VariableScaleDecimal"), _) => Self::VariableDecimal,
            (Some("Date"), _) => Self::Date,
            (Some("Time"), _) => Self::Time(1_000_000),
            (Some("MicroTime"), _) => Self::Time(1_000),
            (Some("NanoTime"), _) => Self::Time(1),
            (Some("Timestamp"), _) => Self::Timestamp(1_000_000),
            (Some("MicroTimestamp"), _) => Self::Timestamp(1_000),
            (Some("NanoTimestamp"), _) => Self::Timestamp(1),
            (_, "struct") => {
                let field =
                    |field: &Value| Some((field["field"].as_str()?.to_owned(), Self::of(field)?));
                let fields: Vec<_> =
                    schema["fields"].as_array()?.iter().filter_map(field).collect();
                (!fields.is_empty()).then_some(Self::Struct(fields))?
            }
            (_, "array") => Self::Array(Box::new(Self::of(&schema["items"])?)),
            (_, "map") => Self::MapValues(Box::new(Self::of(&schema["values"])?)),
            _ => return None,
        })
    }

    /// Converts a value to JSON that needs no schema. Returns `None` for a value of another form,
    /// such as null or `infinity`, which is left for the sink to validate.
    fn decode(&self, json: &RawValue) -> Option<String> {
        let text = json.get();
        let nanos = |unit: i128| Some(i128::from(text.parse::<i64>().ok()?) * unit);
        match self {
            Self::Decimal(scale) => decimal(&string(json)?, *scale),
            Self::VariableDecimal => {
                let parts = Object::parse(text.as_bytes()).ok()?;
                decimal(&parts.string("value")?, parts.get("scale")?.get().parse().ok()?)
            }
            Self::Date => Some(format!("\"{}\"", after_epoch(nanos(DAY_NANOS)?)?.date())),
            Self::Time(unit) => match nanos(*unit)? {
                DAY_NANOS => Some("\"24:00:00\"".to_owned()),
                since @ 0..DAY_NANOS => Some(format!("\"{}\"", after_epoch(since)?.time())),
                _ => None,
            },
            // A Z is appended even to a timestamp without a zone, as in Debezium's `isostring`
            // mode. Columns without a zone ignore it.
            Self::Timestamp(unit) => Some(format!("\"{}Z\"", after_epoch(nanos(*unit)?)?)),
            Self::Struct(fields) => decode_members(json, |name| {
                fields.iter().find(|(field, _)| field == name).map(|(_, encoding)| encoding)
            }),
            Self::MapValues(values) => decode_members(json, |_| Some(values)),
            Self::Array(encoding) => {
                let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                let decode = |item: &RawValue| encoding.decode(item).unwrap_or(item.to_string());
                Some(format!("[{}]", Vec::from_iter(items.into_iter().map(decode)).join(",")))
            }
        }
    }
}

/// Converts each member of a JSON object for which `encoding_of` gives an encoding.
fn decode_members<'a>(
    object: &RawValue,
    encoding_of: impl Fn(&str) -> Option<&'a Encoding>,
) -> Option<String> {
    let mut text = String::with_capacity(object.get().len() + 64);
    text.push('{');
    for (name, json) in Object::parse(object.get().as_bytes()).ok()?.0 {
        if text.len() > 1 {
            text.push(',');
        }
        text.push_str(&serde_json::to_string(&name).ok()?);
        text.push(':');
        let decoded = encoding_of(&name).and_then(|encoding| encoding.decode(json));
        text.push_str(decoded.as_deref().unwrap_or(json.get()));
    }
    text.push('}');
    Some(text)
}

/// Converts a decimal to JSON. A whole number is not quoted, because a sink could take a string of
/// digits for base64.
fn decimal(base64: &str, scale: i64) -> Option<String> {
    let bytes = STANDARD.decode(base64).ok()?;
    if !(1..=DECIMAL_BYTES_MAX).contains(&bytes.len()) || scale.unsigned_abs() > SCALE_MAX {
        return None;
    }
    let number = BigDecimal::new(BigInt::from_signed_bytes_be(&bytes), scale);
    Some(match scale {
        1.. => format!("\"{}\"", number.to_plain_string()),
        _ => number.with_scale(0).to_plain_string(),
    })
}

/// Returns the time `nanos` after 1970, or `None` outside the years 1 to 9999.
fn after_epoch(nanos: i128) -> Option<DateTime> {
    let seconds = i64::try_from(nanos / SECOND_NANOS).ok()?;
    let since = SignedDuration::new(seconds, (nanos % SECOND_NANOS) as i32);
    EPOCH.checked_add(since).ok().filter(|at| at.year() > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutations;

    fn unwrapped(json: impl Into<Bytes>) -> Option<Bytes> {
        let mut part = Some(json.into());
        Unwrapper::default().unwrap_part(&mut part);
        part
    }

    #[test]
    fn the_schema_gives_scales_and_units() {
        for (name, scale, payload, expected) in [
            ("org.apache.kafka.connect.data.Decimal", 2, r#""+y4=""#, r#""-12.34""#),
            ("org.apache.kafka.connect.data.Decimal", 9, r#""AA==""#, r#""0.000000000""#),
            ("org.apache.kafka.connect.data.Decimal", -2, r#""AA==""#, "0"),
            ("org.apache.kafka.connect.data.Decimal", -2, r#""DA==""#, "1200"),
            ("org.apache.kafka.connect.data.Decimal", 2, "12.30", "12.30"),
            ("io.debezium.time.Date", 0, "-1", r#""1969-12-31""#),
            ("io.debezium.time.Date", 0, "-719163", "-719163"),
            ("io.debezium.time.Time", 0, "1500", r#""00:00:01.5""#),
            ("io.debezium.time.MicroTime", 0, "86400000000", r#""24:00:00""#),
            ("io.debezium.time.Timestamp", 0, "-1", r#""1969-12-31T23:59:59.999Z""#),
            ("io.debezium.time.NanoTimestamp", 0, "1", r#""1970-01-01T00:00:00.000000001Z""#),
            ("io.debezium.time.Timestamp", 0, "9223372036825200000", "9223372036825200000"),
            ("com.example.Date", 0, "1", "1"),
        ] {
            let item = format!(r#""type":"x","name":"{name}","parameters":{{"scale":"{scale}"}}"#);
            let schema = format!(r#"{{"type":"array","items":{{{item}}}}}"#);
            let json = format!(r#"{{"schema":{schema},"payload":[{payload},null]}}"#);
            assert_eq!(unwrapped(json), Some(format!("[{expected},null]").into()), "{name}");
        }
    }

    #[test]
    fn only_a_wrapper_is_removed() {
        assert_eq!(unwrapped(r#"{"schema":null,"payload":null}"#), None);
        for row in [r#"{"schema":"a","payload":1}"#, r#"{"schema":{},"payload":1,"id":1}"#, "a"] {
            assert_eq!(unwrapped(row), Some(row.into()));
        }
        let sample = r#"{"schema":{"type":"struct","fields":[{"field":"a","type":"map","values":
            {"type":"struct","name":"io.debezium.data.VariableScaleDecimal"}}]},
            "payload":{"a":{"k":{"scale":1,"value":"AQ=="}},"b":2}}"#;
        assert_eq!(unwrapped(sample), Some(r#"{"a":{"k":"0.1"},"b":2}"#.into()));
        for wrapped in mutations::of(&[sample], 5_000).filter(|json| is_wrapped(json)) {
            let payload = unwrapped(wrapped).unwrap_or("null".into());
            assert!(serde_json::from_slice::<&RawValue>(&payload).is_ok(), "{payload:?}");
        }
    }
}
