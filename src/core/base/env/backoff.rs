//! Exponential backoff between retries, up to a limit.

use backon::{BackoffBuilder as _, ExponentialBuilder};
use std::time::Duration;

/// After this many doublings, a wait of 1 ms has reached any limit that is in use.
const DOUBLINGS_MAX: u32 = 32;

/// A sequence of waits, and the current position in it.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first_ms: u64,
    ms_max: u64,
    attempts: u32,
}

impl Backoff {
    /// Creates a backoff whose waits double, up to ten times the first.
    pub const fn new(first_ms: u64) -> Self {
        Self::between(first_ms, first_ms.saturating_mul(10))
    }

    /// Creates a backoff whose waits double from `first_ms` up to `ms_max`.
    pub const fn between(first_ms: u64, ms_max: u64) -> Self {
        Self { first_ms, ms_max, attempts: 0 }
    }

    /// Creates a backoff whose waits are all the same.
    pub const fn every(wait: Duration) -> Self {
        Self::between(wait.as_millis() as u64, wait.as_millis() as u64)
    }

    /// The wait after `failures` failures in a row, for a caller that counts them itself.
    pub fn after(&self, failures: u32) -> Duration {
        let wait = ExponentialBuilder::new()
            .with_min_delay(Duration::from_millis(self.first_ms))
            .with_max_delay(Duration::from_millis(self.ms_max))
            .without_max_times()
            .build()
            .nth(failures.saturating_sub(1).min(DOUBLINGS_MAX) as usize)
            .expect("invariant: the waits do not end");
        // The result is rounded, because the `backon` crate doubles in `f32`, and a timer would
        // turn a tiny excess into a whole extra millisecond.
        Duration::from_millis((wait.as_secs_f64() * 1e3).round() as u64)
    }

    /// Counts a failure, and returns the wait after it.
    pub fn step(&mut self) -> Duration {
        self.attempts = self.attempts.saturating_add(1);
        self.after(self.attempts)
    }

    /// Counts a failure, and sleeps for the wait after it.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.step()).await;
    }

    /// The failures since the last reset.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    pub fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_exactly_up_to_the_limit_and_a_reset_starts_over() {
        let mut backoff = Backoff::new(100);
        let waits = [(); 6].map(|()| backoff.step());
        assert_eq!(waits, [100, 200, 400, 800, 1_000, 1_000].map(Duration::from_millis));
        assert_eq!(backoff.after(u32::MAX), Duration::from_secs(1));
        backoff.reset();
        assert_eq!(backoff.step(), Duration::from_millis(100));
        assert_eq!(Backoff::new(0).after(3), Duration::ZERO);
    }
}
