//! Builds the next manifest of a partition's tier, stores it and commits it.
//!
//! A *tier* is a partition's records in the bucket. Its *manifest* lists *blocks*, which are ranges
//! of records in objects, and *index pages*, which list further entries. The cluster's metadata has
//! a pointer to the manifest.

use super::policy::ExpiryPolicy;
use super::proof::AccessIntent;
use super::{Error, Tiering};

use bytes::Bytes;
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::tier::{ObjectId, Pointer};
use purlin_base::types::{ClusterId, LeaderEpoch, Offset, PartitionIndex};
use purlin_metadata::state::bounds::Bound;
use purlin_remote::{Entry, Home, Manifest, Objects, Source, Store, retry_after_downloads};
use purlin_replication::partition::Partition;
use std::sync::Arc;

/// The most index pages that one change opens to expire their blocks.
const ROUND_PAGES_MAX: usize = 16;

/// A partition's tier, as its leader sees it at one moment.
pub(super) struct PartitionTier<'a> {
    pub(super) tiering: &'a Tiering,
    pub(super) partition: &'a Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
    /// The partition's offsets and pointer, as the metadata has them.
    pub(super) bounds: LogBounds,
    pub(super) store: Store,
    /// The cluster and topic ids in the names of the partition's objects.
    pub(super) home: Home,
    pub(super) index: PartitionIndex,
    /// The id under which this cluster keeps its objects in the bucket.
    prefix: ClusterId,
}

impl<'a> PartitionTier<'a> {
    pub(super) fn new(
        tiering: &'a Tiering,
        partition: &'a Arc<Partition>,
        epoch: LeaderEpoch,
        bounds: LogBounds,
    ) -> Result<Self, Error> {
        let home = Home::new(tiering.metadata.image().bucket_prefix(), partition.topic_id());
        let index = partition.topic_partition().partition;
        Ok(Self {
            tiering,
            partition,
            epoch,
            bounds,
            store: tiering.store()?,
            prefix: home.cluster,
            home,
            index,
        })
    }

    /// Returns a `PartitionTier` that addresses the partition's snapshot `id` instead of its tier.
    /// A snapshot holds local records that are uploaded for a restore point.
    pub(super) fn in_snapshot(&self, id: ClusterId) -> Result<Self, Error> {
        let store = self.tiering.store()?.snapshots(self.prefix)?;
        let home = Home::new(id, self.home.topic);
        Ok(Self { store, home, bounds: LogBounds::default(), ..*self })
    }

    /// A new, unique id for an object that is written for the manifest of this `generation`.
    pub(super) fn new_id(&self, generation: u64) -> ObjectId {
        let nonce = self.tiering.random();
        ObjectId { generation, leader_epoch: self.epoch, nonce }
    }

    pub(super) fn objects(&self) -> Objects<'_> {
        Objects { store: &self.store, home: &self.home, index: self.index }
    }

    /// Checks that this cluster still holds the bucket, which another copy of the cluster (such as
    /// a clone started from copied disks) could have taken over. Call it before every write and
    /// deletion.
    pub(super) async fn check_claim(&self) -> Result<(), Error> {
        let intent = AccessIntent::Write(Some(self.home.topic));
        self.tiering.check_claim(self.prefix, intent).await
    }

    /// Whether deletions are allowed, which they are not while another copy of the cluster may need
    /// the objects. Check it before deleting records or manifests.
    pub(super) async fn may_delete(&self) -> Result<bool, Error> {
        self.tiering.may_delete(self.prefix).await
    }

    pub(super) async fn put(&self, entry: &Entry, chunks: Vec<Bytes>) -> Result<(), Error> {
        self.check_claim().await?;
        Ok(self.store.put(&self.home.object(self.index, entry), chunks).await?)
    }

    /// Downloads the index page that `entry` names.
    pub(super) async fn page(&self, entry: &Entry) -> Result<Manifest, Error> {
        Ok(self.store.page(&self.home, self.index, entry).await?)
    }

    /// Returns a reader of the tier as it is at `pointer`.
    fn source(&self, pointer: Pointer) -> Source {
        self.tiering.remote.source(self.partition.tiered().at(pointer))
    }

    /// The committed manifest; an empty one before the first upload.
    pub(super) async fn manifest(&self) -> Result<Arc<Manifest>, Error> {
        let Some(pointer) = self.bounds.pointer() else { return Ok(Arc::default()) };
        let source = self.source(pointer);
        // `retry_after_downloads` repeats the call until the downloads that it starts have finished.
        Ok(retry_after_downloads(|| source.manifest()).await?)
    }

    /// Starts a draft of the next manifest from `manifest`.
    pub(super) fn change(&self, mut manifest: Manifest) -> ManifestDraft<'_> {
        manifest.track_transactions();
        let generation = self.bounds.generation() + 1;
        ManifestDraft { tier: self, generation, manifest, has_gaps: false, garbage: Vec::new() }
    }
}

