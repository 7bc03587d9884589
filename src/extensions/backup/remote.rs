//! The files of a backup in a bucket.
//!
//! A backup run locks the prefix with a lease, which it can lose while its process is suspended.
//! Another run may then write there. So before a run replaces or removes objects, it first reads
//! their versions or lists their names, and only then checks the lease. If the run still holds the
//! lease, no later run can have written those objects.

use super::Error;
use super::format::layout::{LOCK, PENDING, RECORDS, SNAPSHOTS, is_chunk, is_manifest};
use crate::limits::MANIFEST_BYTES_MAX;
use bytes::Bytes;
use futures::TryStreamExt as _;
use purlin_base::types::TopicId;
use purlin_bucket::{Bucket, Lease};
use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// A backup's prefix in a bucket, with the lease of a run that writes it.
#[derive(Debug)]
pub(super) struct Remote {
    pub(super) bucket: Bucket,
    /// The backup's URL, held as a path. Objects are named by paths below it, so errors show their
    /// whole URLs.
    root: PathBuf,
    lease: Option<Lease>,
}

impl Remote {
    pub(super) fn new(bucket: Bucket, root: &Path) -> Self {
        Self { bucket, root: root.to_owned(), lease: None }
    }

    /// The object's name under the prefix.
    pub(super) fn name(&self, path: &Path) -> String {
        path.strip_prefix(&self.root).unwrap_or(path).to_string_lossy().into_owned()
    }

    /// The error for a prefix whose lease another run holds.
    fn in_use(&self) -> Error {
        Error::Locked { path: self.root.clone(), holder: "another backup".to_owned() }
    }

    pub(super) async fn lock(&mut self) -> Result<(), Error> {
        let lease = Lease::acquire(&self.bucket, LOCK).await.map_err(Error::io(&self.root))?;
        self.lease = Some(lease.ok_or_else(|| self.in_use())?);
        Ok(())
    }

    pub(super) async fn unlock(self) {
        if let Some(lease) = self.lease {
            lease.release().await;
        }
    }

    async fn check_lease(&self) -> Result<(), Error> {
        match &self.lease {
            Some(lease) if lease.is_held().await.map_err(Error::io(&self.root))? => Ok(()),
            _ => Err(self.in_use()),
        }
    }

    /// Whether the prefix holds no data.
    pub(super) async fn is_unused(&self) -> io::Result<bool> {
        let mut objects = self.bucket.list("")?;
        while let Some(object) = objects.try_next().await? {
            // A folder that was made in a cloud's console is an empty object.
            if object.name != LOCK && object.bytes > 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether there is such an object, or one below it.
    pub(super) async fn exists(&self, name: &str) -> io::Result<bool> {
        // The listing is requested first, because its errors have a message, and those of a HEAD
        // request have none.
        Ok(self.bucket.list(name)?.try_next().await?.is_some()
            || self.bucket.head(name).await?.is_some())
    }

    pub(super) async fn read(&self, path: &Path) -> io::Result<Bytes> {
        let object = self.bucket.get(&self.name(path), MANIFEST_BYTES_MAX).await?;
        object.map(|(bytes, _)| bytes).ok_or_else(|| ErrorKind::NotFound.into())
    }

    /// Creates or overwrites an object. Fails if this run has lost the lease, or if the object
    /// changes meanwhile.
    pub(super) async fn replace(&self, path: &Path, bytes: Bytes) -> Result<(), Error> {
        let name = self.name(path);
        let old = self.bucket.head(&name).await.map_err(Error::io(path))?;
        self.check_lease().await?;
        let written = self.bucket.put_if(&name, bytes, old.map(|old| old.version)).await;
        if written.map_err(Error::io(path))?.is_some() {
            return Ok(());
        }
        self.check_lease().await?;
        Err(Error::io(path)(io::Error::other("something else has changed this object")))
    }

    /// The size of every object below `directory`.
    pub(super) async fn sizes(&self, directory: &str) -> Result<HashMap<PathBuf, u64>, Error> {
        let list = async {
            let objects = self.bucket.list(directory)?;
            objects.map_ok(|object| (self.root.join(object.name), object.bytes)).try_collect().await
        };
        list.await.map_err(Error::io(&self.root))
    }

    /// Removes the checkpoint of an unfinished run, and the manifests and chunks (files of records)
    /// that are not in `needed`.
    pub(super) async fn sweep(&self, needed: &HashSet<PathBuf>) -> Result<(), Error> {
        // `SNAPSHOTS` is the directory of manifests, and `RECORDS` that of chunks. `PENDING` is the
        // checkpoint.
        let is_ours = |name: &String| match name.split('/').collect::<Vec<_>>()[..] {
            [SNAPSHOTS, file] => is_manifest(file),
            [RECORDS, topic, file] => TopicId::parse(topic).is_some() && is_chunk(file),
            _ => false,
        };
        let mut unneeded = vec![PENDING.to_owned()];
        for directory in [SNAPSHOTS, RECORDS] {
            let paths =
                self.sizes(directory).await?.into_keys().filter(|path| !needed.contains(path));
            unneeded.extend(paths.map(|path| self.name(&path)).filter(is_ours));
        }
        self.check_lease().await?;
        self.bucket.remove(&unneeded).await.map_err(Error::io(&self.root))
    }
}
