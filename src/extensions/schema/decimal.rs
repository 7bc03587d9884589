//! Exact decimal numbers, for Avro's logical type and for the numbers in JSON.

use crate::limits::DECIMAL_DIGITS_MAX;
use num_bigint::BigInt;

/// A decimal number: `unscaled` divided by ten to the power of `scale`.
pub(super) struct Decimal {
    pub(super) unscaled: BigInt,
    pub(super) scale: i64,
}

impl Decimal {
    /// Reads the unscaled value from big-endian two's complement. `None` if it has too many digits.
    pub(super) fn from_bytes(bytes: &[u8], scale: i64) -> Option<Decimal> {
        let unscaled = BigInt::from_signed_bytes_be(bytes);
        let bounded =
            unscaled.bits().max(scale.unsigned_abs() * 4) <= 4 * DECIMAL_DIGITS_MAX as u64;
        bounded.then_some(Decimal { unscaled, scale })
    }

    /// Parses digits with an optional sign, point and exponent.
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

    /// Whether the numbers are equal, whatever their scales.
    pub(super) fn has_value_of(self, other: Decimal) -> bool {
        let scale = self.scale.max(other.scale);
        self.rescaled(scale) == other.rescaled(scale)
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
