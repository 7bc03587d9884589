//! The flusher's queue for streams. A stream is a busy log that syncs its own segments instead of
//! using the write-ahead log. The flushes of several streams start together, as a commit group. The
//! queue tells the threads that serve it what to do next.

use super::group_builder::GroupBuilder;
use super::policy::{StreamPolicy, WalSync};
use super::waiters::Waiters;
use crate::durability::barrier::Participant;
use crate::limits::wal::STREAMS_MAX;
use std::collections::VecDeque;
use std::task::Waker;
use std::time::Duration;

/// Threads that sync a group's segments. They are started as they are needed.
const STREAM_THREADS_MAX: usize = 16;

/// One log's part in a commit group.
pub(crate) struct GroupFlush<T> {
    pub(crate) log: T,
    /// The number of the commit group.
    pub(crate) group: u64,
    /// The flush's place at the barrier that lets the group's syncs start together.
    pub(crate) participant: Participant,
}

/// What a thread does next.
pub(crate) enum StreamStep<T> {
    Flush(GroupFlush<T>),
    /// Wake these tasks, whose flushes have ended.
    Wake(Vec<Waker>),
    /// Sleep until this time, unless another thread wakes this one.
    WaitUntil(Duration),
    Idle,
}

/// The flushes of streams that wait or sync. Times count from the flusher's start.
pub(crate) struct StreamQueue<T> {
    /// Decides which logs are treated as streams.
    policy: StreamPolicy,
    /// The logs that wait for the next commit group to start.
    next_group: GroupBuilder<T>,
    /// The flushes of started groups that no thread has taken yet.
    ready_flushes: VecDeque<GroupFlush<T>>,
    /// The tasks whose own flushes have ended. They are woken when the rest of their group has
    /// ended.
    waiters: Waiters,
    /// The number of logs that wait or sync here.
    log_count: usize,
    /// The number of threads that were started to serve this queue.
    thread_count: usize,
    /// The time by which some thread will wake up and call `next`.
    next_wake_up: Option<Duration>,
    /// Ready flushes for which no thread was woken yet.
    unassigned_flushes: usize,
}

impl<T> Default for StreamQueue<T> {
    fn default() -> Self {
        let (policy, next_group, ready_flushes, waiters) = Default::default();
        Self {
            policy,
            next_group,
            ready_flushes,
            waiters,
            log_count: 0,
            thread_count: 0,
            next_wake_up: None,
            unassigned_flushes: 0,
        }
    }
}

impl<T> StreamQueue<T> {
    /// For failure tests: makes logs switch between being streams and using the write-ahead log,
    /// whatever the load. See [`StreamPolicy::alternating`].
    pub(crate) fn alternate(&mut self) {
        self.policy = StreamPolicy::alternating();
    }

    pub(crate) fn note_wal_sync(&mut self, sync: WalSync<'_>, now: Duration) {
        self.policy.note_wal_sync(sync, now);
    }

    pub(crate) fn note_ungrouped_flush(&mut self, bytes: u64) {
        self.policy.note_ungrouped_flush(bytes);
    }

    /// The logs that wait, oldest first.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &T> {
        self.ready_flushes.iter().map(|flush| &flush.log).chain(self.next_group.logs())
    }

    /// Queues a log with `bytes` to flush, or returns it if it cannot be a stream now. `add_thread`
    /// returns whether it started a thread.
    pub(crate) fn offer(
        &mut self,
        (id, log): (usize, T),
        bytes: u64,
        now: Duration,
        add_thread: impl FnOnce() -> bool,
    ) -> Option<T> {
        if !self.policy.admits(bytes, now) || self.log_count >= STREAMS_MAX {
            return Some(log);
        }
        if self.thread_count <= self.log_count && self.thread_count < STREAM_THREADS_MAX {
            if !add_thread() {
                return Some(log);
            }
            self.thread_count += 1;
        }
        self.log_count += 1;
        self.next_group.push(id, bytes, log);
        None
    }

    /// Starts a group of these logs, whatever the policy says, for a caller that runs all of the
    /// group's flushes itself.
    pub(crate) fn force_group(&mut self, logs: impl Iterator<Item = (usize, T)>, now: Duration) {
        for (id, log) in logs {
            self.log_count += 1;
            self.next_group.push(id, 0, log);
        }
        if self.next_group.due().is_some() {
            self.start_group(now);
        }
    }

    /// Notes that the log `id`, if it waits for the next group, now has `bytes` to flush.
    pub(crate) fn grow(&mut self, id: usize, bytes: u64) {
        self.next_group.grow(id, bytes);
    }

    pub(crate) fn next(&mut self, now: Duration) -> StreamStep<T> {
        self.next_wake_up = None;
        if self.waiters.due().is_some_and(|due| due <= now) {
            return StreamStep::Wake(self.waiters.take());
        }
        if self.ready_flushes.is_empty() {
            match self.due() {
                None => return StreamStep::Idle,
                Some(due) if due > now => {
                    return StreamStep::WaitUntil(*self.next_wake_up.insert(due));
                }
                Some(_) => self.start_group(now),
            }
        }
        self.ready_flushes.pop_front().map_or(StreamStep::Idle, StreamStep::Flush)
    }

    /// When the next group must start or waiting tasks must be woken, whichever is earlier.
    fn due(&self) -> Option<Duration> {
        self.next_group.due().into_iter().chain(self.waiters.due()).min()
    }

    fn start_group(&mut self, now: Duration) {
        if let Some(rate) = self.policy.note_group(self.next_group.bytes(), now) {
            purlin_base::info!(
                mb_per_second = (rate / 1e6).round(),
                "the disk is short of bandwidth, so larger flushes bypass the write-ahead log"
            );
        }
        let (group, logs) = self.next_group.start(now);
        self.waiters.expect(group, logs.len());
        // Each barrier is only as large as the number of free threads, so that it never waits for a
        // thread that is stuck in an earlier group.
        let free = self.thread_count.saturating_sub(self.log_count - logs.len()).max(1);
        self.unassigned_flushes = free.min(logs.len()) - 1;
        let barriers: Vec<_> =
            logs.chunks(free).map(|chunk| Participant::group(chunk.len())).collect();
        let paired = logs.into_iter().zip(barriers.into_iter().flatten());
        self.ready_flushes.extend(paired.map(|(log, participant)| GroupFlush {
            log,
            group,
            participant,
        }));
    }

    /// Notes that one sync of `group` has ended, before its log acknowledges any of its `bytes`.
    /// See [`GroupBuilder::finish`].
    pub(crate) fn note_synced(&mut self, group: u64, bytes: u64, now: Duration) {
        self.policy.note_synced(now);
        self.next_group.finish(group, bytes, now);
    }

    /// Ends a flush, and holds back its `wakers` until the rest of the group has ended. The caller
    /// must call `next` right afterwards.
    pub(crate) fn finish_flush(
        &mut self,
        group: u64,
        wakers: impl Iterator<Item = Waker>,
        now: Duration,
    ) {
        self.log_count -= 1;
        self.waiters.hold(group, wakers, now);
        self.next_wake_up = self.next_wake_up.into_iter().chain(self.waiters.due()).min();
    }

    /// How many sleeping threads the caller has to wake.
    pub(crate) fn take_wake_ups(&mut self) -> usize {
        let sooner = self
            .due()
            .filter(|due| self.next_wake_up.is_none_or(|next_wake_up| *due < next_wake_up));
        self.next_wake_up = sooner.or(self.next_wake_up);
        std::mem::take(&mut self.unassigned_flushes) + usize::from(sooner.is_some())
    }
}
