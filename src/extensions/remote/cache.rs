//! Caches what tiered storage downloads, within a limit on memory. A node has one cache for
//! *blocks* (runs of record batches) and *slices* (parts of a block), and one for *pages* (lists of
//! blocks). An item is *unread* until its reader releases it.
//!
//! Invariants:
//! - Memory is reserved before a download starts. One item may exceed the limit, if it is alone.
//! - A download goes on when its reader gives up. But one that gets no memory within
//!   `MEMORY_WAIT_MS` is dropped, and is started again only if a reader asks again.
//! - An unread item is not evicted for `UNREAD_HOLD_MS`. If there are more readers than the cache
//!   has room for, they therefore take turns, and do not evict each other's downloads.

use crate::limits::SLICE_IDLE_MS;
use purlin_base::env::sync::Mutex;
use purlin_base::remote_tier::{Error, LOAD_WAIT_MS, Miss};
use purlin_base::types::TopicId;
use purlin_base::types::tier::ObjectId;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, timeout};

/// The most downloads in flight, for each of the two caches.
const RUNNING_DOWNLOADS_MAX: usize = 64;
/// The most downloads in flight or waiting, for each of the two caches.
const PENDING_DOWNLOADS_MAX: usize = 16 * 1024;
/// The smallest size that is charged for a cached item.
const CACHED_BYTES_MIN: u64 = 1024;
/// How long a downloaded block waits for its reader before another may replace it.
const UNREAD_HOLD_MS: u64 = 5_000;
/// How long an unused block stays cached.
const CACHE_IDLE_MS: u64 = 30_000;
/// How long a download waits for memory before its reader has to ask again.
const MEMORY_WAIT_MS: u64 = 1_000;
/// How long a failed download is reported before it is tried again.
const FAILURE_CACHE_MS: u64 = 1_000;

/// Identifies an item by the topic that reads it, the stored object, and the position in that
/// object. The last field is set only for a slice, and is its position in the block.
pub(super) type Key = (TopicId, ObjectId, u32, Option<u32>);

/// The order of eviction: items that their reader has released go first, then the least recently
/// used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    is_unread: bool,
    last_used: Instant,
    /// A counter that makes ranks with the same time distinct.
    serial: u64,
}

#[derive(Debug)]
struct CacheEntry<T> {
    value: Arc<T>,
    bytes: u64,
    loaded_at: Instant,
    rank: EvictionRank,
}

#[derive(Debug)]
struct State<T> {
    /// The limit on `used`, in bytes.
    capacity: u64,
    /// The bytes of the cached items and of the downloads that have reserved memory.
    used: u64,
    /// The bytes of unread items and of all downloads, excluding slices. This bounds read-ahead.
    read_ahead_bytes: u64,
    serial: u64,
    /// The cached items.
    entries: HashMap<Key, CacheEntry<T>>,
    /// The keys of the cached items, in the order in which they are evicted.
    eviction_order: BTreeMap<EvictionRank, Key>,
    /// The downloads in progress. Dropping a sender wakes the readers that wait for it.
    pending_downloads: HashMap<Key, watch::Sender<()>>,
    /// The error and the time of each download that failed recently.
    failed: HashMap<Key, (Error, Instant)>,
}

/// The bytes that count as read-ahead. A slice never counts, because a reader has asked for all of
/// it.
fn bytes_counted_as_read_ahead(key: &Key, bytes: u64) -> u64 {
    if key.3.is_none() { bytes } else { 0 }
}

impl<T> State<T> {
    fn take(&mut self, key: &Key) -> Option<CacheEntry<T>> {
        let cached = self.entries.remove(key)?;
        self.eviction_order.remove(&cached.rank);
        self.used -= cached.bytes;
        self.read_ahead_bytes -=
            u64::from(cached.rank.is_unread) * bytes_counted_as_read_ahead(key, cached.bytes);
        Some(cached)
    }

    fn put(&mut self, key: Key, value: Arc<T>, bytes: u64, loaded_at: Instant, is_unread: bool) {
        self.take(&key);
        self.serial += 1;
        let rank = EvictionRank { is_unread, last_used: Instant::now(), serial: self.serial };
        self.used += bytes;
        self.read_ahead_bytes += u64::from(is_unread) * bytes_counted_as_read_ahead(&key, bytes);
        self.eviction_order.insert(rank, key);
        self.entries.insert(key, CacheEntry { value, bytes, loaded_at, rank });
    }

