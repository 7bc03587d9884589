//! Decides which of a lagging follower's bytes count against the throttle.
//!
//! Only bytes that take the lag below its lowest value so far count. Records that the leader
//! commits meanwhile are free, so the lag shrinks at the throttled rate however fast the topic is.

use purlin_base::types::Offset;

/// The catch-up progress of one partition, in offsets.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The lowest lag so far; `None` before the first response.
    lowest: Option<i64>,
    lag: i64,
    /// The log end after the last response, and how far that response advanced it.
    end: Option<Offset>,
    stride: i64,
}

impl Backlog {
    /// Takes a response of `bytes` that moved the log end from `start` to `end`. Returns the bytes
    /// to charge.
    pub(super) fn advance(
        &mut self,
        start: Offset,
        end: Offset,
        high_watermark: Offset,
        bytes: usize,
    ) -> usize {
        if self.end.is_some_and(|known| start < known) {
            // The log was truncated: that is a new backlog.
            self.lowest = None;
        }
        let before = self.lowest.unwrap_or_else(|| high_watermark.since(start).max(0));
        self.lag = high_watermark.since(end).max(0);
        self.lowest = Some(before.min(self.lag));
        (self.end, self.stride) = (Some(end), end.since(start));
        let caught_up = (before - self.lag).min(self.stride);
        if caught_up <= 0 {
            return 0;
        }
        let share = bytes as u128 * caught_up as u128 / self.stride as u128;
        usize::try_from(share).unwrap_or(bytes)
    }

    /// Whether the next fetch is expected to bring no bytes that count.
    pub(super) fn is_free(&self) -> bool {
        self.lowest.is_none_or(|lowest| lowest == 0 || self.lag - lowest >= self.stride.max(1))
    }

    /// Fetching was interrupted. If the follower had caught up, what it missed is a new backlog.
    pub(super) fn interrupt(&mut self) {
        self.lowest.take_if(|lowest| *lowest == 0);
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
        assert!(!backlog.is_free());
        assert_eq!(advance(&mut backlog, 100, 200, 1_250), 0);
        assert!(backlog.is_free(), "the leader is 150 further ahead than it was");
        assert_eq!(advance(&mut backlog, 200, 300, 1_250), 0);
        assert!(!backlog.is_free());
        assert_eq!(advance(&mut backlog, 300, 400, 1_250), 500);
    }

    #[test]
    fn a_burst_is_free_once_caught_up_but_an_outage_or_a_truncation_is_not() {
        let mut backlog = Backlog::default();
        assert_eq!(advance(&mut backlog, 0, 100, 0), 0);
        assert_eq!(advance(&mut backlog, 100, 200, 900), 0);
        assert!(backlog.is_free());
        assert_eq!(advance(&mut backlog, 50, 150, 900), 1_000);
        assert_eq!(advance(&mut backlog, 150, 900, 900), 7_500);
        backlog.interrupt();
        assert_eq!(advance(&mut backlog, 900, 1_000, 5_000), 1_000);
    }
}
