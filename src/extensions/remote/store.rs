//! Makes tiered storage's requests to the bucket, which are counted, limited in time and rate, and
//! verified.
//!
//! An *entry* locates a block of record batches or an index *page* within an object. A *home* is
//! the bucket, cluster id and topic id under which a topic's objects are stored.
//!
//! An index page lists entries, and is decoded as a `Manifest`.

use super::pace::RateLimit;
use super::{Entry, Error, Home, Manifest};
use crate::limits::{HEAD_BYTES_MAX, OBJECT_BYTES_MAX, REQUEST_MS};
use bytes::Bytes;
use futures::TryStreamExt as _;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{ClusterId, PartitionIndex};
use purlin_bucket::{Bucket, ConnectOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The most objects that one request deletes.
const DELETE_BATCH: usize = 1_000;
/// The most buckets of other clusters to which connections are kept.
const OTHER_BUCKETS_MAX: usize = 16;
/// The slowest transfer that does not time out.
const REQUEST_BYTES_PER_MS_MIN: u64 = 100;
/// The sizes of up to this many objects are requested one by one. More are read from a listing.
const SINGLE_LOOKUPS_MAX: usize = 2;

/// A node's use of the remote tier since its start. Retries of the store's client do not count.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    pub gets: u64,
    pub puts: u64,
    pub lists: u64,
    pub deletes: u64,
    pub errors: u64,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
    /// The bytes of batches that were returned to readers.
    pub served_bytes: u64,
    /// The current size of the cache of downloaded data.
    pub cache_bytes: u64,
}

/// The request counters and the rate limits, which all `Store` values of a node share.
#[derive(Debug, Default)]
pub(super) struct Usage {
    counts: Mutex<Counts>,
    pub(super) uploads: RateLimit,
    pub(super) downloads: RateLimit,
}

impl Usage {
    /// Reads or updates the counters under their lock.
    pub(super) fn count<T>(&self, change: impl FnOnce(&mut Counts) -> T) -> T {
        change(&mut self.counts.lock())
    }
}

/// The objects under one URL.
#[derive(Debug, Clone)]
pub struct Store {
    bucket: Bucket,
    options: ConnectOptions,
    usage: Arc<Usage>,
    /// Connections to other buckets by URL, in which restored topics still have their objects.
    other_buckets: Arc<Mutex<BTreeMap<String, Bucket>>>,
}

impl Store {
    pub(super) fn new(bucket: Bucket, options: ConnectOptions, usage: Arc<Usage>) -> Self {
        Self { bucket, options, usage, other_buckets: Arc::default() }
    }

    /// A store for commands that run outside a node. `options` apply to the buckets of restored
    /// topics.
    pub fn standalone(bucket: Bucket, options: ConnectOptions) -> Self {
        Self::new(bucket, options, Arc::default())
    }

    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Returns the store for the snapshots of a cluster's restore points, which are saved states of
    /// its topics. An object's name there has the snapshot's id where a tiered object's name has
    /// the cluster id.
    pub fn snapshots(&self, cluster: ClusterId) -> Result<Self, Error> {
        Ok(Self { bucket: self.bucket.below(&format!("{cluster}/points"))?, ..self.clone() })
    }

    /// The store that has the objects of `home`.
    pub fn of(&self, home: &Home) -> Result<Self, Error> {
        let Some(url) = &home.url else { return Ok(self.clone()) };
        let mut other_buckets = self.other_buckets.lock();
        if !other_buckets.contains_key(url) {
            let bucket = Bucket::open(url, self.options).map_err(Error::Unavailable)?;
            if other_buckets.len() == OTHER_BUCKETS_MAX {
                other_buckets.pop_first();
            }
            other_buckets.insert(url.clone(), bucket);
        }
        Ok(Self { bucket: other_buckets[url].clone(), ..self.clone() })
    }

    /// Runs a request with a time limit that grows with the `bytes` to transfer, and counts its
    /// failure.
    async fn with_timeout<T>(
        &self,
        bytes: u64,
        request: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let limit = Duration::from_millis(REQUEST_MS + bytes / REQUEST_BYTES_PER_MS_MIN);
        let result = tokio::time::timeout(limit, request).await.unwrap_or_else(|_| {
            let cause = format!("the bucket did not respond within {} s", limit.as_secs());
            Err(io::Error::new(ErrorKind::TimedOut, cause))
        });
        result.inspect_err(|_| self.usage.count(|counts| counts.errors += 1))
    }

    /// Downloads an entry's bytes, verifies their checksum, and decodes them. They are read from
    /// `home`, unless the entry names a home of its own.
    pub(super) async fn load<T>(
        &self,
        home: &Home,
        index: PartitionIndex,
        entry: &Entry,
        decode: impl FnOnce(&Bytes) -> Option<T>,
    ) -> Result<T, Error> {
        let bytes = self.range(home, index, entry, 0..entry.length.into()).await?;
        let is_intact = bytes.len() == entry.length as usize && crc32c::crc32c(&bytes) == entry.crc;
        is_intact.then(|| decode(&bytes)).flatten().ok_or_else(|| {
            self.usage.count(|counts| counts.errors += 1);
            Error::Corrupt(entry.home.as_deref().unwrap_or(home).object(index, entry))
        })
    }

