//! Decides when the waiting flushes of streams start together, as one commit group. A stream is a
//! busy log that syncs its segment instead of using the write-ahead log.
//!
//! A producer has a few requests in flight, and sends the next ones when those are acknowledged. A
//! sync that began for the first request would make the other requests wait for a second sync. So a
//! group waits briefly for as many bytes as were unacknowledged when the previous group ended.
//!
//! This module reads no clock: callers pass the time since the flusher's start.

use crate::limits::wal::{STREAM_GATHER_WAIT, STREAM_STRAGGLER_WAIT, WAL_ENTRY_BYTES_MAX};
use std::time::Duration;

struct QueuedFlush<T> {
    /// Identifies the log.
    id: usize,
    /// The number of bytes that the log has to flush.
    bytes: u64,
    log: T,
}

/// Collects the flushes of the next commit group, and decides when it starts.
pub(super) struct GroupBuilder<T> {
    /// The flushes that wait for the next group.
    waiting: Vec<QueuedFlush<T>>,
    /// The number of the group that started last.
    group: u64,
    /// How many flushes of the last group are still syncing.
    unfinished: usize,
    /// When the last group started.
    began: Duration,
    /// The bytes that the next group waits for.
    expected_bytes: u64,
    /// When the next group starts at the latest.
    deadline: Duration,
}

impl<T> Default for GroupBuilder<T> {
    fn default() -> Self {
        let (waiting, began, deadline) = Default::default();
        Self { waiting, group: 0, unfinished: 0, began, expected_bytes: 0, deadline }
    }
}

impl<T> GroupBuilder<T> {
    pub(super) fn logs(&self) -> impl ExactSizeIterator<Item = &T> {
        self.waiting.iter().map(|waiting| &waiting.log)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.waiting.iter().map(|waiting| waiting.bytes).sum()
    }

    pub(super) fn push(&mut self, id: usize, bytes: u64, log: T) {
        self.waiting.push(QueuedFlush { id, bytes, log });
    }

    /// Notes that a log, if it waits here, now has `bytes` to flush.
    pub(super) fn grow(&mut self, id: usize, bytes: u64) {
        if let Some(queued) = self.waiting.iter_mut().find(|waiting| waiting.id == id) {
            queued.bytes = queued.bytes.max(bytes);
        }
    }

    /// When the next group starts. `None` if no flush waits.
    pub(super) fn due(&self) -> Option<Duration> {
        let logs = Some(self.waiting.len() as u64).filter(|count| *count > 0)?;
        // Nine tenths of the expected bytes are enough, because batches vary in size. The amount is
        // also capped per log, because a large flush gains little by waiting.
        let enough = (self.expected_bytes * 9 / 10).min(logs * WAL_ENTRY_BYTES_MAX);
        let is_complete = self.unfinished == 0 && self.bytes() >= enough;
        Some(if is_complete { Duration::ZERO } else { self.deadline })
    }

    /// Starts a group of all waiting flushes, and returns its number and logs.
    pub(super) fn start(&mut self, now: Duration) -> (u64, Vec<T>) {
        self.group += 1;
        (self.unfinished, self.expected_bytes) = (self.waiting.len(), 0);
        (self.began, self.deadline) = (now, now + STREAM_STRAGGLER_WAIT);
        (self.group, self.waiting.drain(..).map(|waiting| waiting.log).collect())
    }

    /// Notes that one log's sync in `group` has ended, and has flushed `bytes`. It must be called
    /// before the log acknowledges any of those bytes.
    pub(super) fn finish(&mut self, group: u64, bytes: u64, now: Duration) {
        if group != self.group {
            return;
        }
        // The waiting bytes are counted only when the group's first sync ends. Bytes that arrive
        // later are sent in response to an acknowledgement, and only replace bytes that are counted
        // already.
        if self.expected_bytes == 0 {
            self.expected_bytes = self.bytes();
        }
        self.expected_bytes += bytes;
        self.unfinished -= 1;
        if self.unfinished == 0 {
            self.deadline = now + (2 * now.saturating_sub(self.began)).min(STREAM_GATHER_WAIT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: u64 = 16_000;
    const AT_ONCE: Option<Duration> = Some(Duration::ZERO);
    const SYNC: Duration = Duration::from_millis(4);

    #[test]
    fn a_group_waits_only_for_what_the_producer_had_in_flight() {
        for in_flight in [1, 5] {
            let mut gathering = GroupBuilder::default();
            gathering.push(0, BATCH, ());
            assert_eq!(gathering.due(), AT_ONCE);
            let (group, _) = gathering.start(Duration::ZERO);
            gathering.finish(group, in_flight * BATCH, SYNC);
            assert_eq!(gathering.due(), None);
            gathering.push(0, BATCH, ());
            for batches in 2..=in_flight {
                assert_eq!(gathering.due(), Some(SYNC + STREAM_GATHER_WAIT));
                gathering.grow(0, batches * BATCH);
            }
            assert_eq!(gathering.due(), AT_ONCE);
        }
    }

    #[test]
    fn a_hung_sync_delays_one_group() {
        let mut gathering = GroupBuilder::default();
        gathering.push(0, BATCH, ());
        let (hung, _) = gathering.start(Duration::ZERO);
        gathering.push(1, BATCH, ());
        assert_eq!(gathering.due(), Some(STREAM_STRAGGLER_WAIT));
        let (next, _) = gathering.start(STREAM_STRAGGLER_WAIT);
        gathering.finish(next, BATCH, STREAM_STRAGGLER_WAIT + SYNC);
        gathering.push(1, BATCH, ());
        assert_eq!(gathering.due(), AT_ONCE);
        gathering.finish(hung, 5 * BATCH, 100 * SYNC);
        assert_eq!(gathering.due(), AT_ONCE);
    }
}
