//! Avro's logical types, and the text that stands for their values in JSON.
//!
//! A `Node` is a JSON value in the schema's text. The number in a `Temporal` variant is its unit,
//! as the count of decimal digits of a second: 3 means milliseconds.

use super::model::{Binary, Temporal, Type};
use crate::document::Node;
use crate::error::quoted;
use crate::limits::DECIMAL_DIGITS_MAX;
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_NANOS: i128 = 86_400_000_000_000;

/// The members of a duration in JSON, in the order of its bytes.
pub(super) const DURATION_PARTS: [&str; 3] = ["months", "days", "milliseconds"];

/// The primitive type called `name`, with the logical type that `node` declares. As the
/// specification asks, an invalid logical type is ignored.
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

/// Describes the logical type of an `int`, `long`, `bytes` or `fixed`, for an error message.
/// Returns `None` if there is no logical type.
pub(super) fn meaning(kind: &Type) -> Option<String> {
    Some(match kind {
        Type::Int(temporal) | Type::Long(temporal) => match (*temporal)? {
            Temporal::Date => "a date".to_owned(),
            Temporal::Time(digits) => format!("a time in {}", unit(digits)),
            Temporal::Timestamp(digits) => format!("a timestamp in {}", unit(digits)),
            Temporal::LocalTimestamp(digits) => format!("a local timestamp in {}", unit(digits)),
        },
        Type::Bytes(meaning) | Type::Fixed { meaning, .. } => match meaning {
            Binary::Plain => return None,
            Binary::Decimal { scale, .. } => format!("a decimal of scale {scale}"),
            Binary::BigDecimal => "a big-decimal".to_owned(),
            Binary::Uuid => "a UUID".to_owned(),
            Binary::Duration => "a duration".to_owned(),
        },
        _ => return None,
    })
}

/// The name of the time unit that has this many decimal digits of a second.
fn unit(digits: u32) -> &'static str {
    ["seconds", "milliseconds", "microseconds", "nanoseconds"][digits as usize / 3]
}

/// The `logicalType` member of `node`, also if its key is misspelt, as in `logical_type`.
fn declaration(node: &Node) -> Option<&(String, Node)> {
    let spellings = ["logicalType", "logical_type", "logical-type"];
    node.members()
        .iter()
        .find(|(key, _)| spellings.iter().any(|spelling| key.eq_ignore_ascii_case(spelling)))
}

fn is_logical(kind: &Type) -> bool {
    meaning(kind).is_some() || matches!(kind, Type::String { uuid: true })
}

/// Why the logical type of `node`, which was read as `kind`, is ignored.
pub(super) fn why_ignored_in_type(node: &Node, kind: &Type) -> Option<String> {
    let (key, name) = declaration(node).filter(|_| !is_logical(kind))?;
    let is_quoted = |key| node.get(key).is_some_and(|number| number.as_str().is_some());
    let cause = match kind {
        _ if key != "logicalType" => format!("write {} as \"logicalType\"", quoted(key)),
        Type::Bytes(_) | Type::Fixed { .. } if name.as_str() == Some("decimal") => {
            match is_quoted("precision") || is_quoted("scale") {
                true => "its precision and scale must be numbers, without quotes".to_owned(),
                false => format!(
                    "it needs a precision from 1 to {DECIMAL_DIGITS_MAX}, and a scale from 0 to that"
                ),
            }
        }
        _ => format!("Avro does not define it for this {}", kind.keyword()),
    };
    Some(format!("the logical type {} has no effect: {cause}", name.describe()))
}

/// Explains why a logical type or a scale that is declared on a field is ignored. `branches` are
/// the types that the field can have, which are several for a union.
pub(super) fn why_ignored_in_field<'a>(
    node: &Node,
    mut branches: impl Iterator<Item = &'a Type>,
) -> Option<String> {
    let what = match branches.find(|kind| is_logical(kind)) {
        None => format!("the logical type {}", declaration(node)?.1.describe()),
        Some(
            Type::Bytes(Binary::Decimal { scale: 0, .. })
            | Type::Fixed { meaning: Binary::Decimal { scale: 0, .. }, .. },
        ) => {
            format!("the scale {}", node.get("scale")?.describe())
        }
        Some(_) => return None,
    };
    Some(format!(
        "{what} has no effect on a field; move it into the type: \"type\": {{\"type\": ..., \"logicalType\": ...}}"
    ))
}

