//! Registers consumers' fetches and followers' fetch sessions for a partition's changes.

use super::Partition;
use super::serve::{Index, ReadyQueue};
use crate::limits::WATCHERS_PER_PARTITION_MAX;
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// A watch on a partition; ends when dropped.
#[derive(Debug)]
pub struct WatchGuard {
    partition: Weak<Partition>,
    /// The watch's id in the partition's list of watchers or of sessions.
    id: usize,
    /// Removes `id` from the list that it was added to.
    remove: fn(&Partition, usize),
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        if let Some(partition) = self.partition.upgrade() {
            (self.remove)(&partition, self.id);
        }
    }
}

impl Partition {
    /// Calls `wake` (`notify_one`) whenever the high watermark or the log start moves, or the
    /// leadership changes, until the guard is dropped. Returns `None` if the partition has too many
    /// watchers, in which case the caller must poll.
    #[must_use]
    pub fn watch(&self, wake: Arc<Notify>) -> Option<WatchGuard> {
        let id = self.watchers.add(wake, WATCHERS_PER_PARTITION_MAX)?;
        let remove = |partition: &Self, id| partition.watchers.remove(id);
        Some(WatchGuard { partition: self.weak_self.clone(), id, remove })
    }

    /// Puts `index`, which identifies the partition in a follower's fetch session, into `ready`
    /// whenever the partition has changes for followers, until the guard is dropped.
    pub(super) fn join_session(&self, ready: Arc<ReadyQueue>, index: Index) -> WatchGuard {
        // The list needs no limit, because sessions are bounded and each has one entry.
        let id = self.sessions.add((ready, index), usize::MAX).expect("invariant: no limit");
        let remove = |partition: &Self, id| partition.sessions.remove(id);
        WatchGuard { partition: self.weak_self.clone(), id, remove }
    }
}
