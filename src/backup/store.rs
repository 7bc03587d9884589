//! The backup directory: its lock, its manifests, and the removal of unreferenced files.
//!
//! Invariant: a file is durable before a manifest names it, and is removed only after no manifest
//! does. A manifest is replaced by a rename.

use super::Error;
use super::format::{self, Chunk, Index, IndexEntry, Snapshot};
use crate::env::disk::{Disk, OpenMode, RealDisk};
use crate::env::lock::{self, FileLock, LockOutcome};
use crate::limits::backup::MANIFEST_BYTES_MAX;
use crate::types::TopicId;
use rustix::fs::{Mode, OFlags};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const INDEX: &str = "index";
const PENDING: &str = "pending";
const LOCK: &str = "lock";
const TEMPORARY: &str = "manifest.tmp";
const SNAPSHOTS: &str = "snapshots";
const RECORDS: &str = "records";

/// A backup directory that no other command uses.
#[derive(Debug)]
pub(crate) struct Store {
    pub(super) disk: Arc<dyn Disk>,
    root: PathBuf,
    _lock: Option<FileLock>,
}

impl Store {
    /// Opens a directory for a backup. It must be new, empty, or hold a backup.
    pub(crate) fn for_writing(root: &Path) -> Result<Self, Error> {
        let mut store = Self::unlocked(Arc::new(RealDisk), root);
        store.disk.create_dir_all(root).map_err(Error::io(root))?;
        let entries = store.disk.list(root).map_err(Error::io(root))?;
        let is_unused = |name: &str| [LOCK, TEMPORARY, "lost+found"].contains(&name);
        if !store.exists(INDEX)? && !entries.iter().all(|entry| is_unused(&entry.name)) {
            return Err(Error::refused(
                format!("{} is not empty, and has no backup index", root.display()),
                "a new or empty directory",
            ));
        }
        store._lock = Some(hold(root)?);
        Ok(store)
    }

    /// Opens an existing backup, which may be on read-only storage.
    pub(crate) fn for_reading(root: &Path) -> Result<Self, Error> {
        let mut store = Self::unlocked(Arc::new(RealDisk), root);
        if !store.exists(INDEX)? && !store.exists(SNAPSHOTS)? {
            return Err(Error::refused(
                format!("there is no backup in {}", root.display()),
                "the directory that `purlin cluster backup` wrote",
            ));
        }
        let read_only = [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem];
        store._lock = match hold(root) {
            // Files are immutable and checksummed, so a concurrent backup can only cause an error.
            Err(Error::Io { source, .. }) if read_only.contains(&source.kind()) => None,
            held => Some(held?),
        };
        Ok(store)
    }

    pub(super) fn unlocked(disk: Arc<dyn Disk>, root: &Path) -> Self {
        Self { disk, root: root.to_owned(), _lock: None }
    }

    fn exists(&self, name: &str) -> Result<bool, Error> {
        let path = self.root.join(name);
        self.disk.exists(&path).map_err(Error::io(&path))
    }

    fn snapshot_path(&self, number: u32) -> PathBuf {
        self.root.join(SNAPSHOTS).join(format!("{number:06}"))
    }

    fn topic_path(&self, topic: TopicId) -> PathBuf {
        self.root.join(RECORDS).join(topic.to_string())
    }

    pub(super) fn chunk_path(&self, topic: TopicId, partition: i32, chunk: &Chunk) -> PathBuf {
        let name = format!("{partition}-{:020}-{:08x}.log", chunk.first.0, chunk.id);
        self.topic_path(topic).join(name)
    }

    fn read<T: DeserializeOwned>(&self, path: &Path) -> Result<T, Error> {
        let file = self.disk.open(path, OpenMode::Read).map_err(Error::reading(path))?;
        let length = file.len().map_err(Error::io(path))?;
        if length > MANIFEST_BYTES_MAX {
            return Err(Error::corrupt(path, "the file is too large"));
        }
        let mut bytes = vec![0; length as usize];
        let count = file.read_at(&mut bytes, 0).map_err(Error::io(path))?;
        format::decode(&bytes[..count], path)
    }

