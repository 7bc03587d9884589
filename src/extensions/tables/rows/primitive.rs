//! Converts one JSON value for a primitive column of a table, by the same rules as `purlin produce
//! --schema`.

use super::tokens::{Kind, Value};
use crate::files::{Leaf, Storage};
use crate::types::Type;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use purlin_schema::{Guid, Shape, Temporal, parse_boolean, parse_float, parse_unscaled};

const DAY_MICROS: i128 = 86_400_000_000;

/// How a JSON value is read for a column. That depends on the field's type in the record's schema,
/// as well as on the column's type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ParseMode {
    /// The column's type alone decides how the value is read.
    Plain,
    /// A string column takes any value: a string's content, and otherwise JSON.
    Text,
    /// A string column takes JSON, in which strings keep their quotes.
    Json,
    /// A number for a date or time is in units of this many nanoseconds. The other modes accept a
    /// date or time only as text.
    Unit(u64),
    /// The schema says `float`, and the column is a `double`. The value is parsed as a `float`
    /// first, so that it equals the same value stored before the column was widened.
    Float,
    /// The key of a map, which is a string whatever its type.
    Key,
}

impl ParseMode {
    /// Chooses the mode from the column's type and from `shape`, the field's type in the record's
    /// schema.
    pub(super) fn new(kind: &Type, shape: Option<&Shape>) -> Self {
        match (kind, shape) {
            (_, None | Some(Shape::String)) => Self::Plain,
            (Type::String, Some(Shape::Json)) => Self::Json,
            (Type::String, _) => Self::Text,
            (Type::Double, Some(Shape::Float)) => Self::Float,
            (_, Some(Shape::Date)) => Self::Unit(Temporal::Date.unit_nanos() as u64),
            (
                _,
                Some(
                    Shape::Time(digits) | Shape::Timestamp(digits) | Shape::LocalTimestamp(digits),
                ),
            ) => Self::Unit(10u64.pow(9 - digits)),
            _ => Self::Plain,
        }
    }
}

/// Whether a value is a blank string, such as an empty cell of a CSV file, in a column whose type
/// has no empty value. It is then stored as null.
#[inline]
pub(super) fn is_empty_cell(kind: &Type, value: Value<'_>) -> bool {
    !is_verbatim(kind) && value.kind() == Kind::String && value.text().trim().is_empty()
}

/// Whether a JSON string for this type is taken as it is, without trimming white space.
fn is_verbatim(kind: &Type) -> bool {
    matches!(kind, Type::String | Type::Binary | Type::Fixed(_))
}

/// Returns the bytes that are stored for `value`, borrowed from its JSON text or from `buffer`. The
/// error says what was expected. Sets `is_truncated` if nanoseconds are lost.
pub(super) fn convert<'a>(
    leaf: &Leaf,
    parse_mode: ParseMode,
    value: Value<'a>,
    buffer: &'a mut Vec<u8>,
    is_truncated: &mut bool,
) -> Result<&'a [u8], String> {
    let text = value.text();
    let is_string = value.kind() == Kind::String;
    let text = if is_string && !is_verbatim(&leaf.kind) { text.trim() } else { text };
    buffer.clear();
    match &leaf.kind {
        Type::String if parse_mode == ParseMode::Json => return Ok(value.json().as_bytes()),
        Type::String if is_string || parse_mode == ParseMode::Text => return Ok(text.as_bytes()),
        Type::String => return Err("a string".to_owned()),
        Type::Boolean => {
            let boolean = if is_string { parse_boolean(text) } else { text.parse().ok() };
            buffer.push(boolean.ok_or("a boolean")?.into());
        }
        Type::Int => {
            store_integer(integer(text), leaf.storage, buffer).ok_or("an int of 32 bits")?
        }
        Type::Long => store_integer(integer(text), leaf.storage, buffer).ok_or("a long")?,
        Type::Float => buffer.extend_from_slice(&parse_float::<f32>(text)?.to_le_bytes()),
        Type::Double if parse_mode == ParseMode::Float => {
            buffer.extend_from_slice(&f64::from(parse_float::<f32>(text)?).to_le_bytes());
        }
        Type::Double => buffer.extend_from_slice(&parse_float::<f64>(text)?.to_le_bytes()),
        Type::Decimal { precision, scale } => {
            let limit = 10u128.pow((*precision).into());
            let unscaled =
                parse_unscaled(text, *scale).filter(|unscaled| unscaled.unsigned_abs() < limit);
            store_integer(unscaled, leaf.storage, buffer).ok_or_else(|| {
                let whole = precision - scale;
                format!("a decimal with at most {whole} digits before the point and {scale} after")
            })?;
        }
        Type::Uuid => buffer.extend_from_slice(&Guid::parse(text).ok_or("a UUID")?.0),
        Type::Binary | Type::Fixed(_) => {
            let decodes = |engine: &&base64::engine::GeneralPurpose| {
                buffer.clear();
                engine.decode_vec(text.trim_end_matches('='), buffer).is_ok()
            };
            if !is_string || ![&STANDARD_NO_PAD, &URL_SAFE_NO_PAD].iter().any(decodes) {
                return Err("bytes in base64".to_owned());
            }
            if let Storage::Fixed(size) = leaf.storage
                && size != buffer.len()
            {
                return Err(format!("a value of {size} bytes"));
            }
        }
        kind => {
            let temporal = kind.temporal().expect("invariant: the other primitive types are times");
            store_integer(time(temporal, parse_mode, value, is_truncated), leaf.storage, buffer)
                .ok_or_else(|| expected_time(temporal, parse_mode, text))?;
        }
    }
    Ok(buffer)
}

