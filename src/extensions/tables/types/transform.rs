//! Iceberg's partition transforms: the functions from a column's value to a partition's value.

use super::{Scalar, Type};
use std::fmt;

const HOUR_MICROS: i64 = 3_600_000_000;

/// A transform of Iceberg's format version 2. `Display` gives its name in a table's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transform {
    Identity,
    Hour,
    Day,
    Month,
    Year,
    /// The value's hash, modulo this number of buckets.
    Bucket(i32),
    /// Rounds a number down to a multiple of this width, or cuts text or bytes to this length.
    Truncate(i32),
    /// Always gives null.
    Void,
}

impl Transform {
    /// The transforms that apply only to dates and timestamps.
    pub(super) const OF_TIME: [Self; 4] = [Self::Hour, Self::Day, Self::Month, Self::Year];

    pub(super) fn parse(name: &str) -> Option<Self> {
        let number = |prefix| {
            name.strip_prefix(prefix)?.strip_suffix(']')?.parse().ok().filter(|number| *number > 0)
        };
        let mut plain = Self::OF_TIME.into_iter().chain([Self::Identity, Self::Void]);
        plain
            .find(|transform| transform.to_string() == name)
            .or(number("bucket[").map(Self::Bucket))
            .or(number("truncate[").map(Self::Truncate))
    }

    /// The type of the partition's values, or `None` if the transform does not apply to `source`.
    pub(crate) fn result_type(self, source: &Type) -> Option<Type> {
        let has_time = matches!(source, Type::Timestamp | Type::Timestamptz);
        let has_date = has_time || *source == Type::Date;
        match (self, source) {
            (_, Type::Struct(_) | Type::List(_) | Type::Map(_))
            | (Self::Bucket(_), Type::Boolean | Type::Float | Type::Double) => None,
            (Self::Identity | Self::Void, _) => Some(source.clone()),
            (Self::Hour, _) => has_time.then_some(Type::Int),
            (Self::Day, _) => has_date.then_some(Type::Date),
            (Self::Month | Self::Year, _) => has_date.then_some(Type::Int),
            (Self::Bucket(_), _) => Some(Type::Int),
            (Self::Truncate(_), _) => matches!(
                source,
                Type::Int | Type::Long | Type::Decimal { .. } | Type::String | Type::Binary
            )
            .then(|| source.clone()),
        }
    }

    /// Applies the transform. Returns `None` for `void`, and for a result outside its type's range.
    pub(crate) fn apply(self, value: Scalar) -> Option<Scalar> {
        let int = |number: i64| number.try_into().ok().map(Scalar::Int);
        let hours = match value {
            Scalar::Int(days) => Some(i64::from(days) * 24),
            Scalar::Long(micros) => Some(micros.div_euclid(HOUR_MICROS)),
            _ => None,
        };
        match self {
            Self::Identity => Some(value),
            Self::Void => None,
            Self::Hour => int(hours?),
            Self::Day => int(hours?.div_euclid(24)),
            Self::Month | Self::Year => {
                let (year, month) = civil(hours?.div_euclid(24));
                int(if self == Self::Year { year - 1970 } else { (year - 1970) * 12 + month - 1 })
            }
            Self::Bucket(count) => {
                let wide =
                    if let Scalar::Int(int) = value { Scalar::Long(int.into()) } else { value };
                Some(Scalar::Int((murmur3(&wide.to_bytes()).cast_signed() & i32::MAX) % count))
            }
            Self::Truncate(width) => Some(match value {
                Scalar::Int(number) => Scalar::Int(number.checked_sub(number.rem_euclid(width))?),
                Scalar::Long(number) => {
                    Scalar::Long(number.checked_sub(number.rem_euclid(width.into()))?)
                }
                Scalar::Decimal(number) => {
                    Scalar::Decimal(number - number.rem_euclid(width.into()))
                }
                text => text.shortened(width as usize),
            }),
        }
    }
}

impl fmt::Display for Transform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Identity => "identity",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Month => "month",
            Self::Year => "year",
            Self::Void => "void",
            Self::Bucket(count) => return write!(f, "bucket[{count}]"),
            Self::Truncate(width) => return write!(f, "truncate[{width}]"),
        })
    }
}

/// The year and month of a number of days since 1970.
fn civil(days: i64) -> (i64, i64) {
    // The crate `jiff` ends at the year 9999, so the date is computed within the calendar's cycle
    // of 400 years, and the whole cycles are added afterwards.
    const CYCLE_DAYS: i64 = 146_097;
    let within = jiff::SignedDuration::from_hours(days.rem_euclid(CYCLE_DAYS) * 24);
    let date = jiff::civil::date(1970, 1, 1).saturating_add(within);
    let year = i64::from(date.year()) + days.div_euclid(CYCLE_DAYS) * 400;
    (year, date.month().into())
}

/// The 32-bit Murmur3 hash for x86, with the seed 0.
fn murmur3(bytes: &[u8]) -> u32 {
    let mix = |word: u32| word.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (words, tail) = bytes.as_chunks();
    let mut hash = 0u32;
    for word in words {
        hash ^= mix(u32::from_le_bytes(*word));
        hash = hash.rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64);
    }
    hash ^= mix(tail.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte)));
    hash ^= bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}
