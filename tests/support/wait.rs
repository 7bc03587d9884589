//! The one way to wait: poll at an interval, and fail at a time limit.
//!
//! [`eventually`] suits most tests. A [`Wait`] sets another limit or interval, and its [`Deadline`]
//! paces a loop whose failure should show what the loop last saw.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The limit of [`eventually`].
pub const LIMIT: Duration = Duration::from_secs(60);

/// A pause grows to ten intervals at most, and not beyond this.
const GROWN_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Polls until `attempt` returns something.
#[track_caller]
pub fn eventually<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> T {
    Wait::up_to(LIMIT).eventually(what, attempt)
}

/// How long and how often to poll. Polls that are costly, or have long failed, come less often.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct Wait {
    limit: Duration,
    interval: Duration,
}

impl Wait {
    /// Polls every 20 ms at first, for at most `limit`.
    pub const fn up_to(limit: Duration) -> Self {
        Self { limit, interval: Duration::from_millis(20) }
    }

    /// Sets the interval. A poll that starts a process needs a longer one.
    pub const fn every_ms(self, interval_ms: u64) -> Self {
        Self { interval: Duration::from_millis(interval_ms), ..self }
    }

    /// Starts the clock.
    pub fn start(self) -> Deadline {
        Deadline { wait: self, started: Instant::now(), resumed_ms: AtomicU64::new(0) }
    }

    /// Polls until `attempt` returns something.
    #[track_caller]
    pub fn eventually<T>(self, what: &str, attempt: impl FnMut() -> Option<T>) -> T {
        match self.last(attempt, Option::is_some) {
            Some(found) => found,
            None => self.fail(what),
        }
    }

    /// Polls until `holds` is true.
    #[track_caller]
    pub fn until(self, what: &str, mut holds: impl FnMut() -> bool) {
        self.eventually(what, || holds().then_some(()));
    }

    /// Polls until `is_done` or the limit, and returns the last value for the caller to judge.
    pub fn last<T>(self, mut get: impl FnMut() -> T, is_done: impl Fn(&T) -> bool) -> T {
        let deadline = self.start();
        loop {
            let value = get();
            if is_done(&value) || !deadline.try_pause() {
                return value;
            }
        }
    }

    #[track_caller]
    fn fail(self, report: &str) -> ! {
        panic!("timed out after {:?}: {report}", self.limit)
    }
}

/// A [`Wait`] whose clock runs.
#[derive(Debug)]
#[must_use]
pub struct Deadline {
    wait: Wait,
    started: Instant,
    /// When the last pause ended, counted from the start.
    resumed_ms: AtomicU64,
}

impl Deadline {
    /// Sleeps until the next poll, or fails the test with `report` if the limit has passed.
    #[track_caller]
    pub fn pause<R: AsRef<str>>(&self, report: impl FnOnce() -> R) {
        if !self.try_pause() {
            self.wait.fail(report().as_ref());
        }
    }

    /// As [`Self::pause`], but lets the runtime's other tasks run.
    pub async fn pause_async<R: AsRef<str>>(&self, report: impl FnOnce() -> R) {
        if self.elapsed() >= self.wait.limit {
            self.wait.fail(report().as_ref());
        }
        tokio::time::sleep(self.wait.interval).await;
    }

    /// The time since the start.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    fn try_pause(&self) -> bool {
        let Wait { limit, interval } = self.wait;
        let elapsed = self.elapsed();
        if elapsed >= limit {
            return false;
        }
        let poll = elapsed - Duration::from_millis(self.resumed_ms.load(Ordering::Relaxed));
        let grown = (2 * poll).max(elapsed / 10).min(10 * interval).min(GROWN_PAUSE_MAX);
        std::thread::sleep(grown.max(interval));
        self.resumed_ms.store(self.elapsed().as_millis() as u64, Ordering::Relaxed);
        true
    }
}
