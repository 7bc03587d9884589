//! The wall clock and the monotonic clock, behind a trait so that tests can replace them.
//!
//! Wall time is for timestamps, retention, delivery delays and the expiry of credentials. No safety
//! rule depends on either clock, and tasks wait on tokio's monotonic timers.

use super::running;
use crate::types::TimestampMs;
use std::fmt;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A source of time.
pub trait Clock: Send + Sync + fmt::Debug {
    /// Now, in milliseconds since 1970 UTC. It may jump either way.
    fn now(&self) -> TimestampMs;

    /// Milliseconds since a fixed moment in this process. They never decrease, even if the wall
    /// clock is set. In a node, they leave out the time for which it was paused or its machine
    /// slept.
    fn monotonic_ms(&self) -> i64;

    /// As [`Self::monotonic_ms`], but with pauses and sleep: the time that has passed for other
    /// nodes.
    fn elapsed_ms(&self) -> i64 {
        self.monotonic_ms()
    }

    /// Whether the wall clock has just jumped, and the other nodes are being asked if it is right.
    /// This lasts only a short time, so callers may wait for it to end.
    fn is_settling(&self) -> bool {
        false
    }

    /// Whether [`Self::now`] may decide that data has expired. False while no majority of the
    /// nodes' clocks is known to agree.
    fn is_trusted(&self) -> bool {
        true
    }

    /// The time against which the expiry of data is checked. It is `now`, or an earlier time if
    /// this node's clock may be ahead. It is `None` while the clock is not trusted.
    fn expiry_time(&self, now: TimestampMs) -> Option<TimestampMs> {
        self.is_trusted().then_some(now)
    }

    /// The earliest that the current time can be. It differs from [`Self::now`] only while the
    /// nodes' clocks disagree.
    fn earliest(&self) -> TimestampMs {
        let now = self.now();
        self.expiry_time(now).unwrap_or(now)
    }
}

/// When this process first read the monotonic time.
static MONOTONIC_ORIGIN: LazyLock<Instant> = LazyLock::new(now_without_pauses);
/// The time since boot when this process first called `elapsed_ms`, which counts from here.
static ELAPSED_ORIGIN: LazyLock<Duration> = LazyLock::new(since_boot);

/// The monotonic time. If this process tracks its pauses, their duration is left out.
fn now_without_pauses() -> Instant {
    running::now_without_pauses().unwrap_or_else(Instant::now)
}

/// The time since boot. Unlike `Instant`, it advances while the machine is suspended.
fn since_boot() -> Duration {
    let clock = match super::platform::is_linux() {
        #[cfg(target_os = "linux")]
        true => rustix::time::ClockId::Boottime,
        // On macOS, the monotonic clock goes on during a suspension.
        _ => rustix::time::ClockId::Monotonic,
    };
    rustix::time::clock_gettime(clock).try_into().unwrap_or_default()
}

/// The machine's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the one door to wall-clock time")]
    fn now(&self) -> TimestampMs {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        TimestampMs(i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX))
    }

    fn monotonic_ms(&self) -> i64 {
        i64::try_from(now_without_pauses().saturating_duration_since(*MONOTONIC_ORIGIN).as_millis())
            .unwrap_or(i64::MAX)
    }

    fn elapsed_ms(&self) -> i64 {
        i64::try_from(since_boot().saturating_sub(*ELAPSED_ORIGIN).as_millis()).unwrap_or(i64::MAX)
    }
}

/// A clock that stands still until a test moves it. Clones show the same time.
#[derive(Debug, Clone, Default)]
pub struct ManualClock(Arc<ManualTime>);

#[derive(Debug, Default)]
struct ManualTime {
    wall_ms: AtomicI64,
    monotonic_ms: AtomicI64,
    /// The total time passed to `pause`, which `elapsed_ms` includes and `monotonic_ms` does not.
    paused_ms: AtomicI64,
}

impl ManualClock {
    /// A clock that shows `now`.
    #[must_use]
    pub fn at(now: TimestampMs) -> Self {
        Self(Arc::new(ManualTime { wall_ms: AtomicI64::new(now.0), ..ManualTime::default() }))
    }

    /// Moves both clocks by `span_ms`. A negative span moves only the wall clock.
    pub fn advance(&self, span_ms: i64) {
        self.jump(span_ms);
        self.0.monotonic_ms.fetch_add(span_ms.max(0), Ordering::SeqCst);
    }

    /// Lets time pass while the process does not run.
    pub fn pause(&self, span_ms: i64) {
        self.jump(span_ms);
        self.0.paused_ms.fetch_add(span_ms, Ordering::SeqCst);
    }

    /// Moves the wall clock alone, as when an operator sets the time.
    pub fn jump(&self, span_ms: i64) {
        self.0.wall_ms.fetch_add(span_ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> TimestampMs {
        TimestampMs(self.0.wall_ms.load(Ordering::SeqCst))
    }

    fn monotonic_ms(&self) -> i64 {
        self.0.monotonic_ms.load(Ordering::SeqCst)
    }

    fn elapsed_ms(&self) -> i64 {
        self.monotonic_ms() + self.0.paused_ms.load(Ordering::SeqCst)
    }
}
