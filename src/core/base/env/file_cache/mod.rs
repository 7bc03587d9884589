//! A disk wrapper that bounds the descriptors of its open files, so that a node can have more logs
//! than descriptors. At the bound, the least recently used files are closed, and reopened on use.
//! An *entry* is the state behind one file handle, whether its file is open or closed.
//!
//! Invariants:
//! - A file with unsynced writes is synced before it is closed, because Linux may forget a
//!   write-back error once nobody has the file open. If that sync fails, all later syncs of the
//!   file fail.
//! - A handle never reaches another file. It follows the renames and removals of its disk, and a
//!   reopened file must have the identity of the closed one. Otherwise it reports `NotFound`.
//! - A removed file stays open, unless such files take more than a quarter of the open files.
//! - Using an open file takes no shared lock and no extra system call.
//! - An operation that fails for lack of descriptors has done nothing, and can be repeated.
//!
//! Locks, outermost first: an entry's `file`, entries' `name` in the order of their ids,
//! `Registry`.

mod disk;
mod entry;
#[cfg(test)]
mod tests;

use super::descriptors::Shares;
use super::disk::{Disk, DiskFile};
use super::spawn;
use super::sync::{Mutex, MutexGuard};
use entry::Entry;
use rustix::io::Errno;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The most files that are closed in one batch, if some of them need a sync.
const CLOSE_BATCH_FILES_MAX: usize = 128;

/// Threads that sync the files of such a batch.
const CLOSE_THREADS: usize = 8;

/// How long a new connection waits for files to be closed.
const DESCRIPTOR_WAIT_MS: u64 = 1_000;

/// The descriptors that log files share with client connections.
#[derive(Debug)]
pub struct FileCache {
    /// The number of descriptors. If it is `None`, the number is derived from the process's limit.
    fixed_budget: Option<usize>,
    registry: Mutex<Registry>,
    /// Counts the opens. It gives entries their ids, and orders their uses.
    clock: AtomicU64,
    reopens: AtomicU64,
}

/// The cache's entries, and its counts of descriptors.
#[derive(Debug, Default)]
struct Registry {
    /// Entries whose file has a name, by that name's [`sort_key`].
    by_name: BTreeMap<(Vec<u8>, u64), Arc<Entry>>,
    /// The entries whose file has a descriptor, by id.
    open: HashMap<u64, Arc<Entry>>,
    /// Files that a thread has taken out of `open` to close them.
    closing: usize,
    /// The descriptors that connections hold.
    held_by_connections: usize,
    /// The number of descriptors for files and connections. It is recomputed when all seem taken.
    budget: usize,
}

/// Reserves one of the cache's descriptors for a connection, until it is dropped.
#[derive(Debug)]
pub struct Lease(Arc<FileCache>);

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.registry().held_by_connections -= 1;
    }
}

