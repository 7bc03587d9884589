//! The record header by which a producer delays a record's delivery to share groups.

use super::TimestampMs;

/// The header with the time before which a record is not delivered.
pub const DELIVER_AT: &str = "purlin-deliver-at";

/// What the last [`DELIVER_AT`] header of a record says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// The header is missing or null.
    AtOnce,
    /// The record is not delivered before this time.
    At(TimestampMs),
    /// The header's value is not a time.
    Malformed,
}

impl Due {
    /// Reads the header's value.
    pub fn of(value: Option<&[u8]>) -> Self {
        value.map_or(Self::AtOnce, |value| parse_time(value).map_or(Self::Malformed, Self::At))
    }
}

/// Parses an RFC 3339 time, or epoch milliseconds or seconds as text or from Java's
/// `LongSerializer`. Fractions round up.
pub fn parse_time(value: &[u8]) -> Option<TimestampMs> {
    // Numbers in this range count as seconds, because as milliseconds they would be in early 1970.
    let from_number = |number: i64| {
        let is_seconds = (1_000_000_000..5_000_000_000).contains(&number);
        Some(TimestampMs(if is_seconds { number * 1_000 } else { number }))
    };
    if let Ok(long @ [0, 0, ..]) = <[u8; 8]>::try_from(value) {
        return from_number(i64::from_be_bytes(long));
    }
    // Epoch milliseconds as 13 digits are the usual form. They have a fast path, because a new
    // leader may read a million of these headers.
    if value.len() == 13 && value.iter().all(u8::is_ascii_digit) {
        return from_number(value.iter().fold(0, |ms, digit| ms * 10 + i64::from(digit - b'0')));
    }
    let text = std::str::from_utf8(value).ok()?.trim();
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let (ms, has_fraction) = match whole.parse::<i64>() {
        Ok(ms) if fraction.bytes().all(|byte| byte.is_ascii_digit()) => {
            (ms, fraction.bytes().any(|digit| digit != b'0'))
        }
        _ => {
            let time: jiff::Timestamp = text.parse().ok()?;
            (time.as_millisecond(), time.subsec_nanosecond() % 1_000_000 > 0)
        }
    };
    from_number(ms.saturating_add(has_fraction.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_since_the_epoch_or_has_a_zone() {
        let ms = 1_800_000_000_001_i64;
        let texts = [
            "1800000000001",
            " 1800000000001.0\n",
            "1800000000000.25",
            "2027-01-15T08:00:00.001Z",
            "2027-01-15 09:00:00.0001+01:00",
            "2027-01-15t08:00:00.001z",
        ];
        for value in texts.map(str::as_bytes).into_iter().chain([&ms.to_be_bytes()[..]]) {
            assert_eq!(parse_time(value), Some(TimestampMs(ms)), "{value:?}");
        }
        for text in [
            "",
            "tomorrow",
            "10m",
            "1.8e12",
            "2027-01-15",
            "2027-01-15T08:00:00",
            "99999999999999999999",
        ] {
            assert_eq!(parse_time(text.as_bytes()), None, "{text}");
        }
        for seconds in [&b"1800000001"[..], b"1800000000.5", &1_800_000_001_i64.to_be_bytes()] {
            assert_eq!(parse_time(seconds), Some(TimestampMs(1_800_000_001_000)));
        }
    }
}
