//! One file of the file cache, which closes idle files to save descriptors and reopens them on use.
//! An entry has the file's descriptor, its current name, and whether it needs a sync. The file's
//! *owner* is the code that opened it, and holds its `Handle`.

use super::{FileCache, sort_key};
use crate::env::disk::{Disk, DiskFile, FileIdentity, OpenMode};
use crate::env::sync::{Mutex, RwLock};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fmt, ops::Range};

pub(super) struct Entry {
    pub(super) id: u64,
    disk: Arc<dyn Disk>,
    /// The mode for reopening the file, which never creates or truncates it.
    mode: OpenMode,
    /// Locked for reading during every operation, so that none is in flight when the file is
    /// closed.
    file: RwLock<State>,
    /// The file's path, or `None` once it is removed. It is locked during a reopen or a rename.
    pub(super) name: Mutex<Option<Arc<Path>>>,
    /// Whether the file is removed, or is about to be.
    is_removed: AtomicBool,
    /// Whether the owner has dropped its handle. It changes only under the registry's lock.
    is_dropped: AtomicBool,
    /// When the file was last used, by the cache's `clock`. That clock ticks each time a file is
    /// opened.
    last_used: AtomicU64,
    /// How many writes have completed.
    writes: AtomicU64,
    /// How many of those writes a sync has covered.
    synced_writes: AtomicU64,
    /// The error of the sync that ran when the cache closed the file. The owner did not see that
    /// sync, so each of its later syncs returns this error.
    close_sync_error: OnceLock<(io::ErrorKind, String)>,
}

enum State {
    Open(Arc<dyn DiskFile>),
    /// The cache has closed the file. Its identity shows whether a reopen finds the same file.
    Closed(Option<FileIdentity>),
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Entry({})", self.id)
    }
}

fn removed_error() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the file was removed or replaced")
}

impl Entry {
    pub(super) fn is_dirty(&self) -> bool {
        self.synced_writes.load(Ordering::Acquire) < self.writes.load(Ordering::Acquire)
    }

    pub(super) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    pub(super) fn set_removed(&self, is_removed: bool) {
        self.is_removed.store(is_removed, Ordering::Relaxed);
    }

    pub(super) fn last_used(&self) -> u64 {
        self.last_used.load(Ordering::Relaxed)
    }

