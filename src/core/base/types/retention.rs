//! What retention by age means for a record that is about to be written.

use super::TimestampMs;

/// The `retention.ms` of a topic that deletes records by their age.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetentionTime {
    pub ms: i64,
}

impl RetentionTime {
    /// `None` if the retention is unlimited, or if `deletes` is false, which means that the cleanup
    /// policy lacks `delete`.
    pub fn of(ms: i64, deletes: bool) -> Option<Self> {
        (deletes && ms >= 0).then_some(Self { ms })
    }

    /// Whether the next retention pass may delete a record with this timestamp. A negative
    /// timestamp means that the record has none, and gives `false`.
    pub fn has_expired(self, timestamp: TimestampMs, now: TimestampMs) -> bool {
        (0..now.0.saturating_sub(self.ms)).contains(&timestamp.0)
    }

    /// Whether a record that is written now may be deleted before it is delivered, if its delivery
    /// to share groups is delayed by `delay_ms`.
    pub fn ends_within(self, delay_ms: i64) -> bool {
        delay_ms > 0 && delay_ms >= self.ms
    }

    /// Whether an outage of `outage_ms` is longer than 1% of the retention time. Records keep
    /// ageing during an outage, so callers make up for such a long one by pausing or raising the
    /// retention.
    pub fn is_shortened_by(self, outage_ms: i64) -> bool {
        outage_ms > self.ms / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_would_be_deleted_counts() {
        assert_eq!([RetentionTime::of(-1, true), RetentionTime::of(5, false)], [None, None]);
        let retention = RetentionTime { ms: 100 };
        let has_expired = |ms| retention.has_expired(TimestampMs(ms), TimestampMs(1_000));
        assert_eq!([-1, 0, 899, 900, 2_000].map(has_expired), [false, true, true, false, false]);
        assert_eq!([-5, 99, 100].map(|ms| retention.ends_within(ms)), [false, false, true]);
        assert!(!RetentionTime { ms: 0 }.ends_within(0));
    }
}
