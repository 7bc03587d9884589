//! Single values, as Iceberg's partitions and the lower and upper bounds of its columns hold them.

use super::Type;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use purlin_schema::Guid;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

/// A value of a primitive type. Values of one type have Iceberg's order.
#[derive(Clone, Debug)]
pub(crate) enum Scalar {
    Boolean(bool),
    /// An `int`, or a date in days since 1970.
    Int(i32),
    /// A `long`, or a time or timestamp in microseconds.
    Long(i64),
    Float(f32),
    Double(f64),
    /// The unscaled value of a decimal.
    Decimal(i128),
    String(String),
    /// A `binary`, `fixed` or `uuid`.
    Bytes(Vec<u8>),
}

impl Scalar {
    /// Iceberg's single-value serialization.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Boolean(value) => vec![u8::from(*value)],
            Self::Int(value) => value.to_le_bytes().to_vec(),
            Self::Long(value) => value.to_le_bytes().to_vec(),
            Self::Float(value) => value.to_le_bytes().to_vec(),
            Self::Double(value) => value.to_le_bytes().to_vec(),
            Self::Decimal(value) => {
                let sign_bits = value.leading_zeros().max(value.leading_ones());
                value.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
            }
            Self::String(text) => text.as_bytes().to_vec(),
            Self::Bytes(bytes) => bytes.clone(),
        }
    }

    /// Reads the single-value serialization, also of a value that was written before its column was
    /// widened from `int` to `long`, or from `float` to `double`.
    pub(crate) fn from_bytes(kind: &Type, bytes: &[u8]) -> Option<Self> {
        let four = bytes.try_into().ok();
        let eight = bytes.try_into().ok();
        Some(match kind {
            Type::Boolean => Self::Boolean(*bytes.first()? != 0),
            Type::Int | Type::Date => Self::Int(i32::from_le_bytes(four?)),
            Type::Long if eight.is_none() => Self::Long(i32::from_le_bytes(four?).into()),
            Type::Long | Type::Time | Type::Timestamp | Type::Timestamptz => {
                Self::Long(i64::from_le_bytes(eight?))
            }
            Type::Float => Self::Float(f32::from_le_bytes(four?)),
            Type::Double if eight.is_none() => Self::Double(f32::from_le_bytes(four?).into()),
            Type::Double => Self::Double(f64::from_le_bytes(eight?)),
            Type::Decimal { .. } => Self::Decimal(decimal_from_bytes(bytes)?),
            Type::String => Self::String(str::from_utf8(bytes).ok()?.to_owned()),
            Type::Uuid | Type::Fixed(_) | Type::Binary => Self::Bytes(bytes.to_vec()),
            Type::Struct(_) | Type::List(_) | Type::Map(_) => return None,
        })
    }

    /// The value as text, without quotes. Dates and times are in ISO 8601 where possible, and bytes
    /// other than a UUID are in base64.
    pub(crate) fn text(&self, kind: &Type) -> String {
        let integer = |number: i64| {
            kind.temporal()
                .and_then(|temporal| temporal.format(number))
                .unwrap_or_else(|| number.to_string())
        };
        match (self, kind) {
            (Self::Boolean(value), _) => value.to_string(),
            (Self::Int(value), _) => integer((*value).into()),
            (Self::Long(value), _) => integer(*value),
            (Self::Float(value), _) => format!("{value:?}").replace("inf", "Infinity"),
            (Self::Double(value), _) => format!("{value:?}").replace("inf", "Infinity"),
            (Self::Decimal(value), Type::Decimal { scale: scale @ 1.., .. }) => {
                let unit = 10i128.pow((*scale).into());
                let width = usize::from(*scale);
                let sign = if *value < 0 { "-" } else { "" };
                format!("{sign}{}.{:0width$}", (value / unit).abs(), (value % unit).abs())
            }
            (Self::Decimal(value), _) => value.to_string(),
            (Self::String(text), _) => text.clone(),
            (Self::Bytes(bytes), _) => match (kind, bytes[..].try_into()) {
                (Type::Uuid, Ok(uuid)) => Guid(uuid).to_string(),
                _ => STANDARD.encode(bytes),
            },
        }
    }

    /// Whether the value is NaN, which must not become a bound.
    pub(crate) fn is_nan(&self) -> bool {
        match self {
            Self::Float(value) => value.is_nan(),
            Self::Double(value) => value.is_nan(),
            _ => false,
        }
    }

    /// The first `length` characters or bytes, which sort at or below the whole value, and so can
    /// serve as its lower bound.
    pub(crate) fn shortened(self, length: usize) -> Self {
        match self {
            Self::String(text) => Self::String(text.chars().take(length).collect()),
            Self::Bytes(bytes) => Self::Bytes(bytes[..length.min(bytes.len())].to_vec()),
            number => number,
        }
    }

    /// An upper bound of at most `length` characters or bytes, if there is one.
    pub(crate) fn rounded_up(&self, length: usize) -> Option<Self> {
        match self.clone().shortened(length) {
            whole if whole == *self => Some(whole),
            Self::String(mut text) => loop {
                // The last character is incremented. A range of `char` skips the surrogates.
                if let Some(next) = (text.pop()?..=char::MAX).nth(1) {
                    text.push(next);
                    return Some(Self::String(text));
                }
            },
            Self::Bytes(mut bytes) => loop {
                if let Some(next) = bytes.pop()?.checked_add(1) {
                    bytes.push(next);
                    return Some(Self::Bytes(bytes));
                }
            },
            number => Some(number),
        }
    }

    /// The key by which values are ordered and compared. An `int` has the same key as the equal
    /// `long`, and a `float` as the equal `double`. So partition values still match after their
    /// column is widened.
    fn sort_key(&self) -> (i128, &[u8]) {
        let total = |value: f64| {
            let bits = value.to_bits().cast_signed();
            i128::from(if bits < 0 { bits ^ i64::MAX } else { bits })
        };
        match self {
            Self::Boolean(value) => ((*value).into(), &[]),
            Self::Int(value) => ((*value).into(), &[]),
            Self::Long(value) => ((*value).into(), &[]),
            Self::Float(value) => (total((*value).into()), &[]),
            Self::Double(value) => (total(*value), &[]),
            Self::Decimal(value) => (*value, &[]),
            Self::String(text) => (0, text.as_bytes()),
            Self::Bytes(bytes) => (0, bytes),
        }
    }
}

impl Ord for Scalar {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl PartialOrd for Scalar {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scalar {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            // This is a fast path for the usual type of a partition value, which is compared for
            // each row.
            (Self::Int(this), Self::Int(other)) => this == other,
            _ => self.sort_key() == other.sort_key(),
        }
    }
}

impl Eq for Scalar {}

impl Hash for Scalar {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.sort_key().hash(state);
    }
}

/// The size of the `fixed` that holds a decimal in Avro and Parquet.
pub(crate) fn decimal_bytes(precision: u8) -> usize {
    (10u128.pow(precision.into()).ilog2() as usize + 2).div_ceil(8)
}

/// Reads big-endian two's complement.
pub(crate) fn decimal_from_bytes(bytes: &[u8]) -> Option<i128> {
    let mut wide = [if *bytes.first()? < 0x80 { 0 } else { 0xff }; 16];
    wide[16usize.checked_sub(bytes.len())?..].copy_from_slice(bytes);
    Some(i128::from_be_bytes(wide))
}