    /// Marks a cached item as just used, sets whether it is unread, and returns it.
    fn touch(&mut self, key: Key, is_unread: bool) -> Option<Arc<T>> {
        let cached = self.take(&key)?;
        self.put(key, Arc::clone(&cached.value), cached.bytes, cached.loaded_at, is_unread);
        Some(cached.value)
    }

    /// Evicts items until `bytes` more fit. Returns false if too few items may be evicted yet.
    fn evict_for(&mut self, bytes: u64) -> bool {
        let hold = Duration::from_millis(UNREAD_HOLD_MS);
        while self.used > 0 && self.used + bytes > self.capacity {
            let is_evictable = |(rank, key): &(&EvictionRank, &Key)| {
                !rank.is_unread || self.entries[*key].loaded_at.elapsed() >= hold
            };
            let Some((_, &key)) = self.eviction_order.iter().find(is_evictable) else {
                return false;
            };
            self.take(&key);
        }
        true
    }

    fn failure(&self, key: &Key) -> Option<&Error> {
        let (error, at) = self.failed.get(key)?;
        (at.elapsed() < Duration::from_millis(FAILURE_CACHE_MS)).then_some(error)
    }
}

#[derive(Debug)]
pub(super) struct Cache<T> {
    state: Mutex<State<T>>,
    /// Held by the download that is waiting for memory, so that downloads get it in order.
    memory_queue: tokio::sync::Mutex<()>,
    /// Limits the downloads in flight to `RUNNING_DOWNLOADS_MAX`.
    downloads: Semaphore,
    /// Wakes the download that waits for memory, when an item is released or a download ends.
    freed: Notify,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        let (entries, eviction_order, pending_downloads, failed) = Default::default();
        let state = State {
            capacity: 0,
            used: 0,
            read_ahead_bytes: 0,
            serial: 0,
            entries,
            eviction_order,
            pending_downloads,
            failed,
        };
        Self {
            state: Mutex::new(state),
            memory_queue: tokio::sync::Mutex::default(),
            downloads: Semaphore::new(RUNNING_DOWNLOADS_MAX),
            freed: Notify::new(),
        }
    }
}

impl<T> Cache<T> {
    pub(super) fn bytes(&self) -> u64 {
        self.state.lock().used
    }

    /// Sets the limit, and forgets old failures.
    pub(super) fn maintain(&self, capacity: u64) {
        let mut state = self.state.lock();
        state.capacity = capacity;
        state.evict_for(0);
        state.failed.retain(|_, (_, at)| at.elapsed() < Duration::from_millis(FAILURE_CACHE_MS));
    }

    /// Removes the items that have not been used for a while.
    pub(super) fn drop_idle(&self) {
        let mut state = self.state.lock();
        let is_idle = |(rank, key): &(&EvictionRank, &Key)| {
            let ms = if rank.is_unread && key.3.is_some() { SLICE_IDLE_MS } else { CACHE_IDLE_MS };
            rank.last_used.elapsed() > Duration::from_millis(ms)
        };
        let idle: Vec<Key> =
            state.eviction_order.iter().filter(is_idle).map(|entry| *entry.1).collect();
        idle.iter().for_each(|key| drop(state.take(key)));
    }

    /// The item, which counts as unread until [`Self::release`]. If the item is missing and not
    /// being downloaded, `start` is called to download it.
    pub(super) fn get(
        self: &Arc<Self>,
        key: Key,
        bytes: u64,
        start: impl FnOnce(PendingDownload<T>),
    ) -> Result<Arc<T>, Miss> {
        let mut state = self.state.lock();
        if let Some(value) = state.touch(key, true) {
            return Ok(value);
        }
        if let Some(done) = state.pending_downloads.get(&key) {
            return Err(Miss::Loading(done.subscribe()));
        }
        if let Some(error) = state.failure(&key) {
            return Err(error.clone().into());
        }
        if state.pending_downloads.len() >= PENDING_DOWNLOADS_MAX {
            return Err(Error::too_slow().into());
        }
        let bytes = bytes.max(CACHED_BYTES_MIN);
        let (sender, done) = watch::channel(());
        state.pending_downloads.insert(key, sender);
        state.read_ahead_bytes += bytes_counted_as_read_ahead(&key, bytes);
        drop(state);
        let outcome = Some(Err(Error::too_slow()));
        start(PendingDownload { cache: Arc::clone(self), key, bytes, is_reserved: false, outcome });
        Err(Miss::Loading(done))
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.state.lock().entries.contains_key(key)
    }

