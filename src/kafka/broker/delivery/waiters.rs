//! The fetches that wait for records of one share-partition.
//!
//! A change wakes only the fetch that has waited longest. If a fetch was woken or got records, it
//! wakes the next fetch when it stops waiting. The share group's members therefore take turns, and
//! records that one fetch leaves behind are offered to the next.

use purlin_base::env::sync::Mutex;
use purlin_replication::partition::{ChangeCount, ChangeGuard, Partition, Watcher};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// The queue of waiting fetches. It has at most one entry per client connection.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    fetches: Mutex<VecDeque<Arc<Notify>>>,
    /// The subscription that wakes the first waiting fetch at the log's next change.
    watch: Mutex<Option<ChangeGuard>>,
}

/// Wakes the first waiting fetch when the log changes.
#[derive(Debug)]
struct WakeOne(Weak<Waiters>);

impl Watcher for WakeOne {
    fn changed(&self) {
        if let Some(waiters) = self.0.upgrade() {
            waiters.wake_one();
        }
    }
}

impl Waiters {
    pub(super) fn wake_one(&self) {
        let first = self.fetches.lock().pop_front();
        if let Some(first) = first {
            first.notify_one();
        }
    }

    pub(super) fn wake_all(&self) {
        std::mem::take(&mut *self.fetches.lock()).iter().for_each(|wake| wake.notify_one());
    }
}

/// One fetch's position among the waiting fetches.
#[derive(Debug)]
pub(crate) struct Waiting {
    waiters: Arc<Waiters>,
    partition: Arc<Partition>,
    /// Wakes this fetch, and identifies its entry in the queue.
    wake: Arc<Notify>,
    /// The log's count of changes before this fetch last looked for records.
    seen_changes: ChangeCount,
    /// Whether this fetch wakes the next one when it leaves, because it was woken or got records.
    wakes_next: bool,
}

impl Waiting {
    /// Joins the waiting fetches. The caller must look for records only afterwards, or it could
    /// miss a wake-up.
    pub(super) fn new(waiters: Arc<Waiters>, partition: Arc<Partition>, wake: Arc<Notify>) -> Self {
        waiters.fetches.lock().push_back(Arc::clone(&wake));
        Self {
            seen_changes: partition.changes.count(),
            waiters,
            partition,
            wake,
            wakes_next: false,
        }
    }

    /// Rejoins the waiting fetches if the fetch was woken. Call this before each further look for
    /// records.
    pub(crate) fn renew(&mut self) {
        self.seen_changes = self.partition.changes.count();
        let mut fetches = self.waiters.fetches.lock();
        if !fetches.iter().any(|wake| Arc::ptr_eq(wake, &self.wake)) {
            fetches.push_back(Arc::clone(&self.wake));
            self.wakes_next = true;
        }
    }

    /// Arranges that the first waiting fetch is woken if the log has changed since the last look.
    /// Returns false if the partition has too many watchers, and the caller must then poll.
    pub(crate) fn watch_log(&self) -> bool {
        let mut watch = self.waiters.watch.lock();
        let guard = self
            .partition
            .changes
            .watch_once(self.seen_changes, Box::new(WakeOne(Arc::downgrade(&self.waiters))));
        guard.map(|guard| *watch = Some(guard)).is_some()
    }

    /// Notes that there may be more records for the next fetch.
    pub(crate) fn got_records(&mut self) {
        self.wakes_next = true;
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let was_queued = {
            let mut fetches = self.waiters.fetches.lock();
            let index = fetches.iter().position(|wake| Arc::ptr_eq(wake, &self.wake));
            index.and_then(|index| fetches.remove(index)).is_some()
        };
        if self.wakes_next || !was_queued {
            self.waiters.wake_one();
        }
    }
}
