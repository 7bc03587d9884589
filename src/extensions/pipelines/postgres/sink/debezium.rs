//! Lets the PostgreSQL sink decode Debezium's default encodings: times as numbers, and decimals as
//! bytes.
//!
//! An event without a schema names neither a time's unit nor a decimal's scale. Those depend on the
//! source column's type, so the sink assumes that the target column has the same type. A value that
//! is implausible under that assumption is refused.

use crate::events::string;
use crate::limits::postgres::ARRAY_DIMENSIONS_MAX;
use crate::postgres::catalog::Column;
use crate::postgres::values::{Kind, numeric_precision_and_scale};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bigdecimal::num_bigint::BigInt;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use serde_json::value::{RawValue, to_raw_value};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_MICROS: i64 = 86_400_000_000;
/// The milliseconds from 1970 to 2100.
const USUAL_MILLIS: u64 = 4_102_444_800_000;
/// The milliseconds from 1970 to the end of 9999.
const MILLIS_MAX: u64 = 253_402_300_800_000;
/// The timestamps `infinity` and `-infinity`, as the JDBC driver gives them.
const INFINITIES: [i64; 2] = [9_223_372_036_825_200_000, -9_223_372_036_832_400_000];
/// The longest accepted decimal in bytes, which holds the 147,455 digits of the largest `numeric`.
const DECIMAL_BYTES_MAX: usize = 64 * 1024;
const REMEDY: &str = "for Debezium's default encodings, give the column the source's type, and set debezium_types = true";

/// What wrote a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Producer {
    /// Purlin's source, or a plain row.
    Other,
    /// The record looks like one of Debezium's.
    Debezium,
    /// The user has set `debezium_types`: the record has Debezium's default encodings, and the
    /// source columns have the same types as the target's.
    DeclaredDebezium,
}

/// A `numeric` without a declared scale.
#[derive(serde::Deserialize)]
struct VariableScale {
    scale: i32,
    /// The unscaled digits as a big-endian integer, in base64.
    value: String,
}

impl Producer {
    /// Converts a value to PostgreSQL's own notation. Returns `None` if it needs no conversion.
    /// `depth` counts the arrays around the value.
    pub(super) fn convert(
        self,
        column: &Column,
        json: &RawValue,
        depth: usize,
    ) -> Result<Option<Box<RawValue>>, String> {
        let converted = match (column.format.kind, json.get().parse()) {
            (Kind::Boolean | Kind::Number | Kind::Bytes | Kind::Json | Kind::Text, _) => None,
            _ if json.get().starts_with('[') && depth < ARRAY_DIMENSIONS_MAX => {
                let items: Vec<&RawValue> =
                    serde_json::from_str(json.get()).map_err(|error| error.to_string())?;
                let convert = |item: &RawValue| {
                    Ok(self.convert(column, item, depth + 1)?.unwrap_or_else(|| item.to_owned()))
                };
                return Ok(to_raw_value(
                    &items.into_iter().map(convert).collect::<Result<Vec<_>, String>>()?,
                )
                .ok());
            }
            (Kind::Decimal, _) => self.decimal(column, json)?,
            (_, Ok(number)) => self.time(column, number)?,
            _ => None,
        };
        Ok(converted.and_then(|text| to_raw_value(&text).ok()))
    }

