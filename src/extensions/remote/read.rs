//! Reads of the remote tier. They never wait: what is not cached is downloaded in the background.
//!
//! A *block* is an uploaded run of record batches, and a *slice* is a part of a block. A
//! partition's *manifest* lists its blocks, directly or through index *pages*. A read of something
//! that is not cached returns a `Miss`.
//!
//! A partition may download as many bytes ahead as its readers were served in the last second or
//! two (`recent_bytes`). Beyond that, it draws on `SHARED_READ_AHEAD_BYTES_MAX`, which all
//! partitions share. If a whole block fits into neither, only a slice of it is downloaded.

use super::block::Block;
use super::cache::{Cache, Key, PendingDownload};
use super::readers::{BatchPosition, Readers};
use super::store::Usage;
use super::{Counts, Entry, Error, Home, Manifest, Miss, Objects, Store, slice};
use crate::limits::{INDEX_CACHE_BYTES_MIN, SHARED_READ_AHEAD_BYTES_MAX};
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::remote_tier::{Batches, TierRef, Wake};
use purlin_base::types::tier::{Pointer, TierSettings};
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use purlin_bucket::{Bucket, ConnectOptions};
use std::ops::Range;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

/// The most blocks that are downloaded ahead of a sequential reader.
const READ_AHEAD_BLOCKS_MAX: usize = 16;
/// Smallest part of a block that is downloaded on its own.
const SLICE_BYTES_MIN: u64 = 256 * 1024;

/// A decoded page is about this many times as large as its object.
const DECODED_PAGE_FACTOR: u64 = 3;

/// A downloaded block, or a slice of one.
#[derive(Debug)]
pub(super) struct CachedBlock {
    pub(super) block: Block,
    /// How many blocks are read ahead after this one. A block that is itself read ahead gets four
    /// times the number of the block that caused that, so a sequential read goes from 1 to 4 to
    /// `READ_AHEAD_BLOCKS_MAX`.
    read_ahead_blocks: usize,
    /// Where the next slice begins. `None` for a whole block, and for a slice that could not be
    /// verified and is therefore empty.
    next_slice: Option<BatchPosition>,
}

/// A node's access to the remote tier.
#[derive(Debug, Default)]
pub struct Remote {
    /// The store, and the runtime for downloads. `None` until the node has connected.
    link: Mutex<Option<(Store, Handle)>>,
    /// The counters and rate limits of the node's requests to the bucket.
    usage: Arc<Usage>,
    /// Pages have their own cache, so that blocks cannot evict the pages that lead to them.
    pages: Arc<Cache<Manifest>>,
    blocks: Arc<Cache<CachedBlock>>,
    /// For each partition, the known batch positions and the bytes that were recently served.
    readers: Mutex<Readers>,
}

impl Remote {
    /// Sets the bucket that this node reads from, and returns the store that accesses it.
    pub fn connect(&self, bucket: Bucket, options: ConnectOptions, runtime: Handle) -> Store {
        let store = Store::new(bucket, options, Arc::clone(&self.usage));
        *self.link.lock() = Some((store.clone(), runtime));
        store
    }

    /// Applies the settings, and frees idle blocks. Call it now and then.
    pub fn maintain(&self, settings: &TierSettings) {
        self.usage.uploads.set(settings.copy_rate_max);
        self.usage.downloads.set(settings.fetch_rate_max);
        self.pages.maintain((settings.cache_bytes / 8).max(INDEX_CACHE_BYTES_MIN));
        self.blocks.maintain(settings.cache_bytes);
        self.blocks.drop_idle();
        self.readers.lock().drop_idle();
    }

    /// The node's usage counters, with the current size of both caches.
    pub fn counts(&self) -> Counts {
        let cache_bytes = self.pages.bytes() + self.blocks.bytes();
        self.usage.count(|counts| Counts { cache_bytes, ..*counts })
    }

