//! The files of a backup in a local directory, which one command locks at a time.

use super::Error;
use super::format::layout::{LOCK, PENDING, RECORDS, SNAPSHOTS, TEMPORARY, is_chunk, is_manifest};
use crate::limits::MANIFEST_BYTES_MAX;
use bytes::Bytes;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::env::lock::{self, FileLock, LockOutcome};
use purlin_base::env::privacy;
use purlin_base::types::TopicId;
use rustix::fs::{Mode, OFlags};
use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Directory {
    pub(super) disk: Arc<dyn Disk>,
    root: PathBuf,
    _lock: Option<FileLock>,
}

impl Directory {
    pub(super) fn new(disk: Arc<dyn Disk>, root: &Path) -> Self {
        Self { disk, root: root.to_owned(), _lock: None }
    }

    /// Locks the directory until this value is dropped. Fails if another command has the lock.
    pub(super) fn lock(&mut self) -> Result<(), Error> {
        let path = self.root.join(LOCK);
        match lock::hold(&path).map_err(Error::io(&path))? {
            LockOutcome::Held(lock) => self._lock = Some(lock),
            LockOutcome::HeldByOther(holder) => {
                return Err(Error::Locked { path: self.root.clone(), holder });
            }
        }
        Ok(())
    }

    /// Creates the directory if it is missing, and tells whether it holds no data.
    pub(super) fn create(&self) -> io::Result<bool> {
        self.disk.create_dir_all(&self.root)?;
        let is_unused = |name: &str| [LOCK, TEMPORARY, "lost+found"].contains(&name);
        Ok(self.disk.list(&self.root)?.iter().all(|entry| is_unused(&entry.name)))
    }

    /// Keeps other users out of a directory that is known to hold only a backup.
    pub(super) fn restrict_permissions(&self) {
        privacy::close_with_entries(&self.root, &[]);
    }

    /// Reads a whole file, unless it is larger than a manifest may be.
    pub(super) fn read(&self, path: &Path) -> io::Result<Bytes> {
        let file = self.disk.open(path, OpenMode::Read)?;
        let length = file.len()?;
        if length > MANIFEST_BYTES_MAX {
            return Err(ErrorKind::FileTooLarge.into());
        }
        let mut bytes = vec![0; length as usize];
        let count = file.read_at(&mut bytes, 0)?;
        bytes.truncate(count);
        Ok(bytes.into())
    }

    /// Replaces a file durably, by a rename. With `is_private`, only its owner can read it.
    pub(super) fn replace(&self, path: &Path, bytes: &[u8], is_private: bool) -> io::Result<()> {
        let temporary = self.root.join(TEMPORARY);
        if is_private {
            self.remove(&temporary)?;
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            rustix::fs::open(&temporary, flags, Mode::RUSR | Mode::WUSR)?;
        }
        let file = self.disk.open(&temporary, OpenMode::CreateOrTruncate)?;
        file.write_all_at(bytes, 0)?;
        file.sync_data()?;
        self.disk.rename(&temporary, path)?;
        self.disk.sync_dir(path.parent().unwrap_or(&self.root))
    }

    /// Durably creates the directories of the manifests, and those of these topics.
    pub(super) fn prepare(&self, topics: impl Iterator<Item = PathBuf>) -> Result<(), Error> {
        let records = self.root.join(RECORDS);
        let snapshots = self.root.join(SNAPSHOTS);
        for path in [records.clone(), snapshots].into_iter().chain(topics) {
            self.disk.create_dir_all(&path).map_err(Error::io(&path))?;
        }
        self.disk.sync_dir(&records).map_err(Error::io(&records))?;
        // The error is ignored, because the parent directory may be unreadable, and file systems
        // persist a new directory along with its content anyway.
        let _ = self.disk.sync_dir(&self.root.join(".."));
        self.disk.sync_dir(&self.root).map_err(Error::io(&self.root))
    }

    /// Removes `pending`, the file from which an interrupted backup resumes, and the manifests and
    /// record files (chunks) that are not in `needed`.
    pub(super) fn sweep(&self, needed: &HashSet<PathBuf>) -> Result<(), Error> {
        let pending = self.root.join(PENDING);
        self.remove(&pending).map_err(Error::io(&pending))?;
        self.remove_unneeded(&self.root.join(SNAPSHOTS), is_manifest, needed)?;
        let records = self.root.join(RECORDS);
        for entry in self.disk.list(&records).map_err(Error::io(&records))? {
            let dir = records.join(&entry.name);
            if entry.is_dir
                && TopicId::parse(&entry.name).is_some()
                && self.remove_unneeded(&dir, is_chunk, needed)? == 0
            {
                self.disk.remove_dir_all(&dir).map_err(Error::io(&dir))?;
            }
        }
        Ok(())
    }

    /// Removes the backup's files that are not `needed`, and returns how many entries are left.
    fn remove_unneeded(
        &self,
        dir: &Path,
        is_ours: fn(&str) -> bool,
        needed: &HashSet<PathBuf>,
    ) -> Result<usize, Error> {
        let mut left = 0;
        for entry in self.disk.list(dir).map_err(Error::io(dir))? {
            let path = dir.join(&entry.name);
            if entry.is_dir || !is_ours(&entry.name) || needed.contains(&path) {
                left += 1;
            } else {
                self.remove(&path).map_err(Error::io(&path))?;
            }
        }
        Ok(left)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match self.disk.remove_file(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// The size of a file, or `None` if it cannot be opened.
    pub(super) fn size(&self, path: &Path) -> Option<u64> {
        self.disk.open(path, OpenMode::Read).and_then(|file| file.len()).ok()
    }
}