    /// Whether [`Self::get`] would start no download.
    pub(super) fn is_cached_or_requested(&self, key: &Key) -> bool {
        let state = self.state.lock();
        state.entries.contains_key(key)
            || state.pending_downloads.contains_key(key)
            || state.failure(key).is_some()
    }

    /// Whether reading `bytes` ahead keeps the unread bytes within `limit`. Half of the cache and
    /// half of the concurrent downloads are reserved for data that a reader has asked for.
    pub(super) fn may_read_ahead(&self, bytes: u64, limit: u64) -> bool {
        let state = self.state.lock();
        state.read_ahead_bytes + bytes <= limit.min(state.capacity / 2)
            && state.pending_downloads.len() < RUNNING_DOWNLOADS_MAX / 2
    }

    /// Lets other items replace one whose reader has finished.
    pub(super) fn release(&self, key: Key) {
        self.state.lock().touch(key, false);
        self.freed.notify_one();
    }

    /// Adds an item that this node wrote, if there is space.
    pub(super) fn insert(&self, key: Key, value: T, bytes: u64) {
        let mut state = self.state.lock();
        let bytes = bytes.max(CACHED_BYTES_MIN);
        if state.evict_for(bytes) {
            state.put(key, Arc::new(value), bytes, Instant::now(), false);
        }
    }

    pub(super) fn remove(&self, key: &Key) {
        self.state.lock().take(key);
    }
}

/// A download. Dropping it stores its outcome in the cache and wakes its readers, also if the
/// download was cancelled.
pub(super) struct PendingDownload<T> {
    cache: Arc<Cache<T>>,
    key: Key,
    bytes: u64,
    /// Whether `bytes` have been reserved in the cache's memory.
    is_reserved: bool,
    /// The result, or `None` if no memory could be reserved. A reader that still waits asks again.
    outcome: Option<Result<Arc<T>, Error>>,
}

impl<T> PendingDownload<T> {
    /// Waits for memory and for room among the downloads in flight, and then runs `download`.
    pub(super) async fn run(mut self, download: impl Future<Output = Result<T, Error>>) {
        let cache = Arc::clone(&self.cache);
        let admission = async {
            let _turn = cache.memory_queue.lock().await;
            while !self.reserve() {
                // No notification is sent when an unread item becomes evictable, so this polls.
                let step = Duration::from_millis(UNREAD_HOLD_MS / 20);
                let _ = timeout(step, cache.freed.notified()).await;
            }
        };
        if timeout(Duration::from_millis(MEMORY_WAIT_MS), admission).await.is_err() {
            self.outcome = None;
        } else if let Ok(_permit) =
            timeout(Duration::from_millis(LOAD_WAIT_MS), cache.downloads.acquire()).await
        {
            self.outcome = Some(download.await.map(Arc::new));
        }
    }

    fn reserve(&mut self) -> bool {
        let mut state = self.cache.state.lock();
        self.is_reserved = state.evict_for(self.bytes);
        state.used += u64::from(self.is_reserved) * self.bytes;
        self.is_reserved
    }
}

impl<T> Drop for PendingDownload<T> {
    fn drop(&mut self) {
        let mut state = self.cache.state.lock();
        state.used -= u64::from(self.is_reserved) * self.bytes;
        state.read_ahead_bytes -= bytes_counted_as_read_ahead(&self.key, self.bytes);
        match self.outcome.take() {
            None => {}
            Some(Ok(value)) => state.put(self.key, value, self.bytes, Instant::now(), true),
            Some(Err(error)) => drop(state.failed.insert(self.key, (error, Instant::now()))),
        }
        state.pending_downloads.remove(&self.key);
        self.cache.freed.notify_one();
    }
}
