//! Timer coalescing: periodic tasks wake at the same moments, because the wake-ups cost an idle
//! node more than the work does.
//!
//! A wait is shortened to end on a *grid*: evenly spaced moments that all tasks of the process
//! share. The grid's step divides the period, so a loop keeps its rate. If no Purlin node runs in
//! the process, as in a simulation, waits are exact.
//!
//! These timers may end early, so they must not time a wait that needs its full length, or a loop
//! that measures time by counting its rounds.

use super::running;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};

/// The possible distances between grid points. A period uses the first step that divides it. If
/// none does, its waits are exact.
const STEPS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(50)];

/// The time since the last grid point, by which a wait is shortened. `age` is the time since the
/// grid began.
fn since_grid_point(age: Duration, period: Duration) -> Duration {
    let mut steps_ns = STEPS.iter().filter(|step| **step <= period).map(Duration::as_nanos);
    let step_ns = steps_ns.find(|step_ns| period.as_nanos().is_multiple_of(*step_ns));
    Duration::from_nanos(step_ns.map_or(0, |step_ns| (age.as_nanos() % step_ns) as u64))
}

/// The most recent point of the grid that `period` uses.
fn last_grid_point(period: Duration) -> Instant {
    let now = Instant::now();
    let age = running::origin().map(|origin| now.into_std().saturating_duration_since(origin));
    now - since_grid_point(age.unwrap_or_default(), period)
}

/// Waits for `period`, or up to 100 ms less.
pub fn sleep(period: Duration) -> Sleep {
    let end = last_grid_point(period).checked_add(period);
    end.map_or_else(|| tokio::time::sleep(period), tokio::time::sleep_until)
}

/// Ticks at once, and then in every `period`. Missed ticks are skipped.
#[must_use]
pub fn interval(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(last_grid_point(period), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_end_together_and_loops_keep_their_rate() {
        let end = |age_ms, period_ms| {
            let [age, period] = [age_ms, period_ms].map(Duration::from_millis);
            (age + period).as_millis() - since_grid_point(age, period).as_millis()
        };
        assert_eq!([end(900, 100), end(999, 100), end(760, 250), end(42, 1000)], [1000; 4]);
        assert_eq!([end(1001, 100), end(1001, 250), end(1251, 250)], [1100, 1250, 1500]);
        assert_eq!([end(77, 0), end(77, 20), end(77, 130)], [77, 97, 207], "on no grid");
    }
}