    /// A snapshot with password hashes is readable by its owner only.
    fn write_snapshot(&self, path: &Path, snapshot: &Snapshot) -> Result<(), Error> {
        if !snapshot.access.credentials.is_empty() {
            let temporary = self.root.join(TEMPORARY);
            self.remove(&temporary)?;
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            let created = rustix::fs::open(&temporary, flags, Mode::RUSR | Mode::WUSR);
            created.map_err(io::Error::from).map_err(Error::io(&temporary))?;
        }
        self.write(path, snapshot)
    }

    fn write(&self, path: &Path, manifest: &impl Serialize) -> Result<(), Error> {
        let (bytes, temporary) = (format::encode(manifest), self.root.join(TEMPORARY));
        let write = || {
            if bytes.len() as u64 > MANIFEST_BYTES_MAX {
                return Err(ErrorKind::FileTooLarge.into());
            }
            let file = self.disk.open(&temporary, OpenMode::CreateOrTruncate)?;
            file.write_all_at(&bytes, 0)?;
            file.sync_data()?;
            self.disk.rename(&temporary, path)?;
            self.disk.sync_dir(path.parent().unwrap_or(&self.root))
        };
        write().map_err(Error::io(path))
    }

    pub(super) fn index(&self) -> Result<Index, Error> {
        self.read(&self.root.join(INDEX))
    }

    /// The index of this cluster's backup, which is started if the directory has none.
    pub(super) fn index_for(&self, cluster: &str) -> Result<Index, Error> {
        if !self.exists(INDEX)? {
            let index = Index { cluster: cluster.to_owned(), snapshots: Vec::new() };
            self.write(&self.root.join(INDEX), &index)?;
            let parent = self.root.join("..");
            // The parent may be unreadable; file systems persist a new directory with its content.
            let _ = self.disk.sync_dir(&parent);
        }
        let index = self.index()?;
        if index.cluster != cluster {
            return Err(Error::refused(
                format!(
                    "{} holds a backup of cluster {}, but this is cluster {cluster}",
                    self.root.display(),
                    index.cluster
                ),
                "another directory, or another --bootstrap",
            ));
        }
        Ok(index)
    }

    fn snapshot_by_number(&self, number: u32) -> Result<Snapshot, Error> {
        let path = self.snapshot_path(number);
        let snapshot: Snapshot = self.read(&path)?;
        snapshot.check(&path)?;
        if snapshot.number != number || !snapshot.is_complete() {
            return Err(Error::corrupt(&path, "the file holds another or an incomplete snapshot"));
        }
        Ok(snapshot)
    }

    pub(super) fn snapshot(&self, entry: &IndexEntry) -> Result<Snapshot, Error> {
        let snapshot = self.snapshot_by_number(entry.number)?;
        if snapshot.id != entry.id {
            let path = self.snapshot_path(entry.number);
            return Err(Error::corrupt(&path, "the file belongs to another backup"));
        }
        Ok(snapshot)
    }

    /// The snapshot with this number, or the newest. A number works without the index.
    pub(super) fn select(&self, number: Option<u32>) -> Result<Snapshot, Error> {
        let index = match (self.index(), number) {
            (Err(Error::Corrupt { .. }), Some(number)) => return self.snapshot_by_number(number),
            (index, _) => index?,
        };
        let root = self.root.display();
        let (Some(oldest), Some(newest)) = (index.snapshots.first(), index.snapshots.last()) else {
            return Err(Error::refused(
                format!("the backup in {root} is incomplete: no run has finished"),
                format!("purlin cluster backup {root}, to resume it"),
            ));
        };
        let number = number.unwrap_or(newest.number);
        match index.snapshots.iter().find(|entry| entry.number == number) {
            Some(entry) => self.snapshot(entry),
            None => Err(Error::refused(
                format!("{root} has no snapshot {number}"),
                format!("a --snapshot from {} to {}", oldest.number, newest.number),
            )),
        }
    }

    /// The checkpoint of a run that did not finish. An unreadable one only costs its progress.
    pub(super) fn pending(&self, index: &Index) -> Option<Snapshot> {
        let path = self.root.join(PENDING);
        let pending: Snapshot = self.read(&path).ok()?;
        let is_newer = index.snapshots.last().is_none_or(|last| last.number < pending.number);
        (is_newer && pending.cluster == index.cluster && pending.check(&path).is_ok())
            .then_some(pending)
    }