/// The draft of a partition's next manifest.
pub(super) struct ManifestDraft<'a> {
    pub(super) tier: &'a PartitionTier<'a>,
    /// The number of this manifest, which is one more than that of the committed one.
    pub(super) generation: u64,
    pub(super) manifest: Manifest,
    /// Whether compaction has left gaps in the offsets that this change uploaded.
    pub(super) has_gaps: bool,
    /// One entry for each object that the draft no longer needs.
    garbage: Vec<Entry>,
}

impl ManifestDraft<'_> {
    /// Replaces the index page at `index` by the entries that it lists.
    async fn unfold(&mut self, index: usize) -> Result<(), Error> {
        let entry = self.manifest.entries()[index].clone();
        self.manifest.unfold(index, &self.tier.page(&entry).await?);
        self.garbage.push(entry);
        Ok(())
    }

    /// Drops the expired blocks at the start of the manifest. It opens at most `ROUND_PAGES_MAX`
    /// index pages to find them. If the first entry is still an index page afterwards, a later
    /// change has to continue the expiry.
    pub(super) async fn expire(&mut self, expiry: &ExpiryPolicy) -> Result<(), Error> {
        let mut pages = 0;
        while let Some(first) = self.manifest.entries().first() {
            if first.is_block() && expiry.has_expired_block(first, self.manifest.bytes()) {
                let block = self.manifest.pop_front();
                self.garbage.extend(block.ends_object.then_some(block));
            } else if first.is_block() || pages == ROUND_PAGES_MAX {
                break;
            } else {
                let is_deleted = first.end <= expiry.log_start;
                pages += 1;
                match self.unfold(0).await {
                    // A lost page whose records are all deleted is dropped, so that it does not
                    // block DeleteRecords. The page's blocks are left to the periodic sweep, which
                    // removes the objects that no manifest lists.
                    Err(Error::Remote(error)) if is_deleted && error.is_loss() => {
                        self.manifest.pop_front();
                    }
                    unfolded => unfolded?,
                }
            }
        }
        Ok(())
    }

    /// Cuts the draft off at `end`, and opens the index pages that this requires.
    pub(super) async fn truncate(&mut self, end: Offset) -> Result<(), Error> {
        while let Some(index) = self.manifest.truncate(end) {
            self.unfold(index).await?;
        }
        Ok(())
    }

    /// Writes the manifest and its new pages.
    pub(super) async fn store(&mut self) -> Result<Pointer, Error> {
        let tier = self.tier;
        // `fold` moves entries of the manifest into a new index page.
        while let Some((page, bytes)) = self.manifest.fold(tier.new_id(self.generation)) {
            tier.put(&page, vec![bytes]).await?;
        }
        let id = tier.new_id(self.generation);
        let (pointer, bytes) = self.manifest.seal(tier.home.cluster, id);
        tier.put(&Entry::root(&pointer), vec![bytes]).await?;
        Ok(pointer)
    }

    /// Stores and commits the manifest. With `evict`, its end also becomes the local log start, so
    /// that replicas may delete the records below it from their disks. Returns the objects that may
    /// be deleted once the head for this manifest is written. The head is the object that repeats
    /// the manifest's pointer in the bucket.
    pub(super) async fn commit(mut self, evict: bool) -> Result<Vec<Entry>, Error> {
        let tier = self.tier;
        let pointer = self.store().await?;
        let source = tier.source(pointer);
        source.cache_manifest(self.manifest);

        let mut bounds = vec![Bound::Pointer(tier.bounds.generation(), Some(pointer))];
        bounds.extend(evict.then_some(Bound::LocalStart(pointer.end, pointer.max_timestamp)));
        let committed = tier.tiering.commit(tier.partition, tier.epoch, &bounds).await?;
        if committed.pointer() != Some(pointer) {
            return Err(Error::Superseded);
        }
        if let Some(before) = tier.bounds.pointer() {
            tier.source(before).forget();
            self.garbage.push(Entry::root(&before));
        }
        Ok(self.garbage)
    }
}
