//! The manifests of a backup, in a directory or a bucket.
//!
//! A backup consists of numbered *snapshots* of a cluster, whose records are in files called
//! *chunks*. There are three kinds of *manifests*. The index lists the snapshots. Each snapshot has
//! a file that describes it. The *checkpoint* describes a snapshot that is still being taken.
//!
//! Invariant: a file is durable before a manifest names it, and is removed only after no manifest
//! does. A manifest is replaced atomically.

use super::Error;
use super::directory::Directory;
use super::format::layout::{INDEX, PENDING, RECORDS, SNAPSHOTS};
use super::format::{self, Chunk, Index, IndexEntry, Snapshot};
use super::remote::Remote;
use crate::limits::MANIFEST_BYTES_MAX;
use purlin_base::env::disk::{Disk, RealDisk};
use purlin_base::types::TopicId;
use purlin_base::types::text::shell_word;
use purlin_bucket::{Bucket, ConnectOptions, Location};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where the files are.
#[derive(Debug)]
pub(super) enum Files {
    Directory(Directory),
    Remote(Remote),
}

/// A backup. Call [`Store::open_for_reading`] or [`Store::open_for_writing`] first.
#[derive(Debug)]
pub struct Store {
    pub(super) files: Files,
    /// The backup's directory, or its bucket's URL in the form of a path.
    root: PathBuf,
}

impl Store {
    /// The backup at `location`. It touches no file, but fails for a bucket without credentials.
    pub fn at(location: &Location, options: ConnectOptions) -> Result<Self, Error> {
        let url = match location {
            Location::Directory(root) => return Ok(Self::on_disk(Arc::new(RealDisk), root)),
            Location::Bucket(url) => url,
        };
        let next = "the variables and --instance-credentials in docs/operating/BACKUP.md#buckets";
        let bucket = Bucket::connect(url, options);
        let bucket = bucket.map_err(|cause| Error::refused(format!("{url}: {cause}"), next))?;
        Ok(Self::in_bucket(bucket, Path::new(&url.to_string())))
    }

    pub(super) fn on_disk(disk: Arc<dyn Disk>, root: &Path) -> Self {
        Self { files: Files::Directory(Directory::new(disk, root)), root: root.to_owned() }
    }

    pub(super) fn in_bucket(bucket: Bucket, url: &Path) -> Self {
        Self { files: Files::Remote(Remote::new(bucket, url)), root: url.to_owned() }
    }

    /// Locks the backup for a run, which is one execution of the backup command. The location must
    /// be new, empty, or hold a backup.
    pub async fn open_for_writing(&mut self) -> Result<(), Error> {
        let is_unused = match &self.files {
            Files::Directory(directory) => directory.create(),
            Files::Remote(remote) => remote.is_unused().await,
        };
        if !is_unused.map_err(Error::io(&self.root))? && !self.exists(INDEX).await? {
            return Err(Error::refused(
                format!("{} is not empty, and has no backup index", self.root.display()),
                "a new or empty directory",
            ));
        }
        match &mut self.files {
            Files::Directory(directory) => {
                directory.lock().map(|()| directory.restrict_permissions())
            }
            Files::Remote(remote) => remote.lock().await,
        }
    }

    /// Opens an existing backup. A bucket or read-only storage is not locked, so a backup that runs
    /// meanwhile may delete files that this reader needs. The read then fails, but cannot return
    /// wrong records, because the files are immutable and have checksums.
    pub async fn open_for_reading(&mut self) -> Result<(), Error> {
        if !self.exists(INDEX).await? && !self.exists(SNAPSHOTS).await? {
            return Err(Error::refused(
                format!("there is no backup in {}", self.root.display()),
                "the directory or URL that `purlin cluster backup` wrote, or a cluster's \
                 purlin.remote.url",
            ));
        }
        let Files::Directory(directory) = &mut self.files else { return Ok(()) };
        let read_only = [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem];
        match directory.lock() {
            Err(Error::Io { source, .. }) if read_only.contains(&source.kind()) => Ok(()),
            locked => locked,
        }
    }

    /// Releases the lock. In a bucket the lock is a lease, and without this call the next run would
    /// have to wait until it expires.
    pub async fn close(self) {
        if let Files::Remote(remote) = self.files {
            remote.unlock().await;
        }
    }

