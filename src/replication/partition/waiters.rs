//! Who waits for a partition: produces for the high watermark, fetches for news.

use super::serve::{Index, Ready};
use super::{Error, Partition};
use crate::env::clock::Clock;
use crate::env::sync::Mutex;
use crate::limits::{COMMIT_WAITERS_PER_PARTITION_MAX, WATCHERS_PER_PARTITION_MAX};
use crate::types::Offset;
use slab::Slab;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{Notify, oneshot};

/// How a wait for the high watermark ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    TooFewReplicas,
    NotLeader,
    Failed,
}

impl Outcome {
    pub(super) fn into_result(self) -> Result<(), Error> {
        match self {
            Self::Committed => Ok(()),
            Self::TooFewReplicas => Err(Error::NotEnoughReplicasAfterAppend),
            Self::NotLeader => Err(Error::NotLeader),
            Self::Failed => Err(Error::Storage("a write or sync failed".to_owned())),
        }
    }
}

/// The high watermark that a produce needs, and a number that tells it from others.
pub(super) type WaiterKey = (Offset, u64);

/// Produces that wait, by the high watermark that they need.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    waiting: BTreeMap<WaiterKey, oneshot::Sender<Outcome>>,
    next_id: u64,
}

impl Waiters {
    /// Waits until the high watermark is `needed`; `None` when too many wait already.
    pub(super) fn add(
        &mut self,
        needed: Offset,
    ) -> Option<(WaiterKey, oneshot::Receiver<Outcome>)> {
        if self.waiting.len() >= COMMIT_WAITERS_PER_PARTITION_MAX {
            return None;
        }
        let key = (needed, self.next_id);
        self.next_id += 1;
        let (sender, receiver) = oneshot::channel();
        self.waiting.insert(key, sender);
        Some((key, receiver))
    }

    /// Forgets a waiter that gave up.
    pub(super) fn remove(&mut self, key: WaiterKey) {
        self.waiting.remove(&key);
    }

    /// Ends the waits that need no more than `high_watermark`.
    pub(super) fn reached(&mut self, high_watermark: Offset, outcome: Outcome) {
        while let Some(first) = self.waiting.first_entry() {
            if first.key().0 > high_watermark {
                break;
            }
            // A receiver that is gone gave up; that is its affair.
            let _ = first.remove().send(outcome);
        }
    }

    /// Ends every wait.
    pub(super) fn fail_all(&mut self, outcome: Outcome) {
        for (_, sender) in std::mem::take(&mut self.waiting) {
            let _ = sender.send(outcome);
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }
}

/// Fewer places for listeners are not worth freeing.
const LISTENER_PLACES_KEPT: usize = 64;

/// Under a lock of its own, so that a guard can be dropped anywhere.
#[derive(Debug)]
pub(super) struct Listeners<T>(Mutex<Slab<T>>);

/// Fetches that watch.
pub(super) type Watchers = Listeners<Arc<Notify>>;

/// Fetch sessions of followers that have this partition, with its place in each.
pub(super) type Sessions = Listeners<(Arc<Ready>, Index)>;

impl<T> Listeners<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    fn add(&self, listener: T, count_max: usize) -> Option<usize> {
        // A panic under this lock leaves the list whole: it only inserts, removes and walks.
        let mut listeners = self.0.lock();
        (listeners.len() < count_max).then(|| listeners.insert(listener))
    }

    fn remove(&self, id: usize) {
        let mut listeners = self.0.lock();
        listeners.remove(id);
        // A walk also visits the places that a burst has left vacant.
        if listeners.capacity() > LISTENER_PLACES_KEPT.max(4 * listeners.len()) {
            listeners.shrink_to_fit();
        }
    }
}

impl Watchers {
    pub(super) fn wake_all(&self) {
        for (_, wake) in &*self.0.lock() {
            // Leaves a permit when nobody waits just now, so that no news is lost.
            wake.notify_one();
        }
    }
}

/// A watch on a partition; ends when dropped.
#[derive(Debug)]
pub struct WatchGuard {
    partition: Weak<Partition>,
    id: usize,
    remove: fn(&Partition, usize),
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        if let Some(partition) = self.partition.upgrade() {
            (self.remove)(&partition, self.id);
        }
    }
}

impl Sessions {
    /// Tells all of them that there is something new: at once, or when something else is.
    pub(super) fn tell(&self, at_once: bool, clock: &dyn Clock) {
        for (_, (ready, index)) in &*self.0.lock() {
            ready.push(*index, at_once, || clock.monotonic_ms());
        }
    }
}

impl Partition {
    /// Calls `wake` (`notify_one`) whenever the high watermark or the log start moves, or the
    /// leadership changes, until the guard is dropped. `None` when too many watch already: poll
    /// instead.
    #[must_use]
    pub fn watch(&self, wake: Arc<Notify>) -> Option<WatchGuard> {
        let id = self.watchers.add(wake, WATCHERS_PER_PARTITION_MAX)?;
        let remove = |partition: &Self, id| partition.watchers.remove(id);
        Some(WatchGuard { partition: self.myself.clone(), id, remove })
    }

    /// Puts the partition into `ready` whenever it has news for followers, until the guard is
    /// dropped.
    pub(super) fn join_session(&self, ready: Arc<Ready>, index: Index) -> WatchGuard {
        // Bounded by the sessions there are, with one entry each.
        let id = self.sessions.add((ready, index), usize::MAX).expect("invariant: no limit");
        let remove = |partition: &Self, id| partition.sessions.remove(id);
        WatchGuard { partition: self.myself.clone(), id, remove }
    }
}
