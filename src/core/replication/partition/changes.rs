//! One-shot watches for consumer fetches. A fetch session keeps its watches between requests. Each
//! watch fires only once, so a session that its client has abandoned costs the partition just one
//! more callback.

use crate::limits::WATCHERS_PER_PARTITION_MAX;
use purlin_base::env::sync::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// A callback for one change of a partition. It must not block.
pub trait Watcher: Send + fmt::Debug {
    fn changed(&self);
}

/// How often a partition's high watermark, log start offset or leadership has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeCount(u64);

/// One partition's count of changes, and the watchers that wait for the next change.
#[derive(Debug, Default)]
pub struct Changes {
    /// The number of changes so far. It is written only under the lock of `registry`.
    count: AtomicU64,
    registry: Mutex<WatcherRegistry>,
}

#[derive(Debug, Default)]
struct WatcherRegistry {
    /// The id that was given to the newest watch.
    last_id: u64,
    by_id: BTreeMap<u64, Box<dyn Watcher>>,
}

impl Changes {
    pub(super) fn notify_watchers(&self) {
        let watchers = {
            let mut registry = self.registry.lock();
            self.count.fetch_add(1, Ordering::Release);
            if registry.by_id.is_empty() {
                return;
            }
            std::mem::take(&mut registry.by_id)
        };
        watchers.values().for_each(|watcher| watcher.changed());
    }

    /// The current count. Take it before a read, and pass it to [`Self::watch_once`] afterwards.
    pub fn count(&self) -> ChangeCount {
        ChangeCount(self.count.load(Ordering::Acquire))
    }

    /// Calls the watcher at the first change after `seen`, which may be at once. `None` if the
    /// partition has too many watchers.
    pub fn watch_once(
        self: &Arc<Self>,
        seen: ChangeCount,
        watcher: Box<dyn Watcher>,
    ) -> Option<ChangeGuard> {
        Some(ChangeGuard { id: self.add(seen, watcher)?, changes: Arc::downgrade(self) })
    }

    /// Registers the watcher, or calls it at once if the count is no longer `seen`. Returns the id
    /// of the watch, or `None` if the partition has too many watchers.
    fn add(&self, seen: ChangeCount, watcher: Box<dyn Watcher>) -> Option<u64> {
        let mut registry = self.registry.lock();
        registry.last_id += 1;
        let id = registry.last_id;
        if self.count() != seen {
            drop(registry);
            watcher.changed();
        } else if registry.by_id.len() < WATCHERS_PER_PARTITION_MAX {
            registry.by_id.insert(id, watcher);
        } else {
            return None;
        }
        Some(id)
    }
}

/// Cancels its watch when dropped.
#[derive(Debug)]
pub struct ChangeGuard {
    changes: Weak<Changes>,
    id: u64,
}

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        if let Some(changes) = self.changes.upgrade() {
            changes.registry.lock().by_id.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Watcher for Arc<AtomicU64> {
        fn changed(&self) {
            self.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_watcher_hears_of_one_change_even_if_it_came_before_the_watch() {
        let changes = Changes::default();
        let calls = Arc::new(AtomicU64::new(0));
        let seen = changes.count();
        changes.add(seen, Box::new(Arc::clone(&calls)));
        assert_eq!(calls.load(Ordering::Relaxed), 0);
        changes.notify_watchers();
        changes.notify_watchers();
        assert_eq!(calls.load(Ordering::Relaxed), 1);

        changes.add(seen, Box::new(Arc::clone(&calls)));
        assert_eq!(calls.load(Ordering::Relaxed), 2);
        assert!(changes.registry.lock().by_id.is_empty());
    }
}