impl FileCache {
    /// The cache of this process, whose nodes have one descriptor limit.
    pub fn global() -> &'static Arc<Self> {
        static GLOBAL: LazyLock<Arc<FileCache>> = LazyLock::new(|| FileCache::new(None));
        &GLOBAL
    }

    pub fn new(fixed_budget: Option<usize>) -> Arc<Self> {
        let (registry, clock, reopens) = Default::default();
        Arc::new(Self { fixed_budget, registry, clock, reopens })
    }

    /// Wraps a disk. Its files must be renamed and removed through the wrapper only.
    pub fn wrap(self: &Arc<Self>, inner: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(disk::CachedDisk { inner, cache: Arc::clone(self) })
    }

    /// Takes a descriptor for a connection, and closes files if no descriptor is left then.
    pub async fn lease(self: &Arc<Self>) -> Lease {
        self.registry().held_by_connections += 1;
        let lease = Lease(Arc::clone(self));
        if self.is_full() {
            let cache = Arc::clone(self);
            let closing = spawn::blocking("close files", move || cache.free_descriptor());
            // A hung disk must not stop the node from accepting connections.
            let _ = tokio::time::timeout(Duration::from_millis(DESCRIPTOR_WAIT_MS), closing).await;
        }
        lease
    }

    /// The files that have a descriptor.
    pub fn open_count(&self) -> usize {
        self.registry().open.len()
    }

    /// How often a file was opened again after the cache had closed it.
    pub fn reopens(&self) -> u64 {
        self.reopens.load(Ordering::Relaxed)
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock()
    }

    /// Whether files and connections use all descriptors of the budget.
    fn is_full(&self) -> bool {
        let mut registry = self.registry();
        let used = registry.open.len() + registry.closing + registry.held_by_connections;
        if used >= registry.budget {
            registry.budget =
                self.fixed_budget.unwrap_or_else(|| Shares::current().files_and_clients());
        }
        used >= registry.budget
    }

    /// Closes files until a descriptor is free, or no more can be closed.
    fn free_descriptor(&self) {
        while self.is_full() && self.close_batch() {}
    }

    /// Runs `open`. If the process is out of descriptors, this closes some files and tries once
    /// more.
    fn open_with_retry(
        &self,
        open: impl Fn() -> io::Result<Arc<dyn DiskFile>>,
    ) -> io::Result<Arc<dyn DiskFile>> {
        match open() {
            Err(error) if is_out_of_descriptors(&error) && self.close_batch() => open(),
            opened => opened,
        }
    }

    /// Closes a batch of files, which spreads the cost of choosing and syncing them. Returns
    /// whether any was closed.
    fn close_batch(&self) -> bool {
        let victims = self.registry().take_victims();
        let (dirty, clean): (Vec<_>, Vec<_>) = victims.iter().partition(|entry| entry.is_dirty());
        let closed = AtomicU64::new(0);
        let close = |entry: &Arc<Entry>| {
            closed.fetch_add(u64::from(entry.close(self)), Ordering::Relaxed);
        };
        clean.into_iter().for_each(close);
        // Concurrent syncs share the file system's journal commits.
        spawn::in_parallel("close files", CLOSE_THREADS, dirty, close);
        closed.into_inner() > 0
    }
}

impl Registry {
    /// Chooses the files to close: first those that need no sync, then the least recently used.
    fn take_victims(&mut self) -> Vec<Arc<Entry>> {
        let removed = self.open.values().filter(|entry| entry.is_removed()).count();
        let evicts_removed = removed > self.open.len() / 4;
        let rank = |entry: &Entry| match entry.is_removed() {
            true => evicts_removed.then(|| (false, entry.last_used(), entry.id)),
            false => Some((entry.is_dirty(), entry.last_used(), entry.id)),
        };
        let mut ranks: Vec<_> = self.open.values().filter_map(|entry| rank(entry)).collect();
        // Ranking visits every open file, so a sixteenth of them is closed at once to spread that
        // cost. The batch may exceed `CLOSE_BATCH_FILES_MAX` only if none of its files needs a
        // sync.
        let clean = ranks.iter().filter(|(is_dirty, ..)| !is_dirty).count();
        let count = (ranks.len() / 16).clamp(1, clean.max(CLOSE_BATCH_FILES_MAX));
        if count < ranks.len() {
            ranks.select_nth_unstable(count);
        }
        let victims = ranks.iter().take(count).filter_map(|(_, _, id)| self.open.remove(id));
        let victims: Vec<_> = victims.collect();
        self.closing += victims.len();
        victims
    }

    /// The entries of the file at `path`, or of the files below that directory.
    fn entries_at(&self, path: &Path) -> impl Iterator<Item = Arc<Entry>> {
        let key = sort_key(path);
        let from = self.by_name.range((key.clone(), 0)..);
        from.take_while(move |((name, _), _)| name.starts_with(&key))
            .map(|(_, entry)| Arc::clone(entry))
    }
}

/// A path's components, each followed by a zero, so that a directory's key is a prefix of the keys
/// of its files. Comparing paths would parse them each time.
fn sort_key(path: &Path) -> Vec<u8> {
    let mut key = Vec::with_capacity(path.as_os_str().len() + 2);
    for component in path {
        key.extend_from_slice(component.as_encoded_bytes());
        key.push(0);
    }
    key
}

fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}
