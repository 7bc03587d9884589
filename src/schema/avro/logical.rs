//! Avro's logical types, and the text that stands for their values in JSON.

use super::model::{Binary, Temporal, Type};
use crate::limits::schema::DECIMAL_DIGITS_MAX;
use crate::schema::document::Node;
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use num_bigint::BigInt;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_NANOS: i128 = 86_400_000_000_000;

/// The members of a duration in JSON, in the order of its bytes.
pub(super) const DURATION_PARTS: [&str; 3] = ["months", "days", "milliseconds"];

/// The primitive type of this name. As the specification asks, an invalid logical type is ignored.
pub(super) fn primitive(name: &str, node: &Node) -> Option<Type> {
    let logical = node.get("logicalType").and_then(Node::as_str).unwrap_or_default();
    Some(match name {
        "null" => Type::Null,
        "boolean" => Type::Boolean,
        "float" => Type::Float,
        "double" => Type::Double,
        "bytes" => Type::Bytes(binary(node, None)),
        "string" => Type::String { uuid: logical == "uuid" },
        "int" => Type::Int(match logical {
            "date" => Some(Temporal::Date),
            "time-millis" => Some(Temporal::Time(3)),
            _ => None,
        }),
        "long" => Type::Long(match logical {
            "time-micros" => Some(Temporal::Time(6)),
            "timestamp-millis" => Some(Temporal::Timestamp(3)),
            "timestamp-micros" => Some(Temporal::Timestamp(6)),
            "timestamp-nanos" => Some(Temporal::Timestamp(9)),
            "local-timestamp-millis" => Some(Temporal::LocalTimestamp(3)),
            "local-timestamp-micros" => Some(Temporal::LocalTimestamp(6)),
            "local-timestamp-nanos" => Some(Temporal::LocalTimestamp(9)),
            _ => None,
        }),
        _ => return None,
    })
}

/// The logical type of a `fixed` with `size`, or of `bytes`.
pub(super) fn binary(node: &Node, size: Option<usize>) -> Binary {
    let number = |key| node.get(key).map_or(Some(0), |n| usize::try_from(n.as_i64()?).ok());
    match (node.get("logicalType").and_then(Node::as_str), size) {
        (Some("decimal"), _) => match (number("precision"), number("scale")) {
            (Some(precision @ 1..=DECIMAL_DIGITS_MAX), Some(scale)) if scale <= precision => {
                Binary::Decimal { precision, scale }
            }
            _ => Binary::Plain,
        },
        (Some("big-decimal"), None) => Binary::BigDecimal,
        (Some("uuid"), Some(16)) => Binary::Uuid,
        (Some("duration"), Some(12)) => Binary::Duration,
        _ => Binary::Plain,
    }
}

impl Temporal {
    fn unit_nanos(self) -> i128 {
        match self {
            Temporal::Date => DAY_NANOS,
            Temporal::Time(digits)
            | Temporal::Timestamp(digits)
            | Temporal::LocalTimestamp(digits) => 10i128.pow(9 - digits),
        }
    }

    /// The value in ISO 8601. `None` outside the years 1 to 9999, where it stays a number.
    pub(super) fn format(self, value: i64) -> Option<String> {
        let nanos = i128::from(value) * self.unit_nanos();
        let seconds = i64::try_from(nanos / 1_000_000_000).ok()?;
        let since = SignedDuration::new(seconds, (nanos % 1_000_000_000) as i32);
        let moment = EPOCH.checked_add(since).ok().filter(|at| at.year() >= 1)?;
        Some(match self {
            Temporal::Date => moment.date().to_string(),
            Temporal::Time(_) if (0..DAY_NANOS).contains(&nanos) => moment.time().to_string(),
            Temporal::Time(_) => return None,
            Temporal::Timestamp(_) => format!("{moment}Z"),
            Temporal::LocalTimestamp(_) => moment.to_string(),
        })
    }