#[inline]
fn integer(text: &str) -> Option<i128> {
    text.parse::<i64>().ok().map(i128::from).or_else(|| parse_unscaled(text, 0))
}

/// Converts a date to days, and a time or timestamp to microseconds.
fn time(
    temporal: Temporal,
    parse_mode: ParseMode,
    value: Value<'_>,
    is_truncated: &mut bool,
) -> Option<i128> {
    let text = value.text().trim();
    let unit = temporal.unit_nanos();
    let nanos = match (value.kind(), parse_mode) {
        (Kind::String, _) => with_unit(text).or_else(|| iso_8601(temporal, text))?,
        (_, ParseMode::Unit(nanos)) => integer(text)?.checked_mul(nanos.into())?,
        _ => return None,
    };
    let stored = nanos.div_euclid(unit);
    *is_truncated = stored.checked_mul(unit)? != nanos;
    match temporal {
        Temporal::Date if *is_truncated => None,
        // Readers fail on a time outside the day.
        Temporal::Time(_) if !(0..DAY_MICROS).contains(&stored) => None,
        _ => Some(stored),
    }
}

/// Parses a number with a unit, such as `1767225600000 ms`, to nanoseconds. This form lets a jq
/// transform name a number's unit without calling `todate`, which would round it.
fn with_unit(text: &str) -> Option<i128> {
    match text.split_once(' ')? {
        (number, "d") => integer(number)?.checked_mul(Temporal::Date.unit_nanos()),
        (number, "s") => parse_unscaled(number, 9),
        (number, "ms") => parse_unscaled(number, 6),
        (number, "us") => parse_unscaled(number, 3),
        (number, "ns") => integer(number),
        _ => None,
    }
}

fn iso_8601(temporal: Temporal, text: &str) -> Option<i128> {
    match temporal {
        // A quoted number is refused, because ISO 8601 would read "120000" as noon.
        Temporal::Time(_) | Temporal::LocalTimestamp(_) if text.parse::<u64>().is_ok() => None,
        Temporal::Timestamp(_) => temporal.parse_nanos(text),
        // A final `Z` is ignored, because Debezium's `isostring` mode adds it to values that have
        // no zone.
        _ => temporal.parse_nanos(text.strip_suffix('Z').unwrap_or(text)),
    }
}

/// What was expected instead of `text`, with advice for a number that has no unit.
#[cold]
fn expected_time(temporal: Temporal, parse_mode: ParseMode, text: &str) -> String {
    let example = temporal.example();
    if matches!(parse_mode, ParseMode::Unit(_)) || !text.parse().is_ok_and(f64::is_finite) {
        return example.to_owned();
    }
    let unit = if matches!(temporal, Temporal::Date) { "d" } else { "ms" };
    format!(
        "{example} (a number names no unit; add d, s, ms, us or ns in [transform], as in \
         jq = '(.NAME | values) |= \"\\(.) {unit}\"')"
    )
}

/// Appends `number` in its stored form. Returns `None` if there is no number, or if it is too
/// large.
#[inline]
pub(super) fn store_integer(
    number: Option<i128>,
    storage: Storage,
    buffer: &mut Vec<u8>,
) -> Option<()> {
    match storage {
        Storage::Int32 => buffer.extend_from_slice(&i32::try_from(number?).ok()?.to_le_bytes()),
        Storage::Fixed(size) => buffer.extend_from_slice(&number?.to_be_bytes()[16 - size..]),
        _ => buffer.extend_from_slice(&i64::try_from(number?).ok()?.to_le_bytes()),
    }
    Some(())
}
