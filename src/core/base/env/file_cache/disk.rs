//! The `Disk` of the file cache, which closes idle files to save descriptors and reopens them by
//! path. It therefore updates the paths of the cached files on every rename and removal.

use super::entry::Handle;
use super::{FileCache, sort_key};
use crate::env::disk::{DirEntry, Disk, DiskFile, DiskSpace, OpenMode};
use crate::ordered::SortDyn as _;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Wraps the disk `inner`, and opens its files through `cache`.
#[derive(Debug)]
pub(super) struct CachedDisk {
    pub(super) inner: Arc<dyn Disk>,
    pub(super) cache: Arc<FileCache>,
}

impl CachedDisk {
    /// Runs `change`, which removes what is at `target` and may move `source` there, and updates
    /// the names of the cached files to match.
    fn replace(
        &self,
        target: &Path,
        source: Option<&Path>,
        change: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let replaced: Vec<_> = self.cache.registry().entries_at(target).collect();
        for entry in &replaced {
            // The file is opened now and kept open, because it may still have readers and cannot be
            // reopened once it has no name.
            entry.set_removed(true);
            let _ = entry.with(&self.cache, |_| Ok(()));
        }
        let mut entries = replaced.clone();
        if let Some(source) = source {
            entries.extend(self.cache.registry().entries_at(source));
        }
        entries.sort_dyn_by_key(|entry| entry.id);
        entries.dedup_by_key(|entry| entry.id);
        let mut names: Vec<_> = entries.iter().map(|entry| (entry, entry.name.lock())).collect();
        if let Err(error) = change() {
            replaced.iter().for_each(|entry| entry.set_removed(false));
            return Err(error);
        }
        let mut registry = self.cache.registry();
        for (entry, name) in &mut names {
            let Some(old) = name.take() else { continue };
            **name = match source.and_then(|source| old.strip_prefix(source).ok()) {
                Some(suffix) => Some(Arc::from(target.iter().chain(suffix).collect::<PathBuf>())),
                None if old.starts_with(target) => None,
                // Another thread has renamed this file since its entry was looked up.
                None => Some(Arc::clone(&old)),
            };
            entry.set_removed(name.is_none());
            registry.by_name.remove(&(sort_key(&old), entry.id));
            if let Some(new) = &**name {
                registry.by_name.insert((sort_key(new), entry.id), Arc::clone(entry));
            }
        }
        Ok(())
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would bypass the wrapped disk")]
impl Disk for CachedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Handle::open(&self.cache, &self.inner, path, mode)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.replace(to, Some(from), || self.inner.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.replace(path, None, || self.inner.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.replace(path, None, || self.inner.remove_dir_all(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner.exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.inner.space(path)
    }
}
