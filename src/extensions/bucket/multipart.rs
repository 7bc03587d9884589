//! Uploads in parts, and the remains of uploads that were interrupted.

use super::{Bucket, Key, waits};
use bytes::Bytes;
use object_store::multipart::PartId;
use object_store::{MultipartId, MultipartUpload, ObjectStoreExt as _};
use purlin_base::env::spawn;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

/// An object that appears once it is complete.
///
/// Each method takes the bucket as an argument, to get its current credentials. An upload can
/// outlast those with which it began.
#[derive(Debug)]
pub struct Multipart {
    key: Key,
    parts: Parts,
}

/// The state of an upload: its id and finished parts in a cloud store, or its writer in a local
/// directory.
#[derive(Debug)]
enum Parts {
    Cloud(MultipartId, Vec<PartId>),
    Local(Box<dyn MultipartUpload>),
}

/// The panic message for a cloud upload that is continued with a bucket that is not in a cloud.
const SAME_STORE: &str = "invariant: an upload continues in the store where it began";

impl Multipart {
    pub async fn begin(bucket: &Bucket, name: &str) -> io::Result<Self> {
        let key = bucket.key(name)?;
        // In a local bucket, this creates the object's directory with a private mode.
        bucket.prepare(name).await;
        let cloud = bucket.client().cloud();
        let parts = match cloud {
            Some(cloud) => waits::tracked(cloud.create_multipart(&key))
                .await
                .map(|id| Parts::Cloud(id, Vec::new())),
            None => bucket.store().put_multipart(&key).await.map(Parts::Local),
        };
        Ok(Self { key, parts: parts.map_err(|error| bucket.explain(error))? })
    }

    /// Uploads `chunks` as the next part. All parts but the last must have the same size, of at
    /// least 5 MiB.
    pub async fn add(&mut self, bucket: &Bucket, chunks: Vec<Bytes>) -> io::Result<()> {
        let body = chunks.into_iter().collect();
        let result = match &mut self.parts {
            Parts::Cloud(id, parts) => {
                let cloud = bucket.client().cloud().expect(SAME_STORE);
                let sent = waits::tracked(cloud.put_part(&self.key, id, parts.len(), body)).await;
                sent.map(|part| parts.push(part))
            }
            Parts::Local(upload) => upload.put_part(body).await,
        };
        result.map_err(|error| bucket.explain(error))
    }

    pub async fn complete(&mut self, bucket: &Bucket) -> io::Result<()> {
        let result = match &mut self.parts {
            Parts::Cloud(id, parts) => {
                let cloud = bucket.client().cloud().expect(SAME_STORE);
                waits::tracked(cloud.complete_multipart(&self.key, id, parts.clone())).await
            }
            Parts::Local(upload) => upload.complete().await,
        };
        result.map(drop).map_err(|error| bucket.explain(error))
    }

    /// Discards the parts. An object that was completed stays.
    pub async fn abort(self, bucket: &Bucket) -> io::Result<()> {
        let result = match self.parts {
            Parts::Cloud(id, _) => {
                let cloud = bucket.client().cloud().expect(SAME_STORE);
                cloud.abort_multipart(&self.key, &id).await
            }
            Parts::Local(mut upload) => upload.abort().await,
        };
        result.map_err(|error| bucket.explain(error))
    }
}

impl Bucket {
    /// Deletes the partial files that killed processes left below a local `directory`. No listing
    /// shows them. `is_dead` gets the name that a file would have had when complete, and returns
    /// whether its upload was abandoned.
    pub async fn remove_unfinished(
        &self,
        directory: &str,
        is_dead: &(dyn Fn(&str) -> bool + Sync),
    ) -> io::Result<()> {
        let Some(root) = self.directory.as_ref().map(|root| root.join(directory)) else {
            return Ok(());
        };
        let partial_files =
            spawn::blocking("unfinished files", move || find_partial_files(root)).await;
        for (path, name) in partial_files.ok_or(ErrorKind::Interrupted)?? {
            if is_dead(&name)
                && let Err(error) = std::fs::remove_file(path)
                && error.kind() != ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Finds partial files, with their final names. `object_store` writes to `NAME#1` and renames it.
fn find_partial_files(root: PathBuf) -> io::Result<Vec<(PathBuf, String)>> {
    let mut directories = vec![root];
    let mut partial_files = Vec::new();
    while let Some(directory) = directories.pop() {
        let entries = match std::fs::read_dir(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                directories.push(entry.path());
            } else if let Some((name, number)) =
                entry.file_name().to_string_lossy().rsplit_once('#')
                && number.parse::<u32>().is_ok()
            {
                partial_files.push((entry.path(), name.to_owned()));
            }
        }
    }
    Ok(partial_files)
}
