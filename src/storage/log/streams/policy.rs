//! Whether a node's larger flushes sync their segments in groups, or go to the write-ahead log.
//!
//! How large the groups can get depends on the clients and the disk, so a busy node tries them. It
//! keeps them while they cost the device less than writing everything twice.
//!
//! Pure: times count from the flusher's start.

use crate::limits::wal::{
    STREAM_BACKOFF, STREAM_FLUSH_BYTES, STREAM_PERIOD, STREAM_RATE_MIN, STREAMS_MAX,
};
use std::time::Duration;

/// Bytes per second that a common cloud volume sustains if each is written twice.
const DOUBLE_WRITE_RATE: f64 = 125e6 / 2.0;

/// That volume allows 3,000 writes a second, so smaller writes than this would be slower.
const WRITE_BYTES_MIN: u64 = DOUBLE_WRITE_RATE as u64 / 3_000;

/// The share of a rate that the segments must reach.
const TOLERANCE: f64 = 0.8;

/// A trial's first groups also sync what only the write-ahead log held, so they are not judged.
const SETTLING_GROUPS: u32 = 16;

/// Fewer groups are a burst, as when producers catch up after a stall.
const SUSTAINED_GROUPS: u64 = 16;

/// A period that lasts this long has no stream.
const PERIOD_MAX: Duration = Duration::from_secs(5);

/// The groups of one period.
#[derive(Debug, Default)]
struct Period {
    began: Duration,
    bytes: u64,
    writes: u64,
}

#[derive(Debug, Default)]
pub(super) struct StreamPolicy {
    /// The rate that the segments must reach in this period. `None` while they are not in use.
    rate_min: Option<f64>,
    period: Period,
    unjudged_groups: u32,
    next_trial: Duration,
    backoff: Duration,
    alternates: bool,
}

impl StreamPolicy {
    /// For failure tests: the route changes with every period, whatever the load.
    pub(super) fn alternating() -> Self {
        Self { alternates: true, ..Self::default() }
    }

    /// Whether a flush of `bytes` is a stream's.
    pub(super) fn admits(&self, bytes: u64, now: Duration) -> bool {
        if self.alternates {
            return bytes > 0 && (now.as_millis() / STREAM_PERIOD.as_millis()).is_multiple_of(2);
        }
        self.rate_min.is_some() && STREAM_FLUSH_BYTES.contains(&bytes)
    }

    /// Takes the sizes of flushes that shared a sync of the write-ahead log.
    pub(super) fn note_logged(&mut self, sizes: &[u64], now: Duration) {
        if now > self.period.began + PERIOD_MAX {
            (self.rate_min, self.period) = (None, Period { began: now, ..Period::default() });
        }
        let large = sizes.iter().filter(|bytes| STREAM_FLUSH_BYTES.contains(bytes));
        if self.rate_min.is_some() || !(1..=STREAMS_MAX).contains(&large.clone().count()) {
            return;
        }
        self.period.bytes += large.sum::<u64>();
        self.period.writes += 1;
        if self.period.writes >= SUSTAINED_GROUPS
            && let Some((_, rate)) = self.end_period(STREAM_PERIOD / 4, now)
            && rate >= STREAM_RATE_MIN
            && now >= self.next_trial
        {
            // The write-ahead log may look faster than that, until its second write falls due.
            self.rate_min = Some(rate.min(DOUBLE_WRITE_RATE) * TOLERANCE);
            self.unjudged_groups = SETTLING_GROUPS;
        }
    }

    /// Takes a group that syncs the segments of `logs`.
    pub(super) fn note_group(&mut self, logs: usize, bytes: u64, now: Duration) {
        let Some(rate_min) = self.rate_min else { return };
        if let Some(left) = self.unjudged_groups.checked_sub(1) {
            (self.unjudged_groups, self.period.began) = (left, now);
            return;
        }
        self.period.bytes += bytes;
        // The group shares a write to the file system's journal.
        self.period.writes += logs as u64 + 1;
        let Some((period, rate)) = self.end_period(STREAM_PERIOD, now) else { return };
        if rate >= rate_min && period.bytes >= period.writes * WRITE_BYTES_MIN {
            (self.rate_min, self.backoff) = (Some(STREAM_RATE_MIN * TOLERANCE), Duration::ZERO);
        } else {
            // One bad period may be a pause of the clients, so the first retry is immediate.
            (self.rate_min, self.next_trial) = (None, now + self.backoff);
            self.backoff = (4 * self.backoff).clamp(*STREAM_BACKOFF.start(), *STREAM_BACKOFF.end());
        }
    }