    fn touch(&self, cache: &FileCache) {
        self.last_used.store(cache.clock.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Runs `operation` on the file, which is reopened if necessary.
    pub(super) fn with<T>(
        self: &Arc<Self>,
        cache: &FileCache,
        operation: impl FnOnce(&dyn DiskFile) -> io::Result<T>,
    ) -> io::Result<T> {
        self.touch(cache);
        if let State::Open(file) = &*self.file.read() {
            return operation(&**file);
        }
        cache.free_descriptor();
        let mut state = self.file.write();
        let file = match &*state {
            State::Open(file) => Arc::clone(file),
            State::Closed(identity) => {
                let file = cache.open_with_retry(|| self.reopen(*identity))?;
                *state = State::Open(Arc::clone(&file));
                cache.clock.fetch_add(1, Ordering::Relaxed);
                cache.reopens.fetch_add(1, Ordering::Relaxed);
                self.register(cache);
                file
            }
        };
        // The lock is still held, so that the file is not closed again before its first use.
        operation(&*file)
    }

    fn reopen(&self, identity: Option<FileIdentity>) -> io::Result<Arc<dyn DiskFile>> {
        let name = self.name.lock();
        let file = self.disk.open(name.as_deref().ok_or_else(removed_error)?, self.mode)?;
        if file.identity()? == identity { Ok(file) } else { Err(removed_error()) }
    }

    /// Adds the entry to the cache's open files, unless its handle was dropped.
    fn register(self: &Arc<Self>, cache: &FileCache) {
        self.touch(cache);
        let mut registry = cache.registry();
        if !self.is_dropped.load(Ordering::Relaxed) {
            registry.open.insert(self.id, Arc::clone(self));
        }
    }

    /// Closes a file that was chosen for eviction, and returns whether it did. A file that must
    /// stay open is registered again.
    pub(super) fn close(self: &Arc<Self>, cache: &FileCache) -> bool {
        let is_closed = self.try_close();
        if !is_closed {
            self.register(cache);
        }
        cache.registry().closing -= 1;
        is_closed
    }

    fn try_close(&self) -> bool {
        let Some(mut state) = self.file.try_write() else { return false };
        let State::Open(file) = &*state else { return true };
        if !self.is_removed() && matches!(file.has_name(), Ok(false)) {
            // Another program removed the file, so it is kept open. The scrub, which checks stored
            // data in the background, can then restore it from this descriptor.
            self.set_removed(true);
            return false;
        }
        let Ok(identity) = file.identity() else { return false };
        if self.is_dirty()
            && let Err(error) = self.sync(&**file)
        {
            self.close_sync_error.get_or_init(|| (error.kind(), error.to_string()));
        }
        *state = State::Closed(identity);
        true
    }

    fn sync(&self, file: &dyn DiskFile) -> io::Result<()> {
        let writes = self.writes.load(Ordering::Acquire);
        let result = file.sync_data();
        self.synced_writes.fetch_max(writes, Ordering::AcqRel);
        result
    }
}

/// What the owner of a cached file holds.
#[derive(Debug)]
pub(super) struct Handle {
    entry: Arc<Entry>,
    cache: Arc<FileCache>,
}

impl Handle {
    pub(super) fn open(
        cache: &Arc<FileCache>,
        disk: &Arc<dyn Disk>,
        path: &Path,
        mode: OpenMode,
    ) -> io::Result<Self> {
        cache.free_descriptor();
        let file = cache.open_with_retry(|| disk.open(path, mode))?;
        let id = cache.clock.fetch_add(1, Ordering::Relaxed);
        let entry = Arc::new(Entry {
            id,
            disk: Arc::clone(disk),
            mode: if mode == OpenMode::Read { mode } else { OpenMode::Write },
            file: RwLock::new(State::Open(file)),
            name: Mutex::new(Some(path.into())),
            is_removed: AtomicBool::new(false),
            is_dropped: AtomicBool::new(false),
            last_used: AtomicU64::new(id),
            writes: AtomicU64::new(0),
            synced_writes: AtomicU64::new(0),
            close_sync_error: OnceLock::new(),
        });
        let mut registry = cache.registry();
        registry.by_name.insert((sort_key(path), id), Arc::clone(&entry));
        registry.open.insert(id, Arc::clone(&entry));
        Ok(Self { entry, cache: Arc::clone(cache) })
    }

    fn with<T>(&self, operation: impl FnOnce(&dyn DiskFile) -> io::Result<T>) -> io::Result<T> {
        self.entry.with(&self.cache, operation)
    }

    /// Runs an operation that writes, and marks the file as needing a sync.
    fn write_with(&self, change: impl FnOnce(&dyn DiskFile) -> io::Result<()>) -> io::Result<()> {
        self.with(|file| {
            let result = change(file);
            // The write is counted afterwards, so that a sync that began during it does not cover
            // it.
            self.entry.writes.fetch_add(1, Ordering::AcqRel);
            result
        })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut name = self.entry.name.lock();
        let mut registry = self.cache.registry();
        self.entry.is_dropped.store(true, Ordering::Relaxed);
        registry.open.remove(&self.entry.id);
        if let Some(name) = name.take() {
            registry.by_name.remove(&(sort_key(&name), self.entry.id));
        }
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would bypass the wrapped file")]
impl DiskFile for Handle {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.with(|file| file.read_at(buffer, position))
    }

    /// Returns `None` for a closed file, because reopening it may wait.
    fn read_resident_at(&self, buffer: &mut [u8], position: u64) -> Option<usize> {
        self.entry.touch(&self.cache);
        match &*self.entry.file.try_read()? {
            State::Open(file) => file.read_resident_at(buffer, position),
            State::Closed(_) => None,
        }
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_with(|file| file.write_all_at(bytes, position))
    }

    fn write_parts_at(&self, parts: &mut [io::IoSlice<'_>], position: u64) -> io::Result<()> {
        self.write_with(|file| file.write_parts_at(parts, position))
    }

    fn write_direct_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_with(|file| file.write_direct_at(bytes, position))
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        self.with(|file| file.reserve(bytes))
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.write_with(|file| file.set_len(length))
    }

    /// Returns `Ok` if the cache has closed the file and cannot reopen it. The owner's next
    /// `sync_data` tries to reopen it too, and decides whether that is an error.
    fn write_back(&self) -> io::Result<()> {
        self.with(|file| Ok(file.write_back())).unwrap_or(Ok(()))
    }

    /// Syncs the file. A closed file is reopened for this, because another handle may have written
    /// to it since it was closed.
    fn sync_data(&self) -> io::Result<()> {
        let synced = self.with(|file| Ok(self.entry.sync(file)));
        if let Some((kind, message)) = self.entry.close_sync_error.get() {
            return Err(io::Error::new(*kind, message.clone()));
        }
        match synced {
            // The file is gone, but it was synced when it was closed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            synced => synced?,
        }
    }

    fn len(&self) -> io::Result<u64> {
        self.with(|file| file.len())
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.with(|file| file.is_empty())
    }

    fn has_descriptor(&self) -> bool {
        self.entry.file.try_read().is_some_and(|state| matches!(*state, State::Open(_)))
    }

    fn has_name(&self) -> io::Result<bool> {
        self.with(|file| file.has_name())
    }

    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        self.with(|file| file.identity())
    }

    fn preallocate(&self, bytes: Range<u64>) {
        let _ = self.with(|file| {
            file.preallocate(bytes);
            Ok(())
        });
    }

    fn release_pages(&self, bytes: Range<u64>) {
        let _ = self.with(|file| {
            file.release_pages(bytes);
            Ok(())
        });
    }
}
