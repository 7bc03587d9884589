//! Parsers of flags that take a duration or a size. A bare number is in the flag's own unit.

use super::failure::Failure;
use purlin_settings::config::units;
use std::ops::RangeInclusive;

/// The range of a flag without limits of its own.
pub const ANY: RangeInclusive<u64> = 0..=u64::MAX;

/// Returns a parser of a duration in whole seconds, which must be in the `allowed` range.
pub fn seconds<T: TryFrom<u64>>(
    allowed: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| within(units::duration_in(text, 1_000)?, &allowed, "seconds")
}

/// Returns a parser of a size in bytes, which must be in the `allowed` range.
pub fn bytes<T: TryFrom<u64>>(
    allowed: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| within(units::bytes(text)?, &allowed, "bytes")
}

pub fn milliseconds(text: &str) -> Result<u64, String> {
    units::duration_in(text, 1)
}

pub fn fractional_seconds(text: &str) -> Result<f64, String> {
    let with_unit = || units::duration_ms(text).map(|ms| ms as f64 / 1000.0);
    let seconds = text.trim().parse().ok().or_else(with_unit);
    seconds
        .ok_or_else(|| format!("write seconds, or a duration such as {}", units::DURATION_EXAMPLES))
}

/// Converts the value of a topic or broker config from a form with a unit to a plain number. Other
/// values are returned unchanged.
pub fn config_value(key: &str, value: &str) -> Result<String, String> {
    units::plain_value(key, value).map_err(|why| format!("{key} cannot be '{value}': {why}"))
}

/// Converts `number` to `T` if it is in the `allowed` range. `unit` is for the error message.
fn within<T: TryFrom<u64>>(
    number: u64,
    allowed: &RangeInclusive<u64>,
    unit: &str,
) -> Result<T, String> {
    match (*allowed.start(), *allowed.end()) {
        _ if allowed.contains(&number) => T::try_from(number).map_err(|_| "it is too large".into()),
        (least, u64::MAX) => Err(format!("{number} {unit} is below the minimum of {least}")),
        (least, most) => Err(format!("{number} {unit} is not in {least}..={most}")),
    }
}

/// Splits a flag's `KEY=VALUE`, and converts the value with `config_value`.
pub fn pair(flag: &str, text: &str) -> Result<(String, String), Failure> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => {
            Ok((key.to_owned(), config_value(key, value).map_err(Failure::Usage)?))
        }
        _ => Err(Failure::Usage(format!("--{flag} '{text}' is not of the form KEY=VALUE"))),
    }
}