    /// Returns a view of one partition's remote tier, which reads through this node's caches.
    pub fn source(self: &Arc<Self>, tier: TierRef) -> Source {
        let TierRef { topic, index, pointer, reader } = tier;
        Source { remote: Arc::clone(self), topic, index, pointer, reader }
    }

    /// The store, and the runtime for its requests.
    pub fn link(&self) -> Result<(Store, Handle), Error> {
        let link = self.link.lock().clone();
        link.ok_or_else(Error::no_access)
    }
}

/// One partition's remote tier, as of one manifest.
#[derive(Debug, Clone)]
pub struct Source {
    pub remote: Arc<Remote>,
    pub topic: TopicId,
    pub index: PartitionIndex,
    /// Locates the manifest in the bucket.
    pub pointer: Pointer,
    /// The reader to wake when a download that this source started has ended.
    pub reader: Weak<dyn Wake>,
}

impl Source {
    /// The cache key of a whole block or page.
    fn key(&self, entry: &Entry) -> Key {
        (self.topic, entry.object, entry.position, None)
    }

    /// The cache key of the slice that starts at `from` in the block.
    fn slice_key(&self, entry: &Entry, from: BatchPosition) -> Key {
        (self.topic, entry.object, entry.position, Some(from.position))
    }

    /// Returns the item from `cache`, or starts `download` in the background and returns a miss.
    fn get_or_download<
        T: Send + Sync + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    >(
        &self,
        cache: &Arc<Cache<T>>,
        key: Key,
        bytes: u64,
        download: impl FnOnce(Store, Home, PartitionIndex) -> F,
    ) -> Result<Arc<T>, Miss> {
        let (store, runtime) = self.remote.link()?;
        cache.get(key, bytes, |load: PendingDownload<T>| {
            let home = Home::new(self.pointer.cluster, self.topic);
            let download = download(store, home, self.index);
            let reader = self.reader.clone();
            let _runtime_guard = runtime.enter();
            spawn::spawn("download", async move {
                load.run(download).await;
                if let Some(reader) = reader.upgrade() {
                    reader.wake();
                }
            });
        })
    }

    /// Returns the index page that `entry` locates, or starts its download.
    pub(super) fn page(&self, entry: &Entry) -> Result<Arc<Manifest>, Miss> {
        let cache = &self.remote.pages;
        let bytes = u64::from(entry.length) * DECODED_PAGE_FACTOR;
        let page = self.get_or_download(cache, self.key(entry), bytes, |store, home, index| {
            let entry = entry.clone();
            async move { store.page(&home, index, &entry).await }
        })?;
        cache.release(self.key(entry));
        Ok(page)
    }

    pub fn manifest(&self) -> Result<Arc<Manifest>, Miss> {
        self.page(&Entry::root(&self.pointer))
    }

    /// Caches the manifest, which this node has just written.
    pub fn cache_manifest(&self, manifest: Manifest) {
        let bytes = u64::from(self.pointer.length) * DECODED_PAGE_FACTOR;
        self.remote.pages.insert(self.key(&Entry::root(&self.pointer)), manifest, bytes);
    }

    /// Drops the manifest from the cache, once another has replaced it.
    pub fn forget(&self) {
        self.remote.pages.remove(&self.key(&Entry::root(&self.pointer)));
    }

    /// Returns the whole block that `entry` locates, or starts its download.
    pub(super) fn block(
        &self,
        entry: &Entry,
        read_ahead_blocks: usize,
    ) -> Result<Arc<CachedBlock>, Miss> {
        self.get_or_download(
            &self.remote.blocks,
            self.key(entry),
            entry.length.into(),
            |store, home, index| {
                let entry = entry.clone();
                async move {
                    let block = Objects { store: &store, home: &home, index }.block(&entry).await?;
                    Ok(CachedBlock { block, read_ahead_blocks, next_slice: None })
                }
            },
        )
    }

