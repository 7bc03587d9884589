//! The requests that wait for a partition: produces wait for the high watermark, and fetches for
//! changes.

use super::serve::{Index, ReadyQueue, Update};
use super::timeline::{self, CommitWait, Timeline};
use super::{Error, Partition};
use crate::replica::State;
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{NodeId, Offset};
use slab::Slab;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The most produces that wait for the high watermark of one partition. The in-flight limits of
/// connections keep the number far lower in practice.
const COMMIT_WAITERS_PER_PARTITION_MAX: usize = 65_536;

/// How a wait for the high watermark ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    /// The high watermark passed the write, but too few replicas were in sync.
    TooFewReplicas,
    NotLeader,
    /// A write or sync of the log failed.
    Failed,
    TimedOut,
}

impl Outcome {
    /// The outcome of a write that the high watermark has passed.
    pub(super) fn of_commit(replica: &State) -> Self {
        if replica.has_enough_replicas() { Self::Committed } else { Self::TooFewReplicas }
    }

    pub(super) fn into_result(self) -> Result<(), Error> {
        match self {
            Self::Committed => Ok(()),
            Self::TooFewReplicas => Err(Error::NotEnoughReplicasAfterAppend),
            Self::NotLeader => Err(Error::NotLeader),
            Self::Failed => Err(Error::Storage("a write or sync failed".to_owned())),
            Self::TimedOut => Err(Error::Timeout),
        }
    }
}

/// For each write of a request, its outcome once that is known.
type Outcomes = SmallVec<Option<Outcome>, 16>;

/// Collects the outcomes of one produce request's writes, and wakes the request after the last. A
/// *row* is the index of one write among them.
#[derive(Debug)]
pub(super) struct Waiter {
    /// When the first write was added.
    began: Instant,
    rows: Mutex<Rows>,
}

impl Default for Waiter {
    fn default() -> Self {
        Self { began: Instant::now(), rows: Mutex::default() }
    }
}

/// The state of a `Waiter`.
#[derive(Debug, Default)]
struct Rows {
    outcomes: Outcomes,
    /// The number of rows that have no outcome yet.
    pending: usize,
    /// Wakes the request's task.
    task: Option<Waker>,
    slowest: Option<SlowestWrite>,
}

/// The write of a request whose wait ended last.
#[derive(Debug)]
struct SlowestWrite {
    row: usize,
    timeline: Timeline,
    ended: Instant,
    /// It is set when the request's wait ends.
    partition: Weak<Partition>,
}

impl SlowestWrite {
    fn new(row: usize, timeline: Timeline, ended: Instant) -> Self {
        Self { row, timeline, ended, partition: Weak::new() }
    }
}

impl Waiter {
    pub(super) fn add_row(&self) -> usize {
        let mut rows = self.rows.lock();
        rows.pending += 1;
        rows.outcomes.push(None);
        rows.outcomes.len() - 1
    }

    /// Sets a row's outcome, and wakes the request after the last. It must be called once for each
    /// row. If the write had to wait, `wait` has its timeline and the end of that wait.
    pub(super) fn finish(&self, row: usize, outcome: Outcome, wait: Option<(Timeline, Instant)>) {
        let mut rows = self.rows.lock();
        rows.outcomes[row] = Some(outcome);
        rows.pending -= 1;
        if let Some((timeline, ended)) = wait.filter(|_| rows.pending == 0) {
            rows.slowest = Some(SlowestWrite::new(row, timeline, ended));
        }
        let task = if rows.pending == 0 { rows.task.take() } else { None };
        drop(rows);
        task.into_iter().for_each(Waker::wake);
    }

