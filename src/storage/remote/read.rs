//! Reads of the remote tier. They never wait: what is not cached is downloaded in the background.

use super::block::Block;
use super::cache::{Cache, Key, Load};
use super::store::Usage;
use super::{Counts, Entry, Error, Home, Manifest, Miss, Store};
use crate::bucket::{Bucket, ConnectOptions};
use crate::env::spawn;
use crate::limits::remote::{INDEX_CACHE_BYTES_MIN, READ_AHEAD_BLOCKS_MAX};
use crate::protocol::records::BatchIter;
use crate::types::tier::{Pointer, TierSettings};
use crate::types::{Offset, PartitionIndex, ProducerId, TopicId};
use bytes::Bytes;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::runtime::Handle;

/// A decoded page is about this many times as large as its object.
const PAGE_GROWTH: u64 = 3;

/// Is told when a download ends. Must not block.
pub trait Wake: Send + Sync {
    fn wake(&self);
}

#[derive(Debug)]
pub(super) struct CachedBlock {
    pub(super) block: Block,
    /// How many blocks its reader gets ahead. It grows along a sequential read.
    ahead: usize,
}

/// A node's access to the remote tier.
#[derive(Debug, Default)]
pub struct Remote {
    /// With the runtime for downloads.
    link: Mutex<Option<(Store, Handle)>>,
    usage: Arc<Usage>,
    /// Apart, so that records cannot crowd out the pages that lead to them.
    pages: Arc<Cache<Manifest>>,
    blocks: Arc<Cache<CachedBlock>>,
}

impl Remote {
    pub fn connect(&self, bucket: Bucket, options: ConnectOptions, runtime: Handle) -> Store {
        let store = Store::new(bucket, options, Arc::clone(&self.usage));
        *self.link.lock().unwrap_or_else(PoisonError::into_inner) = Some((store.clone(), runtime));
        store
    }

    /// Applies the settings, and frees idle blocks. Call it now and then.
    pub fn maintain(&self, settings: &TierSettings) {
        self.usage.uploads.set(settings.copy_rate_max);
        self.usage.downloads.set(settings.fetch_rate_max);
        self.pages.maintain((settings.cache_bytes / 8).max(INDEX_CACHE_BYTES_MIN));
        self.blocks.maintain(settings.cache_bytes);
        self.blocks.drop_idle();
    }

    pub fn counts(&self) -> Counts {
        let cache_bytes = self.pages.bytes() + self.blocks.bytes();
        self.usage.count(|counts| Counts { cache_bytes, ..*counts })
    }

    fn link(&self) -> Result<(Store, Handle), Error> {
        let link = self.link.lock().unwrap_or_else(PoisonError::into_inner).clone();
        link.ok_or_else(|| Error::Unavailable("this node has no access to the bucket".to_owned()))
    }
}

/// Batches from one block.
#[derive(Debug)]
pub struct Batches {
    pub bytes: Bytes,
    /// The aborted transactions that overlap them, with their first offsets.
    pub aborted: Vec<(ProducerId, Offset)>,
    /// The offset to read next.
    pub next: Offset,
}

/// One partition's remote tier, as of one manifest.
#[derive(Debug, Clone)]
pub struct Source {
    pub remote: Arc<Remote>,
    pub topic: TopicId,
    pub index: PartitionIndex,
    pub pointer: Pointer,
    pub reader: Weak<dyn Wake>,
}

impl Source {
    fn key(&self, entry: &Entry) -> Key {
        (self.topic, entry.object, entry.position)
    }

