//! jq's values as a prefilter sees them, borrowed from a record. A prefilter evaluates a subset of
//! jq, to reject records without running jq. A result of `None` always means that only jq itself
//! can compute the result.

use crate::jq::numbers::is_numeric_text;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Null,
    Bool(bool),
    Integer(i64),
    /// A double, which is always finite.
    Float(f64),
    /// A string, with its escapes resolved.
    Text(&'a [u8]),
    /// The printed form of a field that its schema declares numeric.
    Declared(&'a [u8]),
    /// The valid JSON text of an array. `Object` holds the same for an object.
    Array(&'a [u8]),
    Object(&'a [u8]),
    /// The filter's input: the object with the record's key, value, headers and metadata.
    Record,
    /// The object at `.headers`.
    Headers,
}

/// The types of values, in the order in which jq sorts them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Kind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        ["null", "boolean", "number", "string", "array", "object"][self as usize]
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl Value<'_> {
    /// Parses a JSON number.
    pub(super) fn number(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        if text.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E')) {
            Self::finite(text.parse().ok()?)
        } else {
            text.parse().ok().map(Self::Integer)
        }
    }

    /// Wraps a double, unless it is NaN or infinite.
    fn finite(number: f64) -> Option<Self> {
        number.is_finite().then_some(Self::Float(number))
    }

    pub(super) fn is_true(self) -> bool {
        !matches!(self, Self::Null | Self::Bool(false))
    }

    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Null => Kind::Null,
            Self::Bool(_) => Kind::Boolean,
            Self::Integer(_) | Self::Float(_) | Self::Declared(_) => Kind::Number,
            Self::Text(_) => Kind::String,
            Self::Array(_) => Kind::Array,
            Self::Object(_) | Self::Record | Self::Headers => Kind::Object,
        }
    }

    /// The bytes that an operation on it may scan.
    pub(super) fn size(self) -> usize {
        match self {
            Self::Text(bytes)
            | Self::Declared(bytes)
            | Self::Array(bytes)
            | Self::Object(bytes) => bytes.len(),
            _ => 0,
        }
    }

    pub(super) fn float(self) -> Option<f64> {
        match self {
            Self::Integer(number) => Some(number as f64),
            Self::Float(number) => Some(number),
            _ => None,
        }
    }

    /// The nearest double of a number, or of text that spells one.
    pub(super) fn parse_number(self) -> Option<f64> {
        match self {
            Self::Text(text) | Self::Declared(text) if is_numeric_text(text) => {
                str::from_utf8(text).ok()?.parse().ok()
            }
            _ => self.float(),
        }
    }

    pub(super) fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Text(left), Self::Text(right)) => Some(left.cmp(right)),
            (Self::Integer(left), Self::Integer(right)) => Some(left.cmp(&right)),
            (Self::Bool(left), Self::Bool(right)) => Some(left.cmp(&right)),
            (Self::Null, Self::Null) => Some(Ordering::Equal),
            _ if self.kind() != other.kind() => Some(self.kind().cmp(&other.kind())),
            _ => self.float()?.partial_cmp(&other.float()?),
        }
    }

    pub(super) fn calculate(self, operator: Arithmetic, other: Self) -> Option<Self> {
        type Exact = fn(i64, i64) -> Option<i64>;
        let left = self.float()?;
        let right = other.float()?;
        let (exact, rounded): (Exact, f64) = match operator {
            Arithmetic::Add => (i64::checked_add, left + right),
            Arithmetic::Subtract => (i64::checked_sub, left - right),
            Arithmetic::Multiply => (i64::checked_mul, left * right),
            Arithmetic::Remainder => (i64::checked_rem, left % right),
            Arithmetic::Divide => return Self::finite(left / right),
        };
        match (self, other) {
            (Self::Integer(left), Self::Integer(right)) => exact(left, right).map(Self::Integer),
            _ => Self::finite(rounded),
        }
    }
}
