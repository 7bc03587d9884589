//! Durations and sizes with units, such as `7d` and `10MiB`.

use jiff::{Span, SpanRelativeTo};
use purlin_security::access::{QuotaKind, Rate};

/// Valid durations, for error messages.
pub const DURATION_EXAMPLES: &str = "500ms, 30s, 15m, 1h30m, 7d or 2w";
/// Valid sizes, for error messages.
pub(crate) const SIZE_EXAMPLES: &str = "500kB, 10M or 1GiB";

/// Reads a duration with a unit. Months and years have no fixed length, and are refused.
pub fn duration_ms(text: &str) -> Option<u64> {
    let span: Span = text.trim().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    // A clock form such as `10:30` is refused, because it could mean hours or minutes. So is a
    // fraction of a millisecond.
    let is_unambiguous = !text.contains(':') && duration.subsec_nanos() % 1_000_000 == 0;
    u64::try_from(duration.as_millis()).ok().filter(|_| is_unambiguous)
}

/// Reads a duration as a whole number of `unit_ms`, which is also the unit of a bare number.
pub fn duration_in(text: &str, unit_ms: u64) -> Result<u64, String> {
    if let Ok(number) = text.trim().parse() {
        return Ok(number);
    }
    let unit = match unit_ms {
        1 => "milliseconds",
        1_000 => "seconds",
        60_000 => "minutes",
        _ => "hours",
    };
    match duration_ms(text) {
        Some(ms) if ms % unit_ms == 0 => Ok(ms / unit_ms),
        Some(_) => Err(format!("it must be a whole number of {unit}")),
        None => Err(format!("write whole {unit}, or a duration such as {DURATION_EXAMPLES}")),
    }
}

/// Reads a size or a rate. `k`, `M`, `G` and `T` are powers of 1000, and `Ki` to `Ti` of 1024.
pub fn bytes(text: &str) -> Result<u64, String> {
    let text = text.trim().trim_end_matches("/s");
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text[number.len()..].to_ascii_lowercase();
    let scale: Option<u64> = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" => Some(1),
        "k" => Some(1_000),
        "m" => Some(1_000_000),
        "g" => Some(1_000_000_000),
        "t" => Some(1_000_000_000_000),
        "ki" => Some(1 << 10),
        "mi" => Some(1 << 20),
        "gi" => Some(1 << 30),
        "ti" => Some(1 << 40),
        _ => None,
    };
    let bytes =
        scale.zip(number.trim().parse::<f64>().ok()).map(|(scale, number)| number * scale as f64);
    // Sizes above 9e15 are refused, because they are not exact in floating point.
    let bytes = bytes.filter(|bytes| (0.0..=9e15).contains(bytes));
    bytes
        .map(|bytes| bytes.round() as u64)
        .ok_or_else(|| format!("write bytes, or a size such as {SIZE_EXAMPLES}"))
}

/// Reads the limit of a quota. A rate of bytes may have a unit.
pub fn quota_rate(kind: QuotaKind, text: &str) -> Result<Rate, String> {
    let number = if matches!(kind, QuotaKind::Produce | QuotaKind::Fetch) {
        bytes(text).map_err(|_| "expected bytes per second, such as 500K or 10MiB")? as f64
    } else {
        text.trim().parse().map_err(|_| "expected a number")?
    };
    kind.rate(number)
}

/// The value of a setting as the bare number that Kafka's APIs take. The key gives the unit.
/// Values without a unit, and those of other settings, stay as they are.
pub fn plain_value(key: &str, value: &str) -> Result<String, String> {
    let text = value.trim();
    if text.parse::<f64>().is_ok() || !text.contains(|c: char| c.is_ascii_digit()) {
        return Ok(value.to_owned());
    }
    let is_size = key.split('.').any(|word| word == "bytes")
        || [".buffer.size", ".receive.size", ".throttled.rate"]
            .iter()
            .any(|end| key.ends_with(end));
    let number = match key.rsplit('.').next() {
        Some("ms") => duration_in(text, 1),
        Some("seconds") => duration_in(text, 1_000),
        Some("minutes") => duration_in(text, 60_000),
        Some("hours") => duration_in(text, 3_600_000),
        _ if is_size => bytes(text),
        _ => return Ok(value.to_owned()),
    };
    number.map(|number| number.to_string())
}