    /// Is ready once every row has its outcome.
    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let mut rows = self.rows.lock();
        if rows.pending == 0 {
            return Poll::Ready(());
        }
        if rows.task.as_ref().is_none_or(|task| !task.will_wake(context.waker())) {
            rows.task = Some(context.waker().clone());
        }
        Poll::Pending
    }

    pub(super) fn is_pending(&self) -> bool {
        self.rows.lock().pending > 0
    }

    pub(super) fn outcomes(&self) -> Outcomes {
        self.rows.lock().outcomes.clone()
    }

    /// Notes that the request has stopped waiting while `row` had no outcome.
    pub(super) fn give_up(&self, row: usize, timeline: Timeline) {
        self.rows.lock().slowest = Some(SlowestWrite::new(row, timeline, Instant::now()));
    }

    /// Remembers the partition of the slowest write, which `partition_of` finds by its row.
    pub(super) fn name_slowest(&self, partition_of: impl FnOnce(usize) -> Weak<Partition>) {
        if let Some(slowest) = &mut self.rows.lock().slowest {
            slowest.partition = partition_of(slowest.row);
        }
    }

    /// Describes the wait of the slowest write, once.
    pub(super) fn take_wait(&self) -> Option<CommitWait> {
        let mut rows = self.rows.lock();
        let SlowestWrite { row, timeline, ended, partition } = rows.slowest.take()?;
        Some(CommitWait {
            began: self.began.into_std(),
            waited: ended - self.began,
            is_committed: rows.outcomes[row] == Some(Outcome::Committed),
            replicas: timeline.times(),
            partition,
        })
    }
}

/// The capacity that an empty `Waiters` queue keeps, because less is not worth freeing.
const WAITER_SLOTS_KEPT: usize = 8;

/// The writes that wait for one partition, in the order of the high watermarks that they need.
#[derive(Debug, Default)]
pub(super) struct Waiters(VecDeque<Waiting>);

/// One write that waits: the row `row` of `waiter`.
#[derive(Debug)]
struct Waiting {
    /// The high watermark at which the write is committed.
    needed: Offset,
    waiter: Arc<Waiter>,
    row: usize,
    timeline: Timeline,
}

impl Waiters {
    /// Queues the write `row` of `waiter` until the high watermark reaches `needed`.
    pub(super) fn add(
        &mut self,
        needed: Offset,
        waiter: &Arc<Waiter>,
        row: usize,
        replica: &State,
    ) {
        if self.0.len() >= COMMIT_WAITERS_PER_PARTITION_MAX {
            // The queue is full, so the write fails at once. The error is a timeout, which tells
            // the client that the outcome is unknown and that it may retry.
            return waiter.finish(row, Outcome::TimedOut, None);
        }
        let timeline = Timeline::of(replica, needed);
        let waiting = Waiting { needed, waiter: Arc::clone(waiter), row, timeline };
        match self.0.back() {
            Some(last) if last.needed > needed => {
                self.0.insert(self.0.partition_point(|entry| entry.needed <= needed), waiting);
            }
            _ => self.0.push_back(waiting),
        }
    }

    /// Forgets a row of a waiter that gave up.
    pub(super) fn remove(&mut self, needed: Offset, waiter: &Arc<Waiter>) {
        let first = self.0.partition_point(|entry| entry.needed < needed);
        let mut same = self.0.range(first..).take_while(|entry| entry.needed == needed);
        if let Some(skipped) = same.position(|entry| Arc::ptr_eq(&entry.waiter, waiter))
            && let Some(removed) = self.0.remove(first + skipped)
        {
            waiter.give_up(removed.row, removed.timeline);
        }
    }

    /// Notes which replicas have the waiting writes now. It runs after each transition of the
    /// replica's state machine, before the commits of that transition are reported. Returns the
    /// time, if it had to read the clock.
    pub(super) fn note_progress(&mut self, replica: &State) -> Option<Instant> {
        // Without followers, the leader has a write when its wait ends.
        let has_followers =
            replica.leader().is_some_and(|leader| leader.followers().next().is_some());
        if self.0.is_empty() || !has_followers {
            return None;
        }
        let mut now = None;
        for (node, reached) in timeline::positions(replica) {
            if let Some(reached) = reached {
                self.note_arrival(node, reached, || *now.get_or_insert_with(Instant::now));
            }
        }
        now
    }

