//! Uploads a file to an object store piece by piece. The file appears once it is complete.

use super::{Store, failed};
use bytes::Bytes;
use purlin_base::env::spawn::spawn;
use purlin_bucket::Multipart;
use purlin_pipelines::Error;

/// The smallest part that S3 takes. Some stores also need parts of equal size.
const PART_BYTES: usize = 5 << 20;

/// An upload in progress, which holds at most one part in memory. A file that fits in one part
/// takes a single request.
pub(crate) struct Upload {
    store: Store,
    url: String,
    /// The bytes of the next part, which have not been sent.
    chunks: Vec<Bytes>,
    /// The total size of `chunks`.
    buffered: usize,
    /// The store's multipart upload, from the first part until the file is complete.
    parts: Option<Multipart>,
}

impl Upload {
    pub(super) fn new(store: Store, url: String) -> Self {
        Self { store, url, chunks: Vec::new(), buffered: 0, parts: None }
    }

    /// The bytes that have not been sent.
    pub(crate) fn buffered(&self) -> usize {
        self.buffered
    }

    pub(crate) async fn write(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        let length = bytes.len();
        while self.buffered + bytes.len() > PART_BYTES {
            self.chunks.push(bytes.split_to(PART_BYTES - self.buffered));
            Box::pin(self.send(false)).await?;
        }
        self.buffered += bytes.len();
        // If a part of `bytes` was sent, the rest is copied, because a slice would keep the whole
        // allocation in memory.
        self.chunks.push(if bytes.len() < length { Bytes::copy_from_slice(&bytes) } else { bytes });
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<(), Error> {
        Box::pin(self.send(true)).await
    }

    /// Sends the buffered bytes as one part. With `is_last`, it also completes the file.
    async fn send(&mut self, is_last: bool) -> Result<(), Error> {
        let (bucket, name) = self.store.locate(&self.url).await?;
        let failed = |error| failed("write", &self.url, &error);
        let chunks = std::mem::take(&mut self.chunks);
        self.buffered = 0;
        let parts = match &mut self.parts {
            Some(parts) => parts,
            None if is_last => return bucket.put_chunks(name, chunks).await.map_err(failed),
            none => none.insert(Multipart::begin(&bucket, name).await.map_err(failed)?),
        };
        parts.add(&bucket, chunks).await.map_err(failed)?;
        if is_last {
            parts.complete(&bucket).await.map_err(failed)?;
            self.parts = None;
        }
        Ok(())
    }
}

impl Drop for Upload {
    /// Aborts an unfinished upload, because stores charge for its parts.
    fn drop(&mut self) {
        let (Some(parts), Ok(_)) = (self.parts.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let store = self.store.clone();
        let url = std::mem::take(&mut self.url);
        spawn("abort upload", async move {
            if let Ok((bucket, _)) = store.locate(&url).await
                && let Err(error) = parts.abort(&bucket).await
            {
                purlin_base::debug!("{}", failed("abort the upload of", &url, &error));
            }
        });
    }
}
