//! Reads one partition's objects in tiered storage without the cache, to find those that a manifest
//! needs and those that are lost.
//!
//! A *manifest* lists a partition's *blocks* (runs of record batches), directly or through index
//! *pages*. A *home* is the bucket, cluster id and topic id under which objects are stored. An
//! *entry* describes one block or page, and a *pointer* says where a manifest is.

use super::block::Block;
use super::{Entry, Error, Home, Manifest, Store};
use bytes::Bytes;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::tier::Pointer;
use purlin_base::types::{Offset, PartitionIndex};
use std::collections::BTreeMap;
use std::ops::Range;

/// A reader of one partition's objects.
#[derive(Debug, Clone, Copy)]
pub struct Objects<'a> {
    pub store: &'a Store,
    pub home: &'a Home,
    pub index: PartitionIndex,
}

/// What a manifest lists, directly or through pages.
#[derive(Debug, Default)]
pub struct Inventory {
    pub pages: Vec<Entry>,
    /// The blocks, in the order of their offsets.
    pub blocks: Vec<Entry>,
}

impl Inventory {
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.blocks.iter().chain(&self.pages)
    }
}

impl Objects<'_> {
    /// The name of the object that contains the entry's block or page.
    pub fn name(&self, entry: &Entry) -> String {
        entry.home.as_deref().unwrap_or(self.home).object(self.index, entry)
    }

    /// Reads the index page that `entry` describes.
    pub async fn page(&self, entry: &Entry) -> Result<Manifest, Error> {
        self.store.page(self.home, self.index, entry).await
    }

    /// The verified batches of a block, as readers get them.
    pub async fn batches(&self, entry: &Entry) -> Result<Bytes, Error> {
        Ok(self.block(entry).await?.batches)
    }

    /// Reads and decodes the block that `entry` describes.
    pub(super) async fn block(&self, entry: &Entry) -> Result<Block, Error> {
        let block = self
            .store
            .load(self.home, self.index, entry, |bytes| Block::decode(entry, bytes))
            .await?;
        Ok(if self.is_restored(entry) { block.restored() } else { block })
    }

    /// Whether the entry was uploaded for another topic, from which this one was restored.
    pub(super) fn is_restored(&self, entry: &Entry) -> bool {
        entry.home.as_ref().is_some_and(|home| home.topic != self.home.topic)
    }

    /// Every block and page of a manifest. The manifest itself counts as one of the pages.
    pub async fn inventory(&self, pointer: &Pointer) -> Result<Inventory, Error> {
        self.within(&[Entry::root(pointer)], Offset(i64::MIN)..Offset(i64::MAX)).await
    }

    /// The blocks and pages that overlap `offsets`, among `entries` and in the pages that they
    /// list.
    pub async fn within(
        &self,
        entries: &[Entry],
        offsets: Range<Offset>,
    ) -> Result<Inventory, Error> {
        let mut inventory = Inventory::default();
        let mut pending = Vec::from_iter(entries.iter().rev().cloned());
        while let Some(entry) = pending.pop() {
            if entry.end <= offsets.start || entry.start >= offsets.end {
                continue;
            }
            if entry.is_block() {
                inventory.blocks.push(entry);
            } else {
                pending.extend(self.page(&entry).await?.entries().iter().rev().cloned());
                inventory.pages.push(entry);
            }
        }
        Ok(inventory)
    }

    /// The blocks whose objects are missing or too short. `listed` has the sizes of objects that
    /// the caller has already listed, which need no further request.
    pub async fn lost(
        &self,
        blocks: &[Entry],
        listed: &BTreeMap<String, u64>,
    ) -> Result<Vec<Entry>, Error> {
        let mut lost = Vec::new();
        for run in Vec::from_iter(blocks.chunk_by(|entry, next| entry.home == next.home)) {
            let home = run[0].home.as_deref().unwrap_or(self.home);
            let unlisted = run
                .iter()
                .map(|entry| self.name(entry))
                .filter(|name| !listed.contains_key(name))
                .collect_tree();
            let sizes = self.store.of(home)?.sizes(&home.objects(self.index), unlisted).await?;
            for block in run {
                let name = self.name(block);
                let end = u64::from(block.position) + u64::from(block.length);
                if listed.get(&name).or(sizes.get(&name)).is_none_or(|size| *size < end) {
                    lost.push(block.clone());
                }
            }
        }
        Ok(lost)
    }

    /// Deletes the objects of these entries, wherever they are.
    pub async fn remove(&self, entries: &[Entry]) -> Result<(), Error> {
        for run in Vec::from_iter(entries.chunk_by(|entry, next| entry.home == next.home)) {
            let mut names = Vec::from_iter(run.iter().map(|entry| self.name(entry)));
            names.dedup();
            self.store.of(run[0].home.as_deref().unwrap_or(self.home))?.remove(&names).await?;
        }
        Ok(())
    }
}
