//! Reads numbers from text for jq programs, and compares and combines them without rounding.

use bigdecimal::{BigDecimal, RoundingMode};
use jaq_core::ops::Math;
use jaq_json::{Num, Val};
use jaq_std::ValT as _;
use std::cmp::Ordering;

/// The most digits after the point, or zeros that an exponent adds before it, for which arithmetic
/// is exact. A number with more is rounded to a double.
const EXACT_SCALE_MAX: u64 = 20_000;

/// Whether text spells a decimal number, such as `12.30`, `-.5`, `007` or `1e-05`. `5.` does not
/// count, because it is usually part of a text that the program is building, as in `.a + "." + .b`.
pub(in crate::jq) fn is_numeric_text(text: &[u8]) -> bool {
    let count = |part: &[u8]| part.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let whole = count(unsigned(text));
    let (digits, rest) = match &unsigned(text)[whole..] {
        [b'.', fraction @ ..] => (count(fraction), &fraction[count(fraction)..]),
        rest => (whole, rest),
    };
    digits > 0
        && match rest {
            [] => true,
            [b'e' | b'E', exponent @ ..] => {
                let exponent = unsigned(exponent);
                !exponent.is_empty() && count(exponent) == exponent.len()
            }
            _ => false,
        }
}

/// Whether two texts spell numbers whose numeric order may differ from their order as text. Dates
/// such as `20260301` have the same number of digits, so both orders agree.
pub(in crate::jq) fn text_order_may_differ(first: &[u8], other: &[u8]) -> bool {
    let are_alike = first.len() == other.len() && first.iter().chain(other).all(u8::is_ascii_digit);
    !are_alike && is_numeric_text(first) && is_numeric_text(other)
}

/// Returns `text` without its leading sign.
fn unsigned(text: &[u8]) -> &[u8] {
    if let [b'+' | b'-', rest @ ..] = text { rest } else { text }
}

/// Whether digits have a leading zero, as in `007`, and so are more likely an identifier than an
/// amount.
pub(super) fn has_leading_zero(text: &[u8]) -> bool {
    matches!(unsigned(text), [b'0', b'0'..=b'9', ..])
}

/// Parses the number that `text` spells, into a form that prints as valid JSON.
pub(super) fn parse_number(text: &[u8]) -> Option<Num> {
    let text = str::from_utf8(text).ok().filter(|_| is_numeric_text(text))?;
    Some(Num::from_str_radix(text, 10).unwrap_or_else(|| {
        let sign = if text.starts_with('-') { "-" } else { "" };
        let digits = text.trim_start_matches(['+', '-', '0']);
        let zero = if digits.starts_with(['.', 'e', 'E']) { "0" } else { "" };
        Num::Dec([sign, zero, digits].concat().into())
    }))
}

/// Parses the text of a field that is declared numeric, which may also be NaN or an infinity.
pub(super) fn parse_declared_number(text: &[u8]) -> Option<Num> {
    match text {
        b"NaN" => Some(Num::Float(f64::NAN)),
        b"Infinity" => Some(Num::Float(f64::INFINITY)),
        b"-Infinity" => Some(Num::Float(f64::NEG_INFINITY)),
        _ => parse_number(text),
    }
}

/// A total order, in which NaN comes first.
pub(super) fn order(left: &Num, right: &Num) -> Ordering {
    if let (Num::Int(left), Num::Int(right)) = (left, right) {
        return left.cmp(right);
    }
    let float = |number: &Num| Val::Num(number.clone()).as_f64().unwrap_or(f64::NAN);
    let first = float(left);
    let other = float(right);
    match first.partial_cmp(&other) {
        None => other.is_nan().cmp(&first.is_nan()),
        // Numbers that are equal as doubles are compared as exact decimals. Rounding keeps the
        // order, but can make two different numbers equal.
        Some(Ordering::Equal) if first.is_finite() => decimal(left).cmp(&decimal(right)),
        Some(order) => order,
    }
}

/// Converts a number to an exact decimal. `None` for NaN and the infinities.
fn decimal(number: &Num) -> Option<BigDecimal> {
    number.to_string().parse().ok()
}

/// As [`decimal`], unless writing out its digits would take too much memory.
fn bounded_decimal(number: &Num) -> Option<BigDecimal> {
    decimal(number)
        .filter(|decimal| decimal.fractional_digit_count().unsigned_abs() <= EXACT_SCALE_MAX)
}

/// The exact sum, difference or product. `None` leaves the operation to jq.
pub(super) fn calculate_exactly(left: &Num, operator: Math, right: &Num) -> Option<Num> {
    let result = match (left, operator, right) {
        (Num::Int(_), _, Num::Int(_)) | (_, Math::Div | Math::Rem, _) => return None,
        (_, Math::Add, _) => bounded_decimal(left)? + bounded_decimal(right)?,
        (_, Math::Sub, _) => bounded_decimal(left)? - bounded_decimal(right)?,
        (_, Math::Mul, _) => bounded_decimal(left)? * bounded_decimal(right)?,
    };
    parse_number(result.to_plain_string().as_bytes())
}

/// Rounds exactly to a whole number. Returns `None` if the number is not finite, or exceeds
/// `EXACT_SCALE_MAX`.
pub(super) fn rounded(number: &Num, mode: RoundingMode) -> Option<Num> {
    parse_number(bounded_decimal(number)?.with_scale_round(0, mode).to_plain_string().as_bytes())
}
