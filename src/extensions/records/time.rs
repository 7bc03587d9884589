//! Points in time, delays and positions in a partition, as users write them.

use jiff::Unit;
use jiff::fmt::temporal::Pieces;
use jiff::tz;
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::StartAt;

/// Reads a position in a partition: `earliest`, `latest`, an offset, `-N` for the last N, or `@`
/// and a point in time.
///
/// # Errors
/// Says which forms there are.
pub fn start_at(text: &str, now: TimestampMs) -> Result<StartAt, String> {
    let text = text.trim();
    match text.to_ascii_lowercase().as_str() {
        "earliest" | "beginning" | "start" | "oldest" => return Ok(StartAt::Earliest),
        "latest" | "end" | "newest" => return Ok(StartAt::Latest),
        _ => {}
    }
    if let Some(text) = text.strip_prefix('@') {
        // A number that seems to be in another unit is refused, because it would silently mean the
        // start or the end of the log.
        if let Some((unit, meant)) = text.trim().parse().ok().and_then(unit_mistaken_for_ms) {
            return Err(format!("'@{text}' looks like {unit}; write milliseconds, as in @{meant}"));
        }
        return timestamp(text, now).map(StartAt::Timestamp);
    }
    match text.parse::<i64>() {
        Ok(offset) if text.starts_with('-') => Ok(StartAt::Tail(offset.saturating_neg())),
        Ok(offset) => Ok(StartAt::Offset(Offset(offset))),
        Err(_) => Err(format!(
            "'{text}' is none of: earliest, latest, an offset, -N for the last N, @TIMESTAMP"
        )),
    }
}

/// Reads a point in time: milliseconds since 1970, a span before `now` such as `-90m`, or an ISO
/// 8601 date with or without a time, in UTC unless it names another offset.
///
/// # Errors
/// Says which forms there are.
pub fn timestamp(text: &str, now: TimestampMs) -> Result<TimestampMs, String> {
    match text.trim().strip_prefix('-').and_then(span_ms) {
        Some(span_ms) => Ok(TimestampMs(now.0.saturating_sub(span_ms).max(0))),
        None => {
            absolute_time(text).map_err(|why| format!("{why}, or a span before now such as -90m"))
        }
    }
}

/// Reads milliseconds since 1970, or an ISO 8601 date.
///
/// # Errors
/// Says which forms there are.
pub fn absolute_time(text: &str) -> Result<TimestampMs, String> {
    let text = text.trim();
    let compact_date = text.starts_with("20") && text.len() == 8 && iso_8601(text).is_some();
    let ms = text.parse().ok().or_else(|| iso_8601(text)).filter(|_| !compact_date);
    ms.filter(|ms| *ms >= 0).map(TimestampMs).ok_or_else(|| {
        let shown: String = text.chars().take(100).collect();
        format!(
            "'{shown}' is not a valid point in time; write milliseconds since 1970, or a date that exists, \
             such as 2026-03-01T12:00:00Z"
        )
    })
}

/// Returns the likely unit of `number` and its value in milliseconds, if it is a time between 2001
/// and 2100 in a unit other than milliseconds.
pub fn unit_mistaken_for_ms(number: i64) -> Option<(&'static str, i64)> {
    let readings = [
        ("seconds", number.saturating_mul(1_000)),
        ("microseconds", number / 1_000),
        ("nanoseconds", number / 1_000_000),
    ];
    readings.into_iter().find(|(_, ms)| (1_000_000_000_000..4_102_444_800_000).contains(ms))
}

/// Reads a duration with a unit.
pub fn span_ms(text: &str) -> Option<i64> {
    purlin_settings::config::units::duration_ms(text)?.try_into().ok()
}

/// An ISO 8601 date, with an optional time and offset. The default is midnight UTC.
fn iso_8601(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
        (Some(offset), _) => offset,
        (None, None) => tz::Offset::UTC,
        // A named zone without an offset is refused, because reading it as UTC could be wrong by
        // hours.
        (None, Some(_)) => return None,
    };
    let time = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    offset.to_timestamp(time).ok()?.round(Unit::Millisecond).ok().map(|at| at.as_millisecond())
}

/// Parses the delay before a queued record is delivered, and returns it in milliseconds. Only zero
/// needs no unit.
pub fn delay(text: &str) -> Result<i64, &'static str> {
    match text.trim().parse::<f64>() {
        Ok(number) => (number == 0.0).then_some(0),
        Err(_) => span_ms(text),
    }
    .ok_or("write a duration with its unit, such as 500ms, 30s, 10m, 2h or 1d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_in_time_are_read_in_all_their_forms() {
        let now = TimestampMs(10_000_000);
        let read = |text: &str| timestamp(text, now).map(|at| at.0).ok();
        assert_eq!(read("1700000000123"), Some(1_700_000_000_123));
        assert_eq!(read("-2h"), Some(10_000_000 - 7_200_000));
        assert_eq!(read("-9999d"), Some(0));
        assert_eq!(read("1970-01-01"), Some(0));
        assert_eq!(read("2000-02-29T12:00:00Z"), Some(951_825_600_000));
        assert_eq!(read("2023-11-14T22:13:20.123Z"), Some(1_700_000_000_123));
        assert_eq!(read("2023-11-14 23:13:20+01:00"), Some(1_700_000_000_000));
        assert_eq!(read("2023-11-14T23:13:20+0100"), Some(1_700_000_000_000));
        for bad in [
            "20231114",
            "2023-02-29",
            "2023-11-14T12:00[Asia/Tokyo]",
            "",
            "yesterday",
            "2023-13-01",
            "2023-1-1",
            "2023-11-14T25:00",
            "-5",
            "-5y",
        ] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