    fn cached<T: Send + Sync + 'static>(
        &self,
        cache: &Arc<Cache<T>>,
        entry: &Entry,
        bytes: u64,
        decode: impl FnOnce(&Entry, &Bytes) -> Option<T> + Send + 'static,
    ) -> Result<Arc<T>, Miss> {
        let (store, runtime) = self.remote.link()?;
        cache.get(self.key(entry), bytes, |load: Load<T>| {
            let home = Home::new(self.pointer.cluster, self.topic);
            let (entry, index, reader) = (entry.clone(), self.index, self.reader.clone());
            let _inside = runtime.enter();
            spawn::spawn("download", async move {
                load.run(store.load(&home, index, &entry, |bytes| decode(&entry, bytes))).await;
                if let Some(reader) = reader.upgrade() {
                    reader.wake();
                }
            });
        })
    }

    pub(super) fn page(&self, entry: &Entry) -> Result<Arc<Manifest>, Miss> {
        let (cache, bytes) = (&self.remote.pages, u64::from(entry.length) * PAGE_GROWTH);
        let page = self.cached(cache, entry, bytes, |it, bytes| Manifest::decode(it, bytes))?;
        cache.release(self.key(entry));
        Ok(page)
    }

    pub fn manifest(&self) -> Result<Arc<Manifest>, Miss> {
        self.page(&Entry::root(&self.pointer))
    }

    /// Caches the manifest, which this node has just written.
    pub fn remember(&self, manifest: Manifest) {
        let bytes = u64::from(self.pointer.length) * PAGE_GROWTH;
        self.remote.pages.insert(self.key(&Entry::root(&self.pointer)), manifest, bytes);
    }

    /// Drops the manifest from the cache, once another has replaced it.
    pub fn forget(&self) {
        self.remote.pages.remove(&self.key(&Entry::root(&self.pointer)));
    }

    pub(super) fn block(&self, entry: &Entry, ahead: usize) -> Result<Arc<CachedBlock>, Miss> {
        let is_restored = entry.home.as_ref().is_some_and(|home| home.topic != self.topic);
        self.cached(&self.remote.blocks, entry, entry.length.into(), move |entry, bytes| {
            let block = Block::decode(entry, bytes)?;
            Some(CachedBlock { block: if is_restored { block.restored() } else { block }, ahead })
        })
    }

    pub(super) fn release(&self, block: &Entry) {
        self.remote.blocks.release(self.key(block));
    }

    /// The block that holds `offset`.
    fn locate(&self, offset: Offset) -> Result<Entry, Miss> {
        let mut entry = Entry::root(&self.pointer);
        while !entry.is_block() {
            let page = self.page(&entry)?;
            let found = page.entries().get(page.entries().partition_point(|it| it.end <= offset));
            let lacks = || Error::Missing(format!("for offset {offset}"));
            entry = found.filter(|it| it.start <= offset).ok_or_else(lacks)?.clone();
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
        let cached = self.block(&entry, 1)?;
        let (block, upto) = (&cached.block, offsets.end.min(entry.end));
        let (mut taken, mut next, mut is_finished) = (0..0, offsets.start, true);
        for (header, batch) in BatchIter::new(&block.batches).map_while(Result::ok) {
            let fits = taken.len() + batch.len() <= bytes_max || (at_least_one && taken.is_empty());
            let end = taken.end + batch.len();
            if header.last_offset() < offsets.start {
                taken = end..end;
            } else if header.base_offset < upto && fits {
                (taken.end, next) = (end, header.next_offset());
            } else {
                is_finished = header.base_offset >= upto;
                break;
            }
        }
        if is_finished {
            next = next.max(upto);
            self.release(&entry);
        }
        // A reader of a single record should not cause more downloads.
        if cached.ahead > 1 || taken.end > block.batches.len() / 2 {
            self.read_ahead(entry.end..offsets.end, cached.ahead);
        }
        self.remote.usage.count(|it| it.served_bytes += taken.len() as u64);
        let aborted = block.aborted.iter();
        let aborted =
            aborted.filter(|it| it.last_offset >= offsets.start && it.first_offset < next);
        Ok(Batches {
            // A slice would keep the whole block in memory, beyond the cache's limit.
            bytes: Bytes::copy_from_slice(&block.batches[taken]),
            aborted: aborted.map(|it| (it.producer_id, it.first_offset)).collect(),
            next,
        })
    }

    fn read_ahead(&self, mut offsets: Range<Offset>, blocks: usize) {
        for _ in 0..blocks {
            let next = (!offsets.is_empty()).then(|| self.locate(offsets.start));
            let Some(Ok(entry)) = next else { return };
            if self.remote.blocks.wants_ahead(&self.key(&entry), entry.length.into()) {
                // The reader meets an error when it gets there.
                let _ = self.block(&entry, (blocks * 4).min(READ_AHEAD_BLOCKS_MAX));
            }
            offsets.start = entry.end;
        }
    }
}
