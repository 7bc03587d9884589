//! The flusher's queue for streams. It tells the threads that serve it what to do next.

use super::gathering::Gathering;
use super::policy::{Logged, StreamPolicy};
use super::waiters::Waiters;
use crate::durability::barrier::Participant;
use crate::limits::wal::STREAMS_MAX;
use std::collections::VecDeque;
use std::task::Waker;
use std::time::Duration;

/// Threads that sync a group's segments. They are started as they are needed.
const STREAM_THREADS_MAX: usize = 16;

/// One log's part in a commit group.
pub(crate) struct Turn<T> {
    pub(crate) log: T,
    pub(crate) group: u64,
    pub(crate) participant: Participant,
}

/// What a thread does next.
pub(crate) enum Next<T> {
    Flush(Turn<T>),
    /// Wake these tasks, whose flushes have ended.
    Announce(Vec<Waker>),
    /// Sleep until then, unless it is woken.
    WaitUntil(Duration),
    Idle,
}

/// The flushes of streams that wait or sync. Times count from the flusher's start.
pub(crate) struct StreamQueue<T> {
    policy: StreamPolicy,
    gathering: Gathering<T>,
    turns: VecDeque<Turn<T>>,
    waiters: Waiters,
    /// Logs that wait or sync here.
    logs: usize,
    threads: usize,
    /// By when some thread will ask for its next step.
    alarm: Option<Duration>,
    /// Turns for which no thread was woken yet.
    unannounced: usize,
}

impl<T> Default for StreamQueue<T> {
    fn default() -> Self {
        let (policy, gathering, turns, waiters) = Default::default();
        Self { policy, gathering, turns, waiters, logs: 0, threads: 0, alarm: None, unannounced: 0 }
    }
}

impl<T> StreamQueue<T> {
    /// See [`StreamPolicy::alternating`].
    pub(crate) fn alternate(&mut self) {
        self.policy = StreamPolicy::alternating();
    }

    pub(crate) fn note_logged(&mut self, sync: Logged<'_>, now: Duration) {
        self.policy.note_logged(sync, now);
    }

    pub(crate) fn note_ungrouped_flush(&mut self, bytes: u64) {
        self.policy.note_ungrouped_flush(bytes);
    }

    /// The logs that wait, oldest first.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &T> {
        self.turns.iter().map(|turn| &turn.log).chain(self.gathering.logs())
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
        if !self.policy.admits(bytes, now) || self.logs >= STREAMS_MAX {
            return Some(log);
        }
        if self.threads <= self.logs && self.threads < STREAM_THREADS_MAX {
            if !add_thread() {
                return Some(log);
            }
            self.threads += 1;
        }
        self.logs += 1;
        self.gathering.push(id, bytes, log);
        None
    }

    /// Starts a group of these logs, whatever the policy says, for a caller that takes all its
    /// turns.
    pub(crate) fn force_group(&mut self, logs: impl Iterator<Item = (usize, T)>, now: Duration) {
        for (id, log) in logs {
            self.logs += 1;
            self.gathering.push(id, 0, log);
        }
        if self.gathering.due().is_some() {
            self.start_group(now);
        }
    }

    pub(crate) fn grow(&mut self, id: usize, bytes: u64) {
        self.gathering.grow(id, bytes);
    }

    pub(crate) fn next(&mut self, now: Duration) -> Next<T> {
        self.alarm = None;
        if self.waiters.due().is_some_and(|due| due <= now) {
            return Next::Announce(self.waiters.take());
        }
        if self.turns.is_empty() {
            match self.due() {
                None => return Next::Idle,
                Some(due) if due > now => return Next::WaitUntil(*self.alarm.insert(due)),
                Some(_) => self.start_group(now),
            }
        }
        self.turns.pop_front().map_or(Next::Idle, Next::Flush)
    }

    fn due(&self) -> Option<Duration> {
        self.gathering.due().into_iter().chain(self.waiters.due()).min()
    }

    fn start_group(&mut self, now: Duration) {
        if let Some(rate) = self.policy.note_group(self.gathering.bytes(), now) {
            purlin_base::info!(
                mb_per_second = (rate / 1e6).round(),
                "the disk is short of bandwidth, so larger flushes bypass the write-ahead log"
            );
        }
        let (group, logs) = self.gathering.start(now);
        self.waiters.expect(group, logs.len());
        // A barrier must not count on threads that are stuck in an earlier group.
        let free = self.threads.saturating_sub(self.logs - logs.len()).max(1);
        self.unannounced = free.min(logs.len()) - 1;
        let barriers: Vec<_> =
            logs.chunks(free).map(|chunk| Participant::group(chunk.len())).collect();
        let paired = logs.into_iter().zip(barriers.into_iter().flatten());
        self.turns.extend(paired.map(|(log, participant)| Turn { log, group, participant }));
    }

    /// See [`Gathering::finish`].
    pub(crate) fn note_synced(&mut self, group: u64, bytes: u64, now: Duration) {
        self.policy.note_synced(now);
        self.gathering.finish(group, bytes, now);
    }

    /// Ends a turn, which has left `wakers`. The caller asks for its next step at once.
    pub(crate) fn leave(&mut self, group: u64, wakers: impl Iterator<Item = Waker>, now: Duration) {
        self.logs -= 1;
        self.waiters.hold(group, wakers, now);
        self.alarm = self.alarm.into_iter().chain(self.waiters.due()).min();
    }

    /// How many sleeping threads the caller has to wake.
    pub(crate) fn take_wake_ups(&mut self) -> usize {
        let sooner = self.due().filter(|due| self.alarm.is_none_or(|alarm| *due < alarm));
        self.alarm = sooner.or(self.alarm);
        std::mem::take(&mut self.unannounced) + usize::from(sooner.is_some())
    }
}