    /// Converts a number to the text of a date, time, timestamp or interval, if it needs that.
    fn time(self, column: &Column, number: i64) -> Result<Option<String>, String> {
        let is_millis = column.modifier.is_some_and(|precision| precision <= 3);
        let since = if is_millis {
            SignedDuration::from_millis(number)
        } else {
            SignedDuration::from_micros(number)
        };
        let unclear = || format!("the unit of {number} is unclear; {REMEDY}");
        let may_be_millis = |most| {
            self == Self::Debezium && !is_millis && (1..most).contains(&number.unsigned_abs())
        };
        Ok(match column.format.kind {
            // The server would read this number as seconds. A round or huge one is refused, because
            // it may be in microseconds, in a row that was extracted from a Debezium event.
            Kind::Interval
                if self == Self::Other
                    && number != 0
                    && (number % 100_000 == 0 || number.unsigned_abs() >= 1_000_000_000) =>
            {
                return Err(unclear());
            }
            _ if self == Self::Other => None,
            Kind::Interval => {
                let sign = if number < 0 { '-' } else { '+' };
                let rest = (number % DAY_MICROS).abs();
                Some(format!(
                    "{} days {sign}{}.{:06} seconds",
                    number / DAY_MICROS,
                    rest / 1_000_000,
                    rest % 1_000_000
                ))
            }
            Kind::Date => after_epoch(SignedDuration::from_secs(number.saturating_mul(86_400))),
            Kind::Time
                if may_be_millis(86_400_001)
                    || !(0..=DAY_MICROS.into()).contains(&since.as_micros()) =>
            {
                return Err(unclear());
            }
            Kind::Time => Some(format!(
                "{}:{}:{}.{:06}",
                since.as_hours(),
                since.as_mins() % 60,
                since.as_secs() % 60,
                since.subsec_micros()
            )),
            _ if INFINITIES.contains(&number) => {
                Some(if number > 0 { "infinity" } else { "-infinity" }.to_owned())
            }
            // The column's type implies microseconds, but the source may have sent milliseconds.
            // Any count of milliseconds up to the year 9999 would be misread as a time before 1978,
            // so a number in that range is refused. Genuine times that old are assumed to be whole
            // seconds, so a multiple of 1,000,000 is refused only below `USUAL_MILLIS`.
            _ if may_be_millis(if number % 1_000_000 == 0 { USUAL_MILLIS } else { MILLIS_MAX }) => {
                return Err(unclear());
            }
            _ if self == Self::Debezium
                && (1..USUAL_MILLIS / 1000).contains(&number.unsigned_abs()) =>
            {
                return Err(unclear());
            }
            _ => Some(after_epoch(since).ok_or_else(unclear)?),
        })
    }

    /// Converts a decimal that is encoded as bytes to its text. Returns `None` for other values.
    fn decimal(self, column: &Column, json: &RawValue) -> Result<Option<String>, String> {
        let digits = |base64: &str| {
            let bytes = STANDARD
                .decode(base64)
                .ok()
                .filter(|bytes| (1..=DECIMAL_BYTES_MAX).contains(&bytes.len()));
            bytes.map(|bytes| BigInt::from_signed_bytes_be(&bytes))
        };
        let scaled = |digits: BigInt, scale: i32| format!("{digits}e{}", -i64::from(scale));
        if json.get().starts_with('{') {
            let parsed = serde_json::from_str::<VariableScale>(json.get()).ok();
            return Ok(
                parsed.and_then(|decimal| Some(scaled(digits(&decimal.value)?, decimal.scale)))
            );
        }
        let Some(text) = string(json).filter(|_| self != Self::Other) else { return Ok(None) };
        match (
            digits(&text),
            column.modifier.map(|modifier| numeric_precision_and_scale(modifier).1),
        ) {
            (Some(digits), Some(scale)) if self == Self::DeclaredDebezium => {
                Ok(Some(scaled(digits, scale)))
            }
            // Text that may be base64 is refused, because it cannot be decoded safely. A string of
            // only digits can be either a number or base64. It passes as a number unless
            // `debezium_types` is set or the column has a positive scale. With such a scale, a
            // number in text would have a decimal point.
            (Some(_), scale)
                if text != "Infinity"
                    && (self == Self::DeclaredDebezium
                        || scale > Some(0)
                        || !text.bytes().all(|byte| byte.is_ascii_digit())) =>
            {
                Err(format!(
                    "the decimal is in bytes, without its scale; {REMEDY}; if it is text, set that to false"
                ))
            }
            _ => Ok(None),
        }
    }
}

/// Formats the time that lies `since` after 1970 as a PostgreSQL timestamp in UTC.
fn after_epoch(since: SignedDuration) -> Option<String> {
    let at = EPOCH.checked_add(since).ok()?;
    let (year, era) = if at.year() > 0 { (at.year(), "") } else { (1 - at.year(), " BC") };
    Some(format!("{year:04}-{:02}-{:02} {}+00{era}", at.month(), at.day(), at.time()))
}