    /// Returns the slice of about `bytes` that starts at `from`, or starts its download.
    fn slice(
        &self,
        entry: &Entry,
        from: BatchPosition,
        bytes: u64,
    ) -> Result<Arc<CachedBlock>, Miss> {
        let manifest = self.manifest()?;
        let key = self.slice_key(entry, from);
        let bytes = bytes.min(entry.bytes - u64::from(from.position));
        self.get_or_download(&self.remote.blocks, key, bytes, |store, home, index| {
            let entry = entry.clone();
            async move {
                let objects = Objects { store: &store, home: &home, index };
                // A restored block was uploaded for another topic, from which this one was
                // restored. Its leader epochs are not compared with the manifest's.
                let is_restored = objects.is_restored(&entry);
                let fits = |header: &BatchHeader| {
                    is_restored
                        || manifest.epoch_at(header.base_offset) == Some(header.leader_epoch)
                };
                let (block, next_slice) =
                    slice::download(objects, &entry, (from, bytes), fits).await?.unzip();
                let block = block.map(|block| if is_restored { block.restored() } else { block });
                Ok(CachedBlock {
                    block: block.unwrap_or_default(),
                    read_ahead_blocks: 1,
                    next_slice,
                })
            }
        })
    }

    /// The last known start of a batch in the block at or before `offset`, or else the block's
    /// start.
    fn position_before(&self, entry: &Entry, offset: Offset) -> BatchPosition {
        let known =
            self.remote.readers.lock().of(self.topic, self.index).before(self.key(entry), offset);
        known.unwrap_or(BatchPosition { offset: entry.start, position: 0 })
    }

    /// Remembers where a batch starts in the block, so that a later slice can begin there.
    fn record_position(&self, entry: &Entry, batch_position: BatchPosition) {
        if u64::from(batch_position.position) < entry.bytes {
            self.remote
                .readers
                .lock()
                .of(self.topic, self.index)
                .record(self.key(entry), batch_position);
        }
    }

    /// The bytes that this partition's readers were served in the last second or two.
    fn recent_bytes(&self) -> u64 {
        self.remote.readers.lock().of(self.topic, self.index).recent_bytes()
    }

