//! Keeps each caller's session (its Kafka client) between requests, for the HTTP port and the
//! console.
//!
//! The cache hands out a slot: a shared cell that the first request fills by connecting. Concurrent
//! requests of one caller therefore connect once, and none connects under the cache's lock.

use crate::Error;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// One caller's session, once it has connected.
pub type Slot<S> = Arc<OnceCell<Arc<S>>>;

/// Which sessions may leave the cache when it is full, or when they are idle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eviction {
    /// A session stays while anything outside the cache holds a reference to it. If all are held, a
    /// new caller is refused.
    UnlessHeld,
    /// Any session may leave, so no caller is refused. Those who hold it can go on using it.
    Always,
}

struct Entry<S> {
    slot: Slot<S>,
    last_used: Instant,
}

impl<S> Entry<S> {
    /// Whether anything outside the cache has a reference to the slot or its session.
    fn is_held(&self) -> bool {
        Arc::strong_count(&self.slot) > 1
            || self.slot.get().is_some_and(|session| Arc::strong_count(session) > 1)
    }
}

/// A bounded number of sessions `S`, by caller `K`. The least recently used leave first.
pub struct SessionCache<K, S> {
    entries: Mutex<HashMap<K, Entry<S>>>,
    capacity: usize,
    /// How long a session may go unused before `close_idle` drops it.
    idle_max: Duration,
    eviction: Eviction,
}

impl<K: Eq + Hash, S> SessionCache<K, S> {
    pub fn new(capacity: usize, idle_max: Duration, eviction: Eviction) -> Self {
        Self { entries: Mutex::default(), capacity, idle_max, eviction }
    }

    pub(crate) fn count(&self) -> usize {
        self.entries.lock().len()
    }

    /// The caller's slot, which is empty for a new caller. This fails if the cache is full and no
    /// session can be evicted.
    pub fn slot(&self, key: K, now: Instant) -> Result<Slot<S>, Error> {
        let mut entries = self.entries.lock();
        if entries.len() >= self.capacity && !entries.contains_key(&key) {
            let idle = entries.values().filter(|entry| !self.must_keep(entry));
            let mut last_uses: Vec<Instant> = idle.map(|entry| entry.last_used).collect();
            last_uses.sort_dyn();
            let last_evicted = match self.eviction {
                // Several sessions close at once, so that the next new callers need no search.
                Eviction::UnlessHeld => last_uses.len() / 16,
                Eviction::Always => 0,
            };
            let Some(newest) = last_uses.get(last_evicted) else {
                return Err(Error::busy(format!("this node serves {} callers", entries.len())));
            };
            entries.retain(|_, entry| entry.last_used > *newest || self.must_keep(entry));
        }
        let entry =
            entries.entry(key).or_insert_with(|| Entry { slot: Arc::default(), last_used: now });
        entry.last_used = now;
        Ok(Arc::clone(&entry.slot))
    }

    pub fn close_idle(&self, now: Instant) {
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| self.must_keep(entry) || now - entry.last_used < self.idle_max);
    }

    pub(crate) fn close_all(&self) {
        self.entries.lock().clear();
    }

    fn must_keep(&self, entry: &Entry<S>) -> bool {
        self.eviction == Eviction::UnlessHeld && entry.is_held()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_session_makes_way_if_any_may_leave() {
        let idle_max = Duration::from_secs(60);
        let cache = SessionCache::<u64, ()>::new(16, idle_max, Eviction::Always);
        let start = Instant::now();
        let slot = |key, at| cache.slot(key, start + Duration::from_secs(at)).expect("a slot");
        let held: Vec<_> = (0..=16).map(|key| slot(key, key)).collect();
        assert_eq!(cache.count(), 16);
        assert!(Arc::ptr_eq(&held[1], &slot(1, 17)));
        assert!(!Arc::ptr_eq(&held[0], &slot(0, 18)));
        cache.close_idle(start + Duration::from_secs(17) + idle_max);
        assert_eq!(cache.count(), 1);
    }
}