impl Temporal {
    /// Returns a warning if a stored number was probably meant in another unit.
    pub fn warning(self, value: i64) -> Option<String> {
        // The seconds since 1970 of the years 2001 to 2099.
        const USUAL_SECONDS: std::ops::Range<i64> = 1_000_000_000..4_102_444_800;
        match self {
            Temporal::Timestamp(digits) | Temporal::LocalTimestamp(digits) => {
                let likely_digits = [0, 3, 6, 9].into_iter().find(|likely_digits| {
                    *likely_digits != digits
                        && USUAL_SECONDS.contains(&(value / 10i64.pow(*likely_digits)))
                })?;
                let read = self.format(value).unwrap_or_else(|| "far in the future".to_owned());
                Some(format!(
                    "timestamp {value} looks like {}, but is read as {}: {read}",
                    unit(likely_digits),
                    unit(digits)
                ))
            }
            _ if self.format(value).is_some() => None,
            Temporal::Date => Some(format!(
                "{value} is read as days since 1970, outside the years 1 to 9999; write {}",
                self.example()
            )),
            Temporal::Time(digits) => Some(format!(
                "{value} is read as {} since midnight, outside the day; write {}",
                unit(digits),
                self.example()
            )),
        }
    }

    /// The nanoseconds in one unit of a stored number.
    pub fn unit_nanos(self) -> i128 {
        match self {
            Temporal::Date => DAY_NANOS,
            Temporal::Time(digits)
            | Temporal::Timestamp(digits)
            | Temporal::LocalTimestamp(digits) => 10i128.pow(9 - digits),
        }
    }

    /// The value in ISO 8601. `None` outside the years 1 to 9999, where it stays a number.
    pub fn format(self, value: i64) -> Option<String> {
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

    /// The nanoseconds since 1970 or midnight for a text in ISO 8601.
    pub fn parse_nanos(self, text: &str) -> Option<i128> {
        let since_epoch = |moment: DateTime| moment.duration_since(EPOCH).as_nanos();
        // The instant is computed from its parts, because `jiff::Timestamp` ends before 9999-12-31,
        // which databases use for "no end".
        let instant = Pieces::parse(text).ok().and_then(|pieces| {
            let offset = i128::from(pieces.to_numeric_offset()?.seconds()) * 1_000_000_000;
            Some(since_epoch(pieces.date().to_datetime(pieces.time()?)) - offset)
        });
        // Dates and local timestamps refuse a text with an offset, which their parsers would drop
        // silently.
        let local = instant.is_none();
        match self {
            Temporal::Date => text.parse().ok().filter(|_| local).map(since_epoch),
            Temporal::LocalTimestamp(_) => text.parse().ok().filter(|_| local).map(since_epoch),
            Temporal::Timestamp(_) => instant,
            Temporal::Time(_) => text
                .parse::<Time>()
                .ok()
                .filter(|_| !text.contains(['+', '-']))
                .map(|time| since_epoch(Date::constant(1970, 1, 1).to_datetime(time))),
        }
    }

    /// The value for a text in ISO 8601. The error says what was expected.
    pub(super) fn parse(self, text: &str) -> Result<i64, &'static str> {
        let nanos = self.parse_nanos(text).ok_or(self.example())?;
        match (self, nanos % self.unit_nanos()) {
            (_, 0) => {
                i64::try_from(nanos / self.unit_nanos()).or(Err("a time within 1678 to 2261"))
            }
            (Temporal::Date, _) => Err(self.example()),
            _ if self.unit_nanos() == 1_000 => Err("a time in whole microseconds"),
            _ => Err("a time in whole milliseconds"),
        }
    }

    /// Describes the expected form for an error message.
    pub fn example(self) -> &'static str {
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