    /// The period and its bytes per second, once it has lasted `length`.
    fn end_period(&mut self, length: Duration, now: Duration) -> Option<(Period, f64)> {
        let lasted = now.checked_sub(self.period.began).filter(|it| *it >= length)?;
        let rate = self.period.bytes as f64 / lasted.as_secs_f64();
        let next = Period { began: now, ..Period::default() };
        Some((std::mem::replace(&mut self.period, next), rate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of ten minutes for which `logs` sync their segments. Each route has a group
    /// with so many bytes for each log, every so many microseconds.
    fn percent_once(logs: usize, logged: (u64, u64), synced: (u64, u64)) -> u64 {
        let (mut policy, mut now, mut once) = (StreamPolicy::default(), Duration::ZERO, 0);
        let sizes = vec![logged.0; logs];
        while now.as_secs() < 600 {
            assert!(!policy.admits(1_000, now), "a trickle always shares a sync");
            if policy.admits(logged.0, now) {
                now += Duration::from_micros(synced.1);
                once += synced.1;
                policy.note_group(logs, logs as u64 * synced.0, now);
            } else {
                now += Duration::from_micros(logged.1);
                policy.note_logged(&sizes, now);
            }
        }
        once / 6_000_000
    }

    #[test]
    fn segments_are_synced_while_that_is_cheaper() {
        for (case, logs, logged, synced, expected) in [
            ("one partition, fast disk", 1, (31_000, 400), (78_000, 1_000), 99),
            ("six partitions, capped volume", 6, (39_000, 1_900), (78_000, 5_500), 99),
            ("one partition, slow syncs", 1, (39_000, 1_100), (78_000, 3_500), 0),
            ("flushes that do not grow", 20, (10_000, 5_000), (10_000, 5_000), 0),
            ("a low rate", 1, (78_000, 10_000), (78_000, 10_000), 0),
            ("trickles", 50, (4_000, 2_000), (78_000, 2_000), 0),
            ("many partitions", 1_000, (30_000, 200_000), (30_000, 200_000), 0),
        ] {
            assert_eq!(percent_once(logs, logged, synced), expected, "{case}");
        }
    }

    #[test]
    fn a_trial_is_not_blamed_for_the_backlog_of_the_write_ahead_log() {
        let (mut policy, at) = (StreamPolicy::default(), Duration::from_millis);
        (0..100).for_each(|ms| policy.note_logged(&[100_000], at(ms)));
        [100].into_iter().chain(1_100..2_000).for_each(|ms| policy.note_group(1, 78_000, at(ms)));
        assert!(policy.admits(16_000, at(2_000)));
    }

    #[test]
    fn trickles_that_catch_up_after_a_stall_are_no_stream() {
        let at = Duration::from_millis;
        for follows_a_stream in [false, true] {
            let mut policy = StreamPolicy::default();
            if follows_a_stream {
                (0..100).for_each(|ms| policy.note_logged(&[100_000], at(ms)));
            }
            for ms in (100..20_000).step_by(5) {
                let is_catching_up = (10_000..10_020).contains(&ms);
                policy.note_logged(&[if is_catching_up { 20_000 } else { 1_000 }; 50], at(ms));
                assert!(ms < 10_000 || !policy.admits(20_000, at(ms)), "at {ms} ms");
            }
        }
    }

    #[test]
    fn a_stream_that_slows_down_returns_to_the_write_ahead_log_until_it_is_fast_again() {
        let (mut policy, at) = (StreamPolicy::default(), Duration::from_millis);
        for began in [0, 1_000, 2_000] {
            (began..began + 150).for_each(|ms| policy.note_logged(&[50_000], at(ms)));
            (began + 150..began + 600).for_each(|ms| policy.note_group(1, 78_000, at(ms)));
            assert!(policy.admits(16_000, at(began + 600)));
            [700, 999].into_iter().for_each(|ms| policy.note_group(1, 78_000, at(began + ms)));
            assert!(!policy.admits(16_000, at(began + 999)));
        }
    }
}
