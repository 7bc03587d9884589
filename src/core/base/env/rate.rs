//! The shared rate limiter: a token bucket that can go into debt.
//!
//! Work is charged once its size is known, and further work waits until the debt is repaid. The
//! limiter reads no clock and never sleeps, so threads, tasks and the simulation can all use it.

use std::time::{Duration, Instant};

/// The longest delay, which keeps the sums of times in range.
const DELAY_MAX: Duration = Duration::from_secs(u32::MAX as u64);

/// A point in monotonic time.
pub trait TimePoint: Copy + Ord {
    /// The time since `earlier`, or zero if `earlier` is later.
    fn since(self, earlier: Self) -> Duration;
    fn after(self, wait: Duration) -> Self;
}

impl TimePoint for Instant {
    fn since(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }

    fn after(self, wait: Duration) -> Self {
        self + wait
    }
}

/// Milliseconds, as a [`Clock`](super::clock::Clock) counts them.
impl TimePoint for i64 {
    fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.saturating_sub(earlier).try_into().unwrap_or(0))
    }

    fn after(self, wait: Duration) -> Self {
        self.saturating_add(wait.as_nanos().div_ceil(1_000_000) as Self)
    }
}

/// Limits the rate of work, which may be counted in any unit.
#[derive(Debug, Clone, Copy)]
pub struct Limiter<T = Instant> {
    per_second: f64,
    /// The most idle time that is credited towards a burst.
    burst_time: Duration,
    /// The units that were free at `updated_at`. A debt is negative.
    balance: f64,
    updated_at: T,
}

impl<T: TimePoint> Limiter<T> {
    /// Creates a limiter with a balance of zero, which allows no bursts.
    pub fn new(per_second: f64, now: T) -> Self {
        Self { per_second, burst_time: Duration::ZERO, balance: 0.0, updated_at: now }
    }

    /// Credits up to `time` of idleness towards a later burst.
    pub fn saving(self, time: Duration) -> Self {
        Self { burst_time: time, ..self }
    }

    /// Fills the bucket, so that a burst is possible at once.
    pub fn full(self) -> Self {
        Self { balance: self.capacity(), ..self }
    }

    /// Changes the rate from `now` on, also for repaying the debt.
    pub fn set_rate(&mut self, per_second: f64, now: T) {
        self.spend(0.0, now);
        self.per_second = per_second;
        self.balance = self.balance.min(self.capacity());
    }

    /// Charges `amount` units of work, which may put the balance into debt.
    pub fn spend(&mut self, amount: f64, now: T) {
        self.balance = self.balance(now) - amount;
        self.updated_at = self.updated_at.max(now);
    }

    /// Forgives the debt that takes longer than `time` to repay.
    pub fn forgive_beyond(&mut self, time: Duration) {
        self.balance = self.balance.max(-time.as_secs_f64() * self.per_second);
    }

    /// The units that are free at `now`. A debt is negative.
    pub fn balance(&self, now: T) -> f64 {
        let earned = now.since(self.updated_at).as_secs_f64() * self.per_second;
        (self.balance + earned).min(self.capacity())
    }

    /// The time at which the balance reaches `amount`, which must not exceed the bucket's capacity.
    pub fn free_at(&self, amount: f64) -> T {
        if amount <= self.balance {
            return self.updated_at;
        }
        let wait = Duration::try_from_secs_f64((amount - self.balance) / self.per_second);
        self.updated_at.after(wait.unwrap_or(DELAY_MAX).min(DELAY_MAX))
    }

    /// The time until the debt is repaid.
    pub fn delay(&self, now: T) -> Duration {
        if self.balance >= 0.0 { Duration::ZERO } else { self.free_at(0.0).since(now) }
    }

    fn capacity(&self) -> f64 {
        self.burst_time.as_secs_f64() * self.per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_debt_is_repaid_at_the_rate_in_force_and_only_so_much_idle_time_is_saved() {
        let mut limiter = Limiter::new(1_000.0, 0_i64).saving(SECOND);
        limiter.spend(3_000.0, 0);
        assert_eq!(limiter.delay(1_000), 2 * SECOND);
        limiter.set_rate(2_000.0, 1_000);
        assert_eq!(limiter.delay(1_000), SECOND);
        limiter.spend(2_000.0, 60_000);
        assert_eq!(limiter.delay(60_000), Duration::ZERO);
        limiter.spend(1.0, 60_000);
        assert_eq!(limiter.free_at(0.0), 60_001);
    }

    #[test]
    fn extreme_rates_and_debts_give_bounded_delays() {
        let now = Instant::now();
        let delay = |per_second: f64| {
            let mut limiter = Limiter::new(per_second, now);
            limiter.spend(1e9, now);
            limiter.delay(now)
        };
        assert_eq!([delay(0.0), delay(1e-9)], [DELAY_MAX; 2]);
        assert_eq!([delay(u64::MAX as f64), delay(f64::MAX)], [Duration::ZERO; 2]);
        let mut limiter = Limiter::new(1.0, now);
        limiter.spend(1e9, now);
        limiter.forgive_beyond(SECOND);
        assert_eq!(limiter.delay(now), SECOND);
    }
}