    /// Downloads a part of an entry's bytes, without verifying them.
    pub(super) async fn range(
        &self,
        home: &Home,
        index: PartitionIndex,
        entry: &Entry,
        part: Range<u64>,
    ) -> Result<Bytes, Error> {
        let home = entry.home.as_deref().unwrap_or(home);
        let store = self.of(home)?;
        let name = home.object(index, entry);
        let position = u64::from(entry.position) + part.start;
        let length = part.end - part.start;
        if entry.is_block() {
            self.usage.downloads.admit(length).await;
        }
        self.usage.count(|counts| counts.gets += 1);
        let request = store.bucket.get_range(&name, position..position + length);
        let bytes =
            self.with_timeout(length, request).await.map_err(|error| match error.kind() {
                ErrorKind::NotFound => Error::Missing(name.clone()),
                _ => Error::Unavailable(format!("cannot read {name}: {error}")),
            })?;
        self.usage.count(|counts| counts.downloaded_bytes += bytes.len() as u64);
        Ok(bytes)
    }

    /// Reads a manifest or index page without using the cache.
    pub async fn page(
        &self,
        home: &Home,
        index: PartitionIndex,
        entry: &Entry,
    ) -> Result<Manifest, Error> {
        self.load(home, index, entry, |bytes| Manifest::decode(entry, bytes)).await
    }

    /// Reads a small object. Returns `None` if it does not exist.
    pub async fn get(&self, name: &str) -> Result<Option<Bytes>, Error> {
        self.usage.count(|counts| counts.gets += 1);
        Ok(self
            .with_timeout(0, self.bucket.get(name, HEAD_BYTES_MAX))
            .await?
            .map(|(bytes, _)| bytes))
    }

    /// Reads a whole object without verifying it. `bytes` is its size according to a listing.
    pub(super) async fn download(&self, name: &str, bytes: u64) -> Result<Bytes, Error> {
        if bytes > OBJECT_BYTES_MAX {
            return Err(Error::Corrupt(name.to_owned()));
        }
        self.usage.downloads.admit(bytes).await;
        self.usage.count(|counts| counts.gets += 1);
        let response = self.with_timeout(bytes, self.bucket.get(name, bytes)).await?;
        self.usage.count(|counts| counts.downloaded_bytes += bytes);
        response.map(|object| object.0).ok_or_else(|| Error::Missing(name.to_owned()))
    }

    /// Every object below `directory`, with its size.
    pub async fn list(&self, directory: &str) -> Result<BTreeMap<String, u64>, Error> {
        self.usage.count(|counts| counts.lists += 1);
        let mut listing = self.bucket.list(directory)?;
        let mut sizes = BTreeMap::new();
        while let Some(object) = self.with_timeout(0, listing.try_next()).await? {
            sizes.insert(object.name, object.bytes);
        }
        Ok(sizes)
    }

    /// The sizes of those of `names` that exist. All are in `directory`.
    pub(super) async fn sizes(
        &self,
        directory: &str,
        mut names: BTreeSet<String>,
    ) -> Result<BTreeMap<String, u64>, Error> {
        let mut sizes = BTreeMap::new();
        if let Some(first) = names.first().filter(|_| names.len() > SINGLE_LOOKUPS_MAX) {
            self.usage.count(|counts| counts.lists += 1);
            let mut listing = self.bucket.list_after(directory, first.trim_end_matches(".data"))?;
            // If the listing fails, the remaining names are looked up one by one below.
            while !names.is_empty()
                && let Ok(next) = self.with_timeout(0, listing.try_next()).await
            {
                let Some(object) = next else { return Ok(sizes) };
                sizes.extend(names.take(&object.name).map(|name| (name, object.bytes)));
            }
        }
        for name in names {
            self.usage.count(|counts| counts.gets += 1);
            let response = self.with_timeout(0, self.bucket.head(&name)).await?;
            sizes.extend(response.map(|object| (name, object.bytes)));
        }
        Ok(sizes)
    }

    /// Waits until the limit on the upload rate allows these bytes.
    pub async fn wait_for_upload_rate(&self, bytes: u64) {
        self.usage.uploads.admit(bytes).await;
    }

    pub async fn put(&self, name: &str, chunks: Vec<Bytes>) -> Result<(), Error> {
        let bytes = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        self.usage.count(|counts| counts.puts += 1);
        self.with_timeout(bytes, self.bucket.put_chunks(name, chunks)).await?;
        self.usage.count(|counts| counts.uploaded_bytes += bytes);
        Ok(())
    }

    pub async fn remove(&self, names: &[String]) -> Result<(), Error> {
        for batch in names.chunks(DELETE_BATCH) {
            self.usage.count(|counts| counts.deletes += 1);
            // The timeout allows 100 ms for each object, because some stores need a request for
            // each. `with_timeout` takes a size, so the time is converted to bytes.
            let budget_bytes = batch.len() as u64 * 100 * REQUEST_BYTES_PER_MS_MIN;
            self.with_timeout(budget_bytes, self.bucket.remove(batch)).await?;
        }
        Ok(())
    }

    /// Deletes everything below `directory`, and returns the number of objects.
    pub async fn clear(&self, directory: &str) -> Result<usize, Error> {
        self.usage.count(|counts| counts.lists += 1);
        let mut listing = self.bucket.list(directory)?;
        let mut garbage = Vec::new();
        let mut count = 0;
        while let Some(object) = self.with_timeout(0, listing.try_next()).await? {
            garbage.push(object.name);
            count += 1;
            if garbage.len() == DELETE_BATCH {
                self.remove(&std::mem::take(&mut garbage)).await?;
            }
        }
        self.remove(&garbage).await.map(|()| count)
    }
}