    async fn exists(&self, name: &str) -> Result<bool, Error> {
        let path = self.root.join(name);
        let exists = match &self.files {
            Files::Directory(directory) => directory.disk.exists(&path),
            Files::Remote(remote) => remote.exists(name).await,
        };
        exists.map_err(Error::io(&path))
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

    async fn read<T: DeserializeOwned>(&self, path: &Path) -> Result<T, Error> {
        let bytes = match &self.files {
            Files::Directory(directory) => directory.read(path),
            Files::Remote(remote) => remote.read(path).await,
        };
        format::decode(&bytes.map_err(Error::reading(path))?, path)
    }

    /// Writes a snapshot's manifest. In a directory, only the owner can read a manifest that has
    /// password hashes.
    async fn write_snapshot(&self, path: &Path, snapshot: &Snapshot) -> Result<(), Error> {
        self.write(path, snapshot, !snapshot.access.credentials.is_empty()).await
    }

    /// Replaces a manifest. If `private` is set, only the owner can read it in a directory.
    async fn write(&self, path: &Path, value: &impl Serialize, private: bool) -> Result<(), Error> {
        let bytes = format::encode(value);
        if bytes.len() as u64 > MANIFEST_BYTES_MAX {
            return Err(Error::io(path)(ErrorKind::FileTooLarge.into()));
        }
        match &self.files {
            Files::Directory(directory) => {
                directory.replace(path, &bytes, private).map_err(Error::io(path))
            }
            Files::Remote(remote) => remote.replace(path, bytes.into()).await,
        }
    }

    pub(super) async fn index(&self) -> Result<Index, Error> {
        self.read(&self.root.join(INDEX)).await
    }

    /// Reads the index, or creates an empty one if there is none. Fails if the backup belongs to
    /// another cluster.
    pub(super) async fn read_or_create_index(&self, cluster: &str) -> Result<Index, Error> {
        if !self.exists(INDEX).await? {
            let index = Index { cluster: cluster.to_owned(), snapshots: Vec::new() };
            self.write(&self.root.join(INDEX), &index, false).await?;
        }
        let index = self.index().await?;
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

    async fn snapshot_by_number(&self, number: u32) -> Result<Snapshot, Error> {
        let path = self.snapshot_path(number);
        let snapshot: Snapshot = self.read(&path).await?;
        snapshot.check(&path)?;
        if snapshot.number != number || !snapshot.is_complete() {
            return Err(Error::corrupt(&path, "the file holds another or an incomplete snapshot"));
        }
        Ok(snapshot)
    }

    /// Reads the snapshot that an entry of the index names, and checks that their ids match.
    pub(super) async fn snapshot(&self, entry: &IndexEntry) -> Result<Snapshot, Error> {
        let snapshot = self.snapshot_by_number(entry.number).await?;
        if snapshot.id != entry.id {
            let path = self.snapshot_path(entry.number);
            return Err(Error::corrupt(&path, "the file belongs to another backup"));
        }
        Ok(snapshot)
    }

    /// The snapshot with this number, or the newest. A snapshot that is given by number can be read
    /// even if the index is corrupt.
    pub(super) async fn select(&self, number: Option<u32>) -> Result<Snapshot, Error> {
        let index = match (self.index().await, number) {
            (Err(Error::Corrupt { .. }), Some(number)) => {
                return self.snapshot_by_number(number).await;
            }
            (index, _) => index?,
        };
        let root = self.root.display();
        let (Some(oldest), Some(newest)) = (index.snapshots.first(), index.snapshots.last()) else {
            return Err(Error::refused(
                format!("the backup in {root} is incomplete: no run has finished"),
                format!("purlin cluster backup {}, to resume it", shell_word(&root)),
            ));
        };
        let number = number.unwrap_or(newest.number);
        match index.snapshots.iter().find(|entry| entry.number == number) {
            Some(entry) => self.snapshot(entry).await,
            None => Err(Error::refused(
                format!("{root} has no snapshot {number}"),
                format!("a --snapshot from {} to {}", oldest.number, newest.number),
            )),
        }
    }

    /// The checkpoint of a run that did not finish. An unreadable checkpoint is ignored, which only
    /// makes the next run copy those records again.
    pub(super) async fn pending(&self, index: &Index) -> Option<Snapshot> {
        let path = self.root.join(PENDING);
        let pending: Snapshot = self.read(&path).await.ok()?;
        let is_newer = index.snapshots.last().is_none_or(|last| last.number < pending.number);
        (is_newer && pending.cluster == index.cluster && pending.check(&path).is_ok())
            .then_some(pending)
    }

    /// Saves an unfinished snapshot as the checkpoint, from which a later run can resume.
    pub(super) async fn checkpoint(&self, snapshot: &Snapshot) -> Result<(), Error> {
        self.write_snapshot(&self.root.join(PENDING), snapshot).await
    }

    /// Durably creates the directories that the snapshot's files go to.
    pub(super) fn prepare(&self, snapshot: &Snapshot) -> Result<(), Error> {
        let Files::Directory(directory) = &self.files else { return Ok(()) };
        directory.prepare(snapshot.topics.iter().map(|topic| self.topic_path(topic.id)))
    }

    /// Adds a complete snapshot to the index, and drops all but the newest `keep`.
    pub(super) async fn commit(
        &self,
        index: &mut Index,
        snapshot: &Snapshot,
        keep: Option<usize>,
    ) -> Result<(), Error> {
        let path = self.snapshot_path(snapshot.number);
        snapshot.check(&path)?;
        self.write_snapshot(&path, snapshot).await?;
        index.snapshots.push(IndexEntry { number: snapshot.number, id: snapshot.id.clone() });
        let excess = keep.map_or(0, |keep| index.snapshots.len().saturating_sub(keep));
        index.snapshots.drain(..excess);
        self.write(&self.root.join(INDEX), index, false).await
    }

    /// Removes the checkpoint, and the files that no snapshot of the index needs.
    pub(super) async fn sweep(&self, index: &Index) -> Result<(), Error> {
        let mut needed = HashSet::new();
        for entry in &index.snapshots {
            needed.insert(self.snapshot_path(entry.number));
            needed.extend(self.chunk_paths(&self.snapshot(entry).await?));
        }
        match &self.files {
            Files::Directory(directory) => directory.sweep(&needed),
            Files::Remote(remote) => remote.sweep(&needed).await,
        }
    }

    fn chunk_paths(&self, snapshot: &Snapshot) -> impl Iterator<Item = PathBuf> {
        snapshot.partitions().flat_map(move |(topic, index, partition)| {
            partition.chunks.iter().map(move |chunk| self.chunk_path(topic.id, index, chunk))
        })
    }

    /// The sizes of those of the snapshot's chunks that exist. Their content is not read.
    pub(super) async fn sizes(&self, snapshot: &Snapshot) -> Result<HashMap<PathBuf, u64>, Error> {
        match &self.files {
            Files::Directory(directory) => {
                let sized = |path: PathBuf| directory.size(&path).map(|size| (path, size));
                Ok(self.chunk_paths(snapshot).filter_map(sized).collect())
            }
            Files::Remote(remote) => remote.sizes(RECORDS).await,
        }
    }
}
