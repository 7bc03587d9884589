//! Detects whether the strings of a column spell numbers or booleans in a sample of records, so
//! that `purlin connect check` can propose the column's type.
//!
//! Codes such as `007` and `+4930123` stay strings, because a number would lose their form.

use crate::types::Type;
use purlin_schema::parse_float;

/// This limit applies to a column whose values differ in their number of digits after the point. If
/// no value has more than this many, the column is proposed as a decimal, as for amounts of money.
/// Otherwise it is proposed as a `double`.
const AMOUNT_SCALE_MAX: usize = 4;
/// A proposed precision leaves room for values that are this many digits longer than the sample's.
const SPARE_DIGITS: usize = 4;

/// A summary of the strings that a column has in the sample.
#[derive(Default)]
pub(super) struct StringProfile {
    has_booleans: bool,
    has_exponents: bool,
    /// Whether some string is neither a number nor a boolean.
    has_words: bool,
    /// The fewest and the most digits after the point. `None` without numbers.
    scales: Option<(usize, usize)>,
    /// Whether some value does not fit a `long`.
    exceeds_long: bool,
    /// The most digits before the point.
    whole_digits: usize,
}

impl StringProfile {
    pub(super) fn add(&mut self, text: &str) {
        let text = text.trim();
        if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") {
            self.has_booleans = true;
            return;
        }
        let digits = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = digits.split_once(['e', 'E']).unwrap_or((digits, ""));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        // A number must be valid JSON, which excludes a leading plus or zero. An exponent counts
        // only with a sign or after a fraction, because a string like `12e3` is more often a code.
        let is_number = serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
            && parse_float::<f64>(text).is_ok_and(f64::is_finite)
            && (exponent.is_empty() || !fraction.is_empty() || exponent.starts_with(['+', '-']));
        self.has_words |= !is_number;
        self.exceeds_long |= text.parse::<i64>().is_err();
        self.has_exponents |= !exponent.is_empty();
        let (least, most) = self.scales.unwrap_or((usize::MAX, 0));
        self.scales = Some((least.min(fraction.len()), most.max(fraction.len())));
        self.whole_digits = self.whole_digits.max(whole.len());
    }

    /// The type that the strings spell, if any. `is_text` means that the source has only strings,
    /// as CSV does. Otherwise the producer has quoted the values on purpose, so only decimals of a
    /// fixed scale are taken for numbers.
    pub(super) fn kind(&self, is_text: bool) -> Option<Type> {
        let Some((least, scale)) = self.scales else {
            return (self.has_booleans && is_text).then_some(Type::Boolean);
        };
        let is_fixed = least == scale && scale > 0 && !self.has_exponents;
        if self.has_words || self.has_booleans || !(is_text || is_fixed) {
            return None;
        }
        if self.has_exponents || (!is_fixed && scale > AMOUNT_SCALE_MAX) {
            return Some(Type::Double);
        }
        let digits = self.whole_digits + scale;
        match scale {
            // Integers that do not fit a `long` are taken for identifiers.
            0 => (!self.exceeds_long).then_some(Type::Long),
            _ if digits > 38 => None,
            _ => {
                let precision = if digits + SPARE_DIGITS <= 20 { 20 } else { 38 };
                Some(Type::Decimal { precision, scale: scale as u8 })
            }
        }
    }
}