    pub(super) fn checkpoint(&self, snapshot: &Snapshot) -> Result<(), Error> {
        self.write_snapshot(&self.root.join(PENDING), snapshot)
    }

    /// Durably creates the directories that the snapshot's files go to.
    pub(super) fn prepare(&self, snapshot: &Snapshot) -> Result<(), Error> {
        let (records, snapshots) = (self.root.join(RECORDS), self.root.join(SNAPSHOTS));
        let topics = snapshot.topics.iter().map(|topic| self.topic_path(topic.id));
        for path in [records.clone(), snapshots].into_iter().chain(topics) {
            self.disk.create_dir_all(&path).map_err(Error::io(&path))?;
        }
        self.disk.sync_dir(&records).map_err(Error::io(&records))?;
        self.disk.sync_dir(&self.root).map_err(Error::io(&self.root))
    }

    /// Adds a complete snapshot to the index, and drops all but the newest `keep`.
    pub(super) fn commit(
        &self,
        index: &mut Index,
        snapshot: &Snapshot,
        keep: Option<usize>,
    ) -> Result<(), Error> {
        let path = self.snapshot_path(snapshot.number);
        snapshot.check(&path)?;
        self.write_snapshot(&path, snapshot)?;
        index.snapshots.push(IndexEntry { number: snapshot.number, id: snapshot.id.clone() });
        let excess = keep.map_or(0, |keep| index.snapshots.len().saturating_sub(keep));
        index.snapshots.drain(..excess);
        self.write(&self.root.join(INDEX), index)
    }

    /// Removes the checkpoint, and the files that no snapshot of the index needs.
    pub(super) fn sweep(&self, index: &Index) -> Result<(), Error> {
        self.remove(&self.root.join(PENDING))?;
        let mut needed = HashSet::new();
        for entry in &index.snapshots {
            needed.insert(self.snapshot_path(entry.number));
            for (topic, number, partition) in self.snapshot(entry)?.partitions() {
                let paths = partition.chunks.iter();
                needed.extend(paths.map(|chunk| self.chunk_path(topic.id, number, chunk)));
            }
        }
        let is_manifest = |name: &str| name.parse::<u32>().is_ok();
        self.remove_unneeded(&self.root.join(SNAPSHOTS), is_manifest, &needed)?;
        let records = self.root.join(RECORDS);
        for entry in self.disk.list(&records).map_err(Error::io(&records))? {
            let dir = records.join(&entry.name);
            if entry.is_dir
                && TopicId::parse(&entry.name).is_some()
                && self.remove_unneeded(&dir, |name| name.ends_with(".log"), &needed)? == 0
            {
                self.disk.remove_dir_all(&dir).map_err(Error::io(&dir))?;
            }
        }
        Ok(())
    }

    /// Returns how many entries are left.
    fn remove_unneeded(
        &self,
        dir: &Path,
        is_ours: impl Fn(&str) -> bool,
        needed: &HashSet<PathBuf>,
    ) -> Result<usize, Error> {
        let mut left = 0;
        for entry in self.disk.list(dir).map_err(Error::io(dir))? {
            let path = dir.join(&entry.name);
            if entry.is_dir || !is_ours(&entry.name) || needed.contains(&path) {
                left += 1;
            } else {
                self.remove(&path)?;
            }
        }
        Ok(left)
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        let ignore_missing = |error: io::Error| {
            if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) }
        };
        self.disk.remove_file(path).or_else(ignore_missing).map_err(Error::io(path))
    }

    /// Whether the chunk's file exists with the right size. Its content is not read.
    pub(super) fn has_chunk(&self, topic: TopicId, partition: i32, chunk: &Chunk) -> bool {
        let file = self.disk.open(&self.chunk_path(topic, partition, chunk), OpenMode::Read);
        file.and_then(|file| file.len()).is_ok_and(|length| length == chunk.bytes)
    }
}

fn hold(root: &Path) -> Result<FileLock, Error> {
    let path = root.join(LOCK);
    match lock::hold(&path).map_err(Error::io(&path))? {
        LockOutcome::Held(lock) => Ok(lock),
        LockOutcome::HeldByOther(holder) => Err(Error::Locked { path: root.to_owned(), holder }),
    }
}
