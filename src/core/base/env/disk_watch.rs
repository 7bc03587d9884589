//! A disk wrapper that shows how long operations take, including those that never return.

use super::disk::{DirEntry, Disk, DiskFile, DiskSpace, FileIdentity, OpenMode};
use super::running::RunningInstant;
use super::sync::Mutex;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Tracks the running and the finished operations of one disk.
#[derive(Debug, Default)]
pub struct Activity(Mutex<Operations>, Option<Arc<dyn SyncObserver>>);

/// Receives the duration of each sync.
pub trait SyncObserver: std::fmt::Debug + Send + Sync {
    /// `scope` is `file`, `directory` or `write_back`.
    fn observe(&self, scope: &'static str, elapsed: Duration);
}

#[derive(Debug, Default)]
struct Operations {
    /// The start times of the running operations, at most one per thread.
    in_flight: Vec<RunningInstant>,
    /// The totals of the operations that have finished since the previous sample.
    finished: Sample,
}

/// What a disk did since the previous sample.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// The longest operation, finished or not.
    pub slowest: Duration,
    /// Whether an operation failed for lack of space or quota.
    pub out_of_space: bool,
    /// The number of syncs that finished.
    pub syncs: u32,
    /// The total duration of those syncs.
    pub sync_time: Duration,
}

impl Activity {
    pub fn with_sync_observer(observer: Arc<dyn SyncObserver>) -> Self {
        Self(Mutex::default(), Some(observer))
    }

    /// Wraps a disk so that its operations are recorded here.
    pub fn watch(self: &Arc<Self>, inner: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(Tracked { inner, activity: Arc::clone(self) })
    }

    pub fn take_sample(&self) -> Sample {
        let mut operations = self.0.lock();
        let oldest =
            operations.in_flight.iter().map(RunningInstant::elapsed).max().unwrap_or_default();
        let finished = std::mem::take(&mut operations.finished);
        Sample { slowest: finished.slowest.max(oldest), ..finished }
    }

    fn track_sync<T>(
        &self,
        scope: &'static str,
        sync: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let start = RunningInstant::now();
        let result = self.track(sync);
        if let Some(observer) = &self.1 {
            observer.observe(scope, start.elapsed());
        }
        let finished = &mut self.0.lock().finished;
        finished.syncs = finished.syncs.saturating_add(1);
        finished.sync_time += start.elapsed();
        result
    }

    fn track<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        let start = RunningInstant::now();
        self.0.lock().in_flight.push(start);
        let result = operation();
        let Operations { in_flight, finished } = &mut *self.0.lock();
        if let Some(index) = in_flight.iter().position(|other| *other == start) {
            in_flight.swap_remove(index);
        }
        finished.slowest = finished.slowest.max(start.elapsed());
        finished.out_of_space |=
            result.as_ref().is_err_and(|error| matches!(error.kind(), StorageFull | QuotaExceeded));
        result
    }
}

/// A disk or file whose operations are recorded in `activity`.
#[derive(Debug)]
struct Tracked<T: ?Sized> {
    inner: Arc<T>,
    activity: Arc<Activity>,
}

#[warn(clippy::missing_trait_methods, reason = "a default would bypass the wrapped disk")]
impl Disk for Tracked<dyn Disk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let inner = self.activity.track(|| self.inner.open(path, mode))?;
        Ok(Arc::new(Tracked { inner, activity: Arc::clone(&self.activity) }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.activity.track(|| self.inner.create_dir_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.activity.track(|| self.inner.list(path))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.activity.track(|| self.inner.exists(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.activity.track_sync("directory", || self.inner.sync_dir(path))
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.activity.track(|| self.inner.space(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.activity.track(|| self.inner.rename(from, to))
    }

    // Freeing much data takes long on a healthy disk too, so removals are not tracked.
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would bypass the wrapped file")]
impl DiskFile for Tracked<dyn DiskFile> {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.activity.track(|| self.inner.read_at(buffer, position))
    }

    fn read_resident_at(&self, buffer: &mut [u8], position: u64) -> Option<usize> {
        self.inner.read_resident_at(buffer, position)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.activity.track(|| self.inner.write_all_at(bytes, position))
    }

    fn write_parts_at(&self, parts: &mut [io::IoSlice<'_>], position: u64) -> io::Result<()> {
        self.activity.track(|| self.inner.write_parts_at(parts, position))
    }

    fn write_direct_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.activity.track(|| self.inner.write_direct_at(bytes, position))
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        // The result is wrapped in `Ok` to hide it from `track`. A failed reservation must not
        // count as a full disk, because a write needs less space and may still succeed.
        self.activity.track(|| Ok(self.inner.reserve(bytes)))?
    }

    fn write_back(&self) -> io::Result<()> {
        self.activity.track_sync("write_back", || self.inner.write_back())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.activity.track_sync("file", || self.inner.sync_data())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.activity.track(|| self.inner.set_len(length))
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.inner.is_empty()
    }

    fn has_descriptor(&self) -> bool {
        self.inner.has_descriptor()
    }

    fn has_name(&self) -> io::Result<bool> {
        self.inner.has_name()
    }

    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        self.inner.identity()
    }

    fn preallocate(&self, bytes: Range<u64>) {
        self.inner.preallocate(bytes);
    }

    fn release_pages(&self, bytes: Range<u64>) {
        self.inner.release_pages(bytes);
    }
}
