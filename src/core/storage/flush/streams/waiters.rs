//! Holds back the wake-ups of the tasks that wait for a commit group, which is a set of log flushes
//! that start together. The wake-ups are released when the group's last flush has ended, so that
//! the async workers are woken once for the whole group. A hung sync delays them by a bounded time.
//!
//! This module reads no clock: callers pass the time since the flusher's start.

use crate::limits::wal::STREAM_STRAGGLER_WAIT;
use std::task::Waker;
use std::time::Duration;

/// The wake-ups that are being held back.
#[derive(Default)]
pub(super) struct Waiters {
    /// The number of the group that started last.
    group: u64,
    /// How many of that group's flushes have not ended.
    unfinished_count: usize,
    wakers: Vec<Waker>,
    /// When the wakers are released even if a flush is still running. Zero means at once.
    deadline: Duration,
}

impl Waiters {
    /// Notes that `group` has started, with this many `flushes`.
    pub(super) fn expect(&mut self, group: u64, flushes: usize) {
        (self.group, self.unfinished_count) = (group, flushes);
    }

    /// Takes the wake-ups of a flush of `group` that has ended.
    pub(super) fn hold(&mut self, group: u64, wakers: impl Iterator<Item = Waker>, now: Duration) {
        if self.wakers.is_empty() {
            self.deadline = now + STREAM_STRAGGLER_WAIT;
        }
        self.wakers.extend(wakers);
        self.unfinished_count -= usize::from(group == self.group);
        if group != self.group || self.unfinished_count == 0 {
            self.deadline = Duration::ZERO;
        }
    }

    /// When the held wakers are to be woken. `None` if there are none.
    pub(super) fn due(&self) -> Option<Duration> {
        (!self.wakers.is_empty()).then_some(self.deadline)
    }

    pub(super) fn take(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.wakers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_ONCE: Option<Duration> = Some(Duration::ZERO);
    const NOW: Duration = Duration::from_secs(1);

    fn end(waiters: &mut Waiters, group: u64, now: Duration) -> Option<Duration> {
        waiters.hold(group, [Waker::noop().clone()].into_iter(), now);
        waiters.due()
    }

    #[test]
    fn a_group_is_announced_once_when_its_last_flush_ends() {
        let mut waiters = Waiters::default();
        waiters.expect(1, 3);
        let limit = Some(NOW + STREAM_STRAGGLER_WAIT);
        assert_eq!(end(&mut waiters, 1, NOW), limit);
        assert_eq!(end(&mut waiters, 1, NOW + Duration::from_millis(5)), limit);
        assert_eq!(end(&mut waiters, 1, NOW + Duration::from_millis(6)), AT_ONCE);
        assert_eq!((waiters.take().len(), waiters.due()), (3, None));
    }

    #[test]
    fn a_hung_flush_delays_only_its_own_group_and_is_announced_when_it_ends() {
        let mut waiters = Waiters::default();
        waiters.expect(1, 2);
        assert_eq!(end(&mut waiters, 1, NOW), Some(NOW + STREAM_STRAGGLER_WAIT));
        waiters.take();
        waiters.expect(2, 1);
        assert_eq!(end(&mut waiters, 2, 2 * NOW), AT_ONCE);
        waiters.take();
        waiters.expect(3, 2);
        assert_eq!(end(&mut waiters, 1, 3 * NOW), AT_ONCE);
    }
}
