//! Converts one JSON value for a primitive column, by the rules of `produce --schema`.

use super::tokens::{Kind, Value};
use crate::files::{Leaf, Storage};
use crate::types::Type;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use purlin_schema::schema::{Guid, Shape, Temporal, parse_float, parse_unscaled};

const DAY_MICROS: i128 = 86_400_000_000;

/// What a record's schema adds to a column's type about how to read a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    Plain,
    /// A string column takes any value: a string's content, and otherwise JSON.
    Text,
    /// A string column takes JSON, in which strings keep their quotes.
    Json,
    /// A number for a time has this many digits of a second.
    Digits(u32),
    /// The schema allows a number for a time, but names no unit. Only text will do.
    Unitless,
    /// A `float` in a `double` column, which must equal one that was stored before widening.
    Float,
    /// The key of a map, which is a string whatever its type.
    Key,
}

impl Reading {
    pub(super) fn new(kind: &Type, shape: Option<&Shape>) -> Self {
        match (kind, shape) {
            (_, None | Some(Shape::String)) => Self::Plain,
            (Type::String, Some(Shape::Json)) => Self::Json,
            (Type::String, _) => Self::Text,
            (Type::Double, Some(Shape::Float)) => Self::Float,
            (
                _,
                Some(
                    Shape::Time(digits) | Shape::Timestamp(digits) | Shape::LocalTimestamp(digits),
                ),
            ) => Self::Digits(*digits),
            (
                Type::Time | Type::Timestamp | Type::Timestamptz,
                Some(Shape::Int | Shape::Long | Shape::Json),
            ) => Self::Unitless,
            _ => Self::Plain,
        }
    }
}

/// Why a value that was stored deserves a warning.
#[derive(Clone, Copy)]
pub(super) enum Doubt {
    Nanoseconds,
    /// A number for a time, whose unit no schema names.
    Unit(Temporal, i64),
}

impl Doubt {
    pub(super) fn warning(self) -> Option<String> {
        match self {
            Self::Nanoseconds => Some(
                "nanoseconds are cut, since a table stores microseconds; to keep them, declare a string in `columns`".to_owned(),
            ),
            Self::Unit(temporal, number) => temporal.doubt(number),
        }
    }
}

/// The stored form of a value, in its own text or in `buffer`. The error says what was expected.
pub(super) fn convert<'a>(
    leaf: &Leaf,
    reading: Reading,
    value: Value<'a>,
    buffer: &'a mut Vec<u8>,
    doubt: &mut Option<Doubt>,
) -> Result<&'a [u8], String> {
    let (text, is_string) = (value.text(), value.kind() == Kind::String);
    buffer.clear();
    match &leaf.kind {
        Type::String if reading == Reading::Json => return Ok(value.json().as_bytes()),
        Type::String if is_string || reading == Reading::Text => return Ok(text.as_bytes()),
        Type::String => return Err("a string".to_owned()),
        Type::Boolean => {
            let truth = text.parse::<bool>().ok().filter(|_| !is_string || reading == Reading::Key);
            buffer.push(truth.ok_or("a boolean")?.into());
        }
        Type::Int => store(integer(text), leaf.storage, buffer).ok_or("an int of 32 bits")?,
        Type::Long => store(integer(text), leaf.storage, buffer).ok_or("a long")?,
        Type::Float => buffer.extend_from_slice(&parse_float::<f32>(text)?.to_le_bytes()),
        Type::Double if reading == Reading::Float => {
            buffer.extend_from_slice(&f64::from(parse_float::<f32>(text)?).to_le_bytes());
        }
        Type::Double => buffer.extend_from_slice(&parse_float::<f64>(text)?.to_le_bytes()),
        Type::Decimal { precision, scale } => {
            let limit = 10u128.pow((*precision).into());
            let unscaled = parse_unscaled(text, *scale).filter(|it| it.unsigned_abs() < limit);
            store(unscaled, leaf.storage, buffer).ok_or_else(|| {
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
        // A decoded long may be in quotes.
        _ if reading == Reading::Unitless && (!is_string || text.parse::<i64>().is_ok()) => {
            return Err("a time as text, since the schema names no unit (convert it to ISO 8601 \
                        with a transform, or declare a long in a new table)"
                .to_owned());
        }
        kind => {
            let temporal = kind.temporal().expect("invariant: the other primitive types are times");
            store(time(temporal, reading, value, doubt), leaf.storage, buffer)
                .ok_or(temporal.example())?;
        }
    }
    Ok(buffer)
}

fn integer(text: &str) -> Option<i128> {
    text.parse::<i64>().ok().map(i128::from).or_else(|| parse_unscaled(text, 0))
}

/// Days for a date, and otherwise microseconds.
fn time(
    temporal: Temporal,
    reading: Reading,
    value: Value<'_>,
    doubt: &mut Option<Doubt>,
) -> Option<i128> {
    let unit = temporal.unit_nanos();
    let nanos = match (value.kind(), reading) {
        (Kind::String, _) => temporal.parse_nanos(value.text())?,
        (_, Reading::Digits(digits)) => {
            integer(value.text())?.checked_mul(10i128.pow(9 - digits))?
        }
        _ => {
            let number = integer(value.text())?.try_into().ok()?;
            *doubt = Some(Doubt::Unit(temporal, number));
            i128::from(number) * unit
        }
    };
    let stored = nanos.div_euclid(unit);
    let is_cut = stored.checked_mul(unit)? != nanos;
    match temporal {
        Temporal::Date if is_cut => return None,
        // Readers fail on a time outside the day.
        Temporal::Time(_) if !(0..DAY_MICROS).contains(&stored) => return None,
        _ if is_cut => *doubt = Some(Doubt::Nanoseconds),
        _ => {}
    }
    Some(stored)
}

/// `None` if there is no number, or if it is too large.
pub(super) fn store(number: Option<i128>, storage: Storage, buffer: &mut Vec<u8>) -> Option<()> {
    match storage {
        Storage::Int32 => buffer.extend_from_slice(&i32::try_from(number?).ok()?.to_le_bytes()),
        Storage::Fixed(size) => buffer.extend_from_slice(&number?.to_be_bytes()[16 - size..]),
        _ => buffer.extend_from_slice(&i64::try_from(number?).ok()?.to_le_bytes()),
    }
    Some(())
}
