//! Times the writes that openraft waits for, to tell a slow disk from a hung one.

use purlin_base::env::running::RunningInstant;
use purlin_base::env::sync::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// On a disk that is always slow, a write is overdue after this multiple of the previous write's
/// duration.
const OVERDUE_WRITES: u32 = 8;
/// The longest duration that is recorded for a write. Election timeouts and the limit for an
/// overdue write grow with the recorded duration, so this cap bounds them on a slow disk.
const WRITE_TIME_MS_MAX: u64 = 1_000;

/// Times the current and the previous write; openraft makes one at a time. Clones share the times.
#[derive(Debug, Clone, Default)]
pub(super) struct WriteTimer(Arc<Mutex<Times>>);

#[derive(Debug, Default)]
struct Times {
    /// When the write in flight began, or `None` if there is none.
    began: Option<RunningInstant>,
    /// When the previous write ended.
    ended: Option<RunningInstant>,
    /// How long the previous write took, capped at `WRITE_TIME_MS_MAX`.
    took: Duration,
}

/// A write in flight, until dropped.
#[derive(Debug)]
pub(super) struct Write(WriteTimer);

impl WriteTimer {
    pub(super) fn begin(&self) -> Write {
        self.0.lock().began = Some(RunningInstant::now());
        Write(self.clone())
    }

    /// How long the previous write took, capped.
    pub(super) fn write_time(&self) -> Duration {
        self.0.lock().took
    }

    /// Whether a write is in flight, or ended less than `span` ago.
    pub(super) fn wrote_within(&self, span: Duration) -> bool {
        let times = self.0.lock();
        times.began.is_some() || times.ended.is_some_and(|ended| ended.elapsed() < span)
    }

    /// The age of the write in flight, if it exceeds both `limit` and what is usual on this disk.
    pub(super) fn overdue(&self, limit: Duration) -> Option<Duration> {
        let times = self.0.lock();
        let age = times.began?.elapsed();
        (age > limit.max(times.took * OVERDUE_WRITES)).then_some(age)
    }
}

impl Drop for Write {
    fn drop(&mut self) {
        let mut times = self.0.0.lock();
        let took = times.began.take().map_or(Duration::ZERO, |began| began.elapsed());
        times.took = took.min(Duration::from_millis(WRITE_TIME_MS_MAX));
        times.ended = Some(RunningInstant::now());
    }
}