    /// The value for a text in ISO 8601. The error says what was expected.
    pub(super) fn parse(self, text: &str) -> Result<i64, &'static str> {
        let since_epoch = |moment: DateTime| moment.duration_since(EPOCH).as_nanos();
        // `jiff::Timestamp` ends before 9999-12-31, which databases use for "no end".
        let instant = Pieces::parse(text).ok().and_then(|pieces| {
            let offset = i128::from(pieces.to_numeric_offset()?.seconds()) * 1_000_000_000;
            Some(since_epoch(pieces.date().to_datetime(pieces.time()?)) - offset)
        });
        // The parsers of local values would drop an offset silently.
        let local = instant.is_none();
        let nanos = match self {
            Temporal::Date => text.parse().ok().filter(|_| local).map(since_epoch),
            Temporal::LocalTimestamp(_) => text.parse().ok().filter(|_| local).map(since_epoch),
            Temporal::Timestamp(_) => instant,
            Temporal::Time(_) => text
                .parse::<Time>()
                .ok()
                .filter(|_| !text.contains(['+', '-']))
                .map(|time| since_epoch(Date::constant(1970, 1, 1).to_datetime(time))),
        };
        let nanos = nanos.ok_or(self.example())?;
        match (self, nanos % self.unit_nanos()) {
            (_, 0) => {
                i64::try_from(nanos / self.unit_nanos()).or(Err("a time within 1678 to 2261"))
            }
            (Temporal::Date, _) => Err(self.example()),
            _ if self.unit_nanos() == 1_000 => Err("a time in whole microseconds"),
            _ => Err("a time in whole milliseconds"),
        }
    }

    /// The expected form, for a message.
    pub(super) fn example(self) -> &'static str {
        match self {
            Temporal::Date => "a date such as \"2026-01-31\"",
            Temporal::Time(_) => "a time such as \"13:45:00.250\"",
            Temporal::Timestamp(_) => {
                "a timestamp with an offset, such as \"2026-01-31T13:45:00Z\""
            }
            Temporal::LocalTimestamp(_) => "a local timestamp such as \"2026-01-31T13:45:00\"",
        }
    }
}

/// A decimal number: `unscaled` divided by ten to the power of `scale`.
pub(super) struct Decimal {
    pub(super) unscaled: BigInt,
    pub(super) scale: i64,
}

impl Decimal {
    /// From two's complement. `None` if it has too many digits.
    pub(super) fn from_bytes(bytes: &[u8], scale: i64) -> Option<Decimal> {
        let unscaled = BigInt::from_signed_bytes_be(bytes);
        let bounded =
            unscaled.bits().max(scale.unsigned_abs() * 4) <= 4 * DECIMAL_DIGITS_MAX as u64;
        bounded.then_some(Decimal { unscaled, scale })
    }

    /// From digits with an optional sign, point and exponent.
    pub(super) fn parse(text: &str) -> Option<Decimal> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let unsigned = whole.strip_prefix(['+', '-']).unwrap_or(whole);
        let scale = fraction.len() as i64 - i64::from(exponent.parse::<i32>().ok()?);
        let valid = unsigned.bytes().chain(fraction.bytes()).all(|digit| digit.is_ascii_digit())
            && mantissa.len() <= 2 * DECIMAL_DIGITS_MAX
            && scale.unsigned_abs() <= DECIMAL_DIGITS_MAX as u64;
        let unscaled = valid.then(|| format!("{whole}{fraction}").parse().ok()).flatten()?;
        Some(Decimal { unscaled, scale })
    }

    /// The unscaled value at another scale. `None` if that would lose digits.
    pub(super) fn rescaled(self, scale: i64) -> Option<BigInt> {
        let factor = BigInt::from(10).pow(u32::try_from(scale.abs_diff(self.scale)).ok()?);
        if scale >= self.scale {
            return Some(self.unscaled * factor);
        }
        (&self.unscaled % &factor == BigInt::ZERO).then(|| self.unscaled / factor)
    }

    /// The digits, with as many after the point as the scale says.
    pub(super) fn format(&self) -> String {
        let scale = match usize::try_from(self.scale) {
            Ok(0) => return self.unscaled.to_string(),
            Ok(scale) => scale,
            Err(_) => return format!("{}e{}", self.unscaled, -self.scale),
        };
        let digits =
            format!("{:0>width$}", self.unscaled.magnitude().to_string(), width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        format!("{}{whole}.{fraction}", if self.unscaled < BigInt::ZERO { "-" } else { "" })
    }
}
