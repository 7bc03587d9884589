//! Time that passes only while this process runs, for timeouts of a disk, a peer or a client.
//!
//! The monotonic clock goes on while a process is *paused*, that is, stopped or in a frozen
//! container, so everything that it waited for would look late. A dedicated thread therefore
//! records a *tick* at short intervals, and running time may advance only a little beyond the last
//! tick. So a thread that resumes before the ticking thread does not see the pause either.
//!
//! Running time must never time a lease, because other nodes count that down during a pause.

use super::spawn;
use std::io;
use std::ops::Add;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The interval between ticks.
const TICK: Duration = Duration::from_millis(200);

/// The most that one pause adds to the running time.
const COUNTED_PAUSE_NS_MAX: u64 = 2 * TICK.as_nanos() as u64;

/// When the ticks began.
static ORIGIN: OnceLock<Instant> = OnceLock::new();
static TICKS: Ticks = Ticks::new();

/// Turns monotonic time into running time. One thread ticks, and any may read.
#[derive(Debug)]
struct Ticks {
    /// The total time so far that is left out of the running time.
    paused_ns: AtomicU64,
    /// The value that running time cannot exceed until the next tick.
    ceiling_ns: AtomicU64,
}

impl Ticks {
    const fn new() -> Self {
        Self { paused_ns: AtomicU64::new(0), ceiling_ns: AtomicU64::new(u64::MAX) }
    }

    /// Returns the running time. It loads the two fields in the reverse of the order in which
    /// [`Self::tick`] stores them, so that a new ceiling is never combined with an old total of
    /// pauses, which would make the time jump.
    fn running_ns(&self, monotonic_ns: impl FnOnce() -> u64) -> u64 {
        let ceiling_ns = self.ceiling_ns.load(Ordering::Acquire);
        let paused_ns = self.paused_ns.load(Ordering::Acquire);
        monotonic_ns().saturating_sub(paused_ns).min(ceiling_ns)
    }

    /// Records that the process runs now. Any time beyond the last ceiling counts as a pause.
    fn tick(&self, monotonic_ns: u64) {
        let running_ns = self.running_ns(|| monotonic_ns);
        self.paused_ns.store(monotonic_ns - running_ns, Ordering::Release);
        self.ceiling_ns.store(running_ns + COUNTED_PAUSE_NS_MAX, Ordering::Release);
    }
}

fn ns_since(origin: Instant) -> u64 {
    u64::try_from(origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

/// Leaves pauses out of the running time from now until the process ends.
///
/// # Errors
/// If the thread cannot be started.
pub fn watch_for_pauses() -> io::Result<()> {
    let origin = Instant::now();
    if ORIGIN.set(origin).is_ok() {
        TICKS.tick(0);
        let tick = move || {
            loop {
                TICKS.tick(ns_since(origin));
                std::thread::sleep(TICK);
            }
        };
        spawn::thread("running-time", tick)
            .inspect_err(|_| TICKS.ceiling_ns.store(u64::MAX, Ordering::Release))?;
    }
    Ok(())
}

/// A point in running time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunningInstant(Instant);

impl RunningInstant {
    /// The current running time. Until [`watch_for_pauses`] is called, it follows tokio's clock,
    /// which tests can control.
    #[must_use]
    pub fn now() -> Self {
        Self(now_without_pauses().unwrap_or_else(|| tokio::time::Instant::now().into_std()))
    }

    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Self::now().0.saturating_duration_since(self.0)
    }

    /// The time until this point, or `None` if it has passed.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.0.checked_duration_since(Self::now().0).filter(|rest| !rest.is_zero())
    }
}

impl std::ops::Sub for RunningInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }
}

impl Add<Duration> for RunningInstant {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(self.0 + span)
    }
}

/// When [`watch_for_pauses`] was first called.
pub(super) fn origin() -> Option<Instant> {
    ORIGIN.get().copied()
}

/// The monotonic time less all pauses, or `None` before `watch_for_pauses` is called.
pub(super) fn now_without_pauses() -> Option<Instant> {
    let origin = origin()?;
    Some(origin + Duration::from_nanos(TICKS.running_ns(|| ns_since(origin))))
}

/// Waits until the process has run for `span`.
pub async fn sleep(span: Duration) {
    let end = RunningInstant::now() + span;
    while let Some(rest) = end.remaining() {
        tokio::time::sleep(rest).await;
    }
}

/// The result of `work`, or `None` once the process has run for `span`.
pub async fn timeout<T>(span: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        done = work => Some(done),
        () = sleep(span) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_wait_counts_in_full_and_a_pause_as_one_gap() {
        let ticks = Ticks::new();
        (0..=100).for_each(|step| ticks.tick(step * COUNTED_PAUSE_NS_MAX));
        assert_eq!(
            ticks.running_ns(|| 100 * COUNTED_PAUSE_NS_MAX + 7),
            100 * COUNTED_PAUSE_NS_MAX + 7
        );

        let resumed_ns = 5_000 * COUNTED_PAUSE_NS_MAX;
        assert_eq!(
            ticks.running_ns(|| resumed_ns),
            101 * COUNTED_PAUSE_NS_MAX,
            "before the next tick"
        );
        ticks.tick(resumed_ns);
        assert_eq!(ticks.running_ns(|| resumed_ns + 7), 101 * COUNTED_PAUSE_NS_MAX + 7);
    }
}