    /// Notes that `node` has had the writes below `reached` since the time `at`.
    pub(super) fn note_arrival(
        &mut self,
        node: NodeId,
        reached: Offset,
        mut at: impl FnMut() -> Instant,
    ) {
        // Most transitions are appends, which leave a replica behind every waiting write.
        if self.0.front().is_none_or(|first| first.needed > reached) {
            return;
        }
        let count = self.0.partition_point(|entry| entry.needed <= reached);
        // A replica gets writes in order, so the search ends at the first that it had already.
        for Waiting { waiter, timeline, .. } in self.0.range_mut(..count).rev() {
            if !timeline.note(node, || at() - waiter.began) {
                break;
            }
        }
    }

    /// Ends the waits that need no more than `high_watermark`, at the time `now` if that is known.
    pub(super) fn finish_up_to(
        &mut self,
        high_watermark: Offset,
        outcome: Outcome,
        mut now: Option<Instant>,
    ) {
        while self.0.front().is_some_and(|first| first.needed <= high_watermark)
            && let Some(first) = self.0.pop_front()
        {
            let ended = *now.get_or_insert_with(Instant::now);
            first.waiter.finish(first.row, outcome, Some((first.timeline, ended)));
        }
        if self.0.is_empty() {
            self.0.shrink_to(WAITER_SLOTS_KEPT);
        }
    }

    /// Ends every wait.
    pub(super) fn fail_all(&mut self, outcome: Outcome) {
        self.finish_up_to(Offset(i64::MAX), outcome, None);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl Drop for Waiters {
    fn drop(&mut self) {
        self.fail_all(Outcome::NotLeader);
    }
}

/// A list of listeners with less capacity than this is not worth shrinking.
const LISTENER_SLOTS_KEPT: usize = 64;

/// Those who listen for a partition's changes. The list has its own lock, so that a listener's
/// guard, which removes it when dropped, need not take the partition's lock. It can thus be dropped
/// even while that lock is held.
#[derive(Debug)]
pub(super) struct Listeners<T>(Mutex<Slab<T>>);

/// The tasks that `Partition::watch` wakes.
pub(super) type Watchers = Listeners<Arc<Notify>>;

/// The followers' fetch sessions that include this partition. Each entry is a session's queue of
/// changed partitions, and this partition's index in that session.
pub(super) type Sessions = Listeners<(Arc<ReadyQueue>, Index)>;

impl<T> Listeners<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Adds a listener and returns its id, or `None` if there are `count_max` already.
    pub(super) fn add(&self, listener: T, count_max: usize) -> Option<usize> {
        // A panic under this lock cannot leave the list half changed, because its holders only
        // insert, remove and iterate.
        let mut listeners = self.0.lock();
        (listeners.len() < count_max).then(|| listeners.insert(listener))
    }

    pub(super) fn remove(&self, id: usize) {
        let mut listeners = self.0.lock();
        listeners.remove(id);
        // The slab is shrunk after a burst of listeners, because iteration also visits its vacant
        // slots.
        if listeners.capacity() > LISTENER_SLOTS_KEPT.max(4 * listeners.len()) {
            listeners.shrink_to_fit();
        }
    }
}

impl Watchers {
    pub(super) fn wake_all(&self) {
        for (_, wake) in &*self.0.lock() {
            // Leaves a permit when nobody waits just now, so that no wake-up is lost.
            wake.notify_one();
        }
    }
}

impl Sessions {
    /// Notifies every session of a change. With `at_once`, its follower is told immediately, and
    /// otherwise along with later changes. Without an `update`, the sessions have to read the
    /// change from the partition.
    pub(super) fn notify(&self, at_once: bool, update: Option<&Update>, clock: &dyn Clock) {
        for (_, (ready, index)) in &*self.0.lock() {
            ready.push(*index, at_once, update, || clock.monotonic_ms());
        }
    }
}
