//! Decides which of a lagging follower's bytes count against the throttle, the rate limit for
//! catching up.
//!
//! Only bytes that take the lag below its lowest value so far count. The bytes that only keep pace
//! with the leader's new commits do not count, so the lag shrinks at the throttled rate however
//! fast producers write.

use purlin_base::types::Offset;

/// The catch-up progress of one partition, in offsets.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The lowest lag so far; `None` before the first response.
    lowest_lag: Option<i64>,
    /// How far the log end was behind the leader's high watermark after the last response.
    lag: i64,
    /// The log end after the last response.
    end: Option<Offset>,
    /// How far the last response advanced the log end.
    last_advance: i64,
}

impl Backlog {
    /// Accounts for a response of `bytes` that moved the log end from `start` to `end`. Returns the
    /// bytes that count against the throttle.
    pub(super) fn advance(
        &mut self,
        start: Offset,
        end: Offset,
        high_watermark: Offset,
        bytes: usize,
    ) -> usize {
        if self.end.is_some_and(|previous_end| start < previous_end) {
            // The log was truncated: that is a new backlog.
            self.lowest_lag = None;
        }
        let before = self.lowest_lag.unwrap_or_else(|| high_watermark.since(start).max(0));
        self.lag = high_watermark.since(end).max(0);
        self.lowest_lag = Some(before.min(self.lag));
        (self.end, self.last_advance) = (Some(end), end.since(start));
        let caught_up = (before - self.lag).min(self.last_advance);
        if caught_up <= 0 {
            return 0;
        }
        let share = bytes as u128 * caught_up as u128 / self.last_advance as u128;
        usize::try_from(share).unwrap_or(bytes)
    }

    /// Whether the next fetch is expected to bring no bytes that count.
    pub(super) fn is_unthrottled(&self) -> bool {
        self.lowest_lag.is_none_or(|lowest_lag| {
            lowest_lag == 0 || self.lag - lowest_lag >= self.last_advance.max(1)
        })
    }

    /// Notes that fetching was interrupted. If the follower had caught up, what it misses meanwhile
    /// is a new backlog.
    pub(super) fn interrupt(&mut self) {
        self.lowest_lag.take_if(|lowest_lag| *lowest_lag == 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advance(backlog: &mut Backlog, start: i64, end: i64, high_watermark: i64) -> usize {
        let bytes = usize::try_from((end - start) * 10).unwrap();
        backlog.advance(Offset(start), Offset(end), Offset(high_watermark), bytes)
    }

    #[test]
    fn only_progress_on_the_backlog_is_charged() {
        let mut backlog = Backlog::default();
        assert_eq!(advance(&mut backlog, 0, 100, 1_000), 1_000);
        assert!(!backlog.is_unthrottled());
        assert_eq!(advance(&mut backlog, 100, 200, 1_250), 0);
        assert!(backlog.is_unthrottled(), "the leader is 150 further ahead than it was");
        assert_eq!(advance(&mut backlog, 200, 300, 1_250), 0);
        assert!(!backlog.is_unthrottled());
        assert_eq!(advance(&mut backlog, 300, 400, 1_250), 500);
    }

    #[test]
    fn a_burst_is_free_once_caught_up_but_an_outage_or_a_truncation_is_not() {
        let mut backlog = Backlog::default();
        assert_eq!(advance(&mut backlog, 0, 100, 0), 0);
        assert_eq!(advance(&mut backlog, 100, 200, 900), 0);
        assert!(backlog.is_unthrottled());
        assert_eq!(advance(&mut backlog, 50, 150, 900), 1_000);
        assert_eq!(advance(&mut backlog, 150, 900, 900), 7_500);
        backlog.interrupt();
        assert_eq!(advance(&mut backlog, 900, 1_000, 5_000), 1_000);
    }
}