    /// The block or the slice that holds `offset`.
    fn block_or_slice(
        &self,
        entry: &Entry,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<(Key, Arc<CachedBlock>), Miss> {
        let cache = &self.remote.blocks;
        let mut from = self.position_before(entry, offset);
        let bytes = (bytes_max as u64).max(SLICE_BYTES_MIN).max(self.recent_bytes());
        let is_new =
            from.position == 0 && !cache.is_cached_or_requested(&self.slice_key(entry, from));
        let reads_whole_block = cache.is_cached_or_requested(&self.key(entry))
            || (is_new
                && (bytes >= entry.bytes
                    || cache.may_read_ahead(entry.length.into(), SHARED_READ_AHEAD_BYTES_MAX)));
        while !reads_whole_block && u64::from(from.position) < entry.bytes {
            let key = self.slice_key(entry, from);
            let slice = self.slice(entry, from, bytes)?;
            let Some(next) = slice.next_slice else {
                cache.remove(&key);
                break;
            };
            self.record_position(entry, next);
            if offset < next.offset {
                return Ok((key, slice));
            }
            cache.release(key);
            from = next;
        }
        Ok((self.key(entry), self.block(entry, 1)?))
    }

    /// The size of the block that holds `offset`, if reading there needs a download.
    pub fn missing_bytes(&self, offset: Offset) -> Option<u64> {
        let entry = self.locate(offset).ok()?;
        let keys = [self.key(&entry), self.slice_key(&entry, self.position_before(&entry, offset))];
        (!keys.iter().any(|key| self.remote.blocks.has(key))).then_some(entry.bytes)
    }

    /// Tells the cache that the reader has finished with the block, so that it may be evicted.
    pub(super) fn release(&self, block: &Entry) {
        self.remote.blocks.release(self.key(block));
    }

    /// The block that holds `offset`.
    fn locate(&self, offset: Offset) -> Result<Entry, Miss> {
        let mut entry = Entry::root(&self.pointer);
        while !entry.is_block() {
            let page = self.page(&entry)?;
            let child =
                page.entries().get(page.entries().partition_point(|entry| entry.end <= offset));
            let missing_error = || Error::Missing(format!("for offset {offset}"));
            entry = child.filter(|entry| entry.start <= offset).ok_or_else(missing_error)?.clone();
        }
        Ok(entry)
    }

    /// The batches from the one that holds `offsets.start` on, within `bytes_max`. The first may
    /// exceed that if `at_least_one`.
    pub fn read(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Batches, Miss> {
        let entry = self.locate(offsets.start)?;
        let (key, cached) = self.block_or_slice(&entry, offsets.start, bytes_max)?;
        let end = cached
            .next_slice
            .map_or(entry.end, |batch_position| batch_position.offset.min(entry.end));
        let block = &cached.block;
        let upto = offsets.end.min(end);
        let mut selected = 0..0;
        let mut next = offsets.start;
        let mut is_finished = true;
        for (header, batch) in BatchIter::new(&block.batches).map_while(Result::ok) {
            let fits =
                selected.len() + batch.len() <= bytes_max || (at_least_one && selected.is_empty());
            let end = selected.end + batch.len();
            if header.last_offset() < offsets.start {
                selected = end..end;
            } else if header.base_offset < upto && fits {
                (selected.end, next) = (end, header.next_offset());
            } else {
                is_finished = header.base_offset >= upto;
                break;
            }
        }
        if is_finished {
            next = next.max(upto);
            self.remote.blocks.release(key);
        } else if cached.next_slice.is_none() && !selected.is_empty() {
            // The reader's position is recorded, so that only the rest of the block has to be
            // downloaded again if the block is evicted.
            self.record_position(
                &entry,
                BatchPosition { offset: next, position: selected.end as u32 },
            );
        }
        self.remote.readers.lock().of(self.topic, self.index).add_served(selected.len() as u64);
        // Read-ahead starts only during a sequential read or past the middle of the block, so that
        // a reader of a single record causes no more downloads.
        if cached.read_ahead_blocks > 1
            || u64::from(key.3.unwrap_or(0)) + selected.end as u64 > entry.bytes / 2
        {
            self.read_ahead(entry.end..offsets.end, cached.read_ahead_blocks);
        }
        self.remote.usage.count(|counts| counts.served_bytes += selected.len() as u64);
        let aborted = block.aborted.iter();
        let aborted = aborted.filter(|transaction| {
            transaction.last_offset >= offsets.start && transaction.first_offset < next
        });
        Ok(Batches {
            // The bytes are copied: a reference would keep the whole block in memory, beyond the
            // cache's limit.
            bytes: Bytes::copy_from_slice(&block.batches[selected]),
            aborted: aborted
                .map(|transaction| (transaction.producer_id, transaction.first_offset))
                .collect(),
            next,
        })
    }

    /// Starts to download up to `blocks` blocks from the start of `offsets`, as far as the
    /// read-ahead limits allow.
    fn read_ahead(&self, mut offsets: Range<Offset>, blocks: usize) {
        let cache = &self.remote.blocks;
        let mut read_ahead_budget = Some(self.recent_bytes());
        for _ in 0..blocks {
            let next = (!offsets.is_empty()).then(|| self.locate(offsets.start));
            let Some(Ok(entry)) = next else { return };
            read_ahead_budget = read_ahead_budget.and_then(|bytes| bytes.checked_sub(entry.bytes));
            let limit = read_ahead_budget.map_or(SHARED_READ_AHEAD_BYTES_MAX, |_| u64::MAX);
            if !cache.has(&self.key(&entry)) && cache.may_read_ahead(entry.length.into(), limit) {
                // An error is ignored here, because the reader gets it when it reaches this block.
                let _ = self.block(&entry, (blocks * 4).min(READ_AHEAD_BLOCKS_MAX));
            }
            offsets.start = entry.end;
        }
    }
}
