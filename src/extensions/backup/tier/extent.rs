//! Chooses the *extent* of each partition: the offsets that a restore from tiered storage takes.
//!
//! Records are in objects called *blocks*. A *head* names the manifest that lists a tiered
//! partition's blocks. A *restore point* records the offsets of all partitions and groups as of one
//! moment.
//!
//! Transactions are restored only up to the point, where all partitions agree on them. Later
//! records outside of transactions are safe to restore: groups go back to the point, and at worst
//! process them again.
//!
//! The source cluster has uploaded the records, and they are restored into the target cluster.

use super::contents::{UploadedPartition, uploaded};
use crate::Later;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::point::{Saved, Snapshot};
use purlin_base::types::tier::{Head, Pointer};
use purlin_base::types::{ClusterId, Offset, PartitionId, PartitionIndex, TimestampMs};
use purlin_remote::heads::RetiredHead;
use purlin_remote::{Entry, Home, Objects, Store, UnfinishedTransaction};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// The offsets `start..end` to restore of one partition. Those below `attached` are not copied,
/// because the target serves them from the source's objects.
#[derive(Debug, Default)]
pub(super) struct Extent {
    pub(super) start: Offset,
    /// The end of the *attached* offsets, which the target serves from the source's objects.
    pub(super) attached: Offset,
    pub(super) end: Offset,
    /// The manifest of a *retired* head, which is one from before a deletion of records, if the
    /// target must attach it instead of the newest one.
    pub(super) retired: Option<Pointer>,
    /// The blocks from `attached` on, which are copied, in order. They may overlap.
    pub(super) copied: Vec<Blocks>,
    /// The committed or aborted transactions whose markers lie beyond `end`. The restore aborts all
    /// other transactions that are open at `end`.
    pub(super) markers: Vec<(UnfinishedTransaction, TimestampMs)>,
    /// How the restored partition will differ from the restore point.
    pub(super) deviations: Vec<PointDeviation>,
    /// Offsets between the copied blocks that the bucket lacks.
    pub(super) gaps: Vec<Range<Offset>>,
    /// Whether the extent includes all records after the time that the restore's `--at` flag gives.
    /// A second run may then find more records.
    pub(super) may_grow: bool,
}

/// Consecutive blocks of one head or snapshot, with the location of their objects. A *snapshot* has
/// the blocks that were uploaded for a restore point.
#[derive(Debug, Clone)]
pub(super) struct Blocks {
    store: Store,
    /// The bucket, cluster and topic under which the objects are stored.
    home: Home,
    index: PartitionIndex,
    /// The manifest entries of the blocks.
    pub(super) entries: Vec<Entry>,
    /// If a gap follows these blocks, these are the committed or aborted transactions whose markers
    /// are missing.
    pub(super) markers: Vec<(UnfinishedTransaction, TimestampMs)>,
}

/// How a restored partition differs from the restore point, which the operator is warned of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PointDeviation {
    /// This many uploaded offsets are not restored.
    LeftOut(i64),
    /// The partition has transactions from after the point.
    Ahead,
    /// The restore point does not include the partition, or the partition's uploads do not reach
    /// the point.
    Unsaved,
    /// Records that a group had yet to process were deleted after the point.
    Deleted,
    /// As `Deleted`, but the records are restored. They were within the *grace period*, for which
    /// deleted records stay in the bucket.
    Undeleted,
}

impl Blocks {
    /// Narrows the blocks to `offsets`, and drops those that lie outside.
    pub(super) fn clip(&mut self, offsets: &Range<Offset>) {
        self.entries.retain_mut(|block| {
            (block.start, block.end) = (block.start.max(offsets.start), block.end.min(offsets.end));
            block.start < block.end
        });
    }

    pub(super) fn objects(&self) -> Objects<'_> {
        Objects { store: &self.store, home: &self.home, index: self.index }
    }
}

/// One partition in the source's bucket.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) store: &'a Store,
    pub(super) cluster: ClusterId,
    pub(super) partition_id: PartitionId,
    /// The partition's uploaded head and manifest, or `None` if the bucket has none.
    pub(super) tier: Option<&'a UploadedPartition>,
}

impl Source<'_> {
    async fn blocks(
        &self,
        store: Store,
        cluster: ClusterId,
        entries: &[Entry],
        offsets: Range<Offset>,
    ) -> Result<Blocks, purlin_remote::Error> {
        let empty = Blocks {
            store,
            home: Home::new(cluster, self.partition_id.topic_id),
            index: self.partition_id.partition,
            entries: Vec::new(),
            markers: Vec::new(),
        };
        let entries = if offsets.is_empty() {
            Vec::new()
        } else {
            empty.objects().within(entries, offsets).await?.blocks
        };
        Ok(Blocks { entries, ..empty })
    }

    /// The blocks within `offsets` that the manifest of `tier` lists.
    pub(super) async fn blocks_of_tier(
        &self,
        tier: &UploadedPartition,
        offsets: Range<Offset>,
    ) -> Result<Blocks, purlin_remote::Error> {
        self.blocks(self.store.clone(), tier.head.pointer.cluster, tier.manifest.entries(), offsets)
            .await
    }

    /// The blocks of a snapshot within `offsets`. Fails if an object is missing, because a
    /// compacted topic with a gap would be wrong, and not just short.
    pub(super) async fn blocks_of_snapshot(
        &self,
        snapshot: &Snapshot,
        offsets: Range<Offset>,
    ) -> Result<Blocks, purlin_remote::Error> {
        let store = self.store.snapshots(self.cluster)?;
        let pointer = &snapshot.pointer;
        let objects = Objects {
            store: &store,
            home: &Home::new(pointer.cluster, self.partition_id.topic_id),
            index: self.partition_id.partition,
        };
        let missing = |entry| {
            purlin_remote::Error::Missing(format!(
                "{}/points/{}",
                self.cluster,
                objects.name(entry)
            ))
        };
        let root = Entry::root(pointer);
        let entries = match objects.inventory(pointer).await {
            Err(error) if error.is_loss() => {
                let rebuilt = purlin_remote::rebuild(
                    objects,
                    pointer,
                    pointer.first.0..pointer.end,
                    snapshot.begun,
                )
                .await;
                rebuilt
                    .map_err(|error| if error.is_loss() { missing(&root) } else { error })?
                    .entries()
                    .to_vec()
            }
            inventory => inventory?.blocks,
        };
        let blocks = self.blocks(store.clone(), pointer.cluster, &entries, offsets).await?;
        let lost = objects.lost(&blocks.entries, &BTreeMap::new()).await?;
        lost.first().map(missing).map_or(Ok(blocks), Err)
    }

    /// The extent of everything that the partition has uploaded.
    pub(super) fn whole(&self) -> Extent {
        let Some(tier) = self.tier else { return Extent::default() };
        let end = tier.head.pointer.end;
        let markers = tier.markers();
        let retired = (!tier.has_head).then_some(tier.head.pointer);
        Extent {
            start: tier.head.start.min(end),
            attached: end,
            end,
            markers,
            retired,
            ..Extent::default()
        }
    }

    /// The extent of a partition that is not tiered, and so has only the restore point's snapshot.
    pub(super) async fn snapshot(
        &self,
        Saved { cut, snapshot, .. }: Saved,
    ) -> Result<Extent, purlin_remote::Error> {
        let mut extent = Extent { start: cut.start, end: cut.end, ..Extent::default() };
        if let Some(snapshot) = snapshot {
            extent.copied.push(self.blocks_of_snapshot(&snapshot, cut.start..cut.end).await?);
        }
        Ok(extent)
    }

    /// The extent of a tiered partition at a restore point. `saved` is the partition's state in
    /// that point, and its `cut` has the partition's offsets at that moment. `unprocessed` is the
    /// lowest offset that a restored group has yet to read. `later` says which records from after
    /// the point to take.
    pub(super) async fn at_point(
        &self,
        saved: Option<Saved>,
        unprocessed: Option<Offset>,
        later: Later,
    ) -> Result<Extent, purlin_remote::Error> {
        let mut extent = self.whole();
        let uploaded_end = extent.end;
        let reaches = |saved: &Saved| {
            uploaded_end.max(saved.cut.start)
                >= saved.snapshot.map_or(saved.cut.end, |snapshot| snapshot.pointer.first.0)
        };
        let Some(Saved { cut, snapshot, .. }) = saved.filter(reaches) else {
            extent.deviations.push(PointDeviation::Unsaved);
            return Ok(extent);
        };
        let has_no_later_transactions = cut.stable == cut.end
            && self.tier.is_none_or(|tier| tier.manifest.non_transactional_from() <= cut.end);
        let takes_later_records = uploaded_end > cut.end
            && (later == Later::All || (later == Later::Plain && has_no_later_transactions));
        if takes_later_records {
            extent.deviations.extend((!has_no_later_transactions).then_some(PointDeviation::Ahead));
        } else {
            // Only offsets that were stable at the point are attached, because later blocks may
            // show a transaction as committed that was still open then.
            (extent.attached, extent.end) = (cut.stable.min(uploaded_end), cut.end);
            extent.markers.clear();
            extent.deviations.extend(
                (uploaded_end > cut.end)
                    .then(|| PointDeviation::LeftOut(uploaded_end.since(cut.end))),
            );
        }
        extent.start = extent.start.max(cut.start).min(extent.end);
        let deleted = unprocessed.unwrap_or(extent.start)..extent.start;
        let earlier = self.retired_heads_covering(deleted.clone()).await?;
        if let Some(UploadedPartition { head, .. }) = earlier.first() {
            (extent.start, extent.retired) = (head.start, Some(head.pointer));
            extent.attached = extent.attached.min(head.pointer.end);
            extent.deviations.push(PointDeviation::Undeleted);
        }
        let rest = extent.start.max(extent.attached)..extent.end;
        if extent.attached <= extent.start {
            extent.attached = Offset::ZERO;
        }
        for tier in earlier.iter().chain(self.tier) {
            extent.copied.push(self.blocks_of_tier(tier, rest.clone()).await?);
        }
        if let Some(snapshot) =
            snapshot.as_ref().filter(|_| uploaded_end < cut.end || !earlier.is_empty())
        {
            extent.copied.push(self.blocks_of_snapshot(snapshot, rest).await?);
        }
        extent.copied.sort_dyn_by_key(|blocks| blocks.entries.first().map(|block| block.start));
        let first = extent.start.max(extent.attached);
        let covered = extent
            .copied_blocks()
            .fold(first, |end, block| if block.start <= end { end.max(block.end) } else { end });
        if !deleted.is_empty() && (extent.start > deleted.start || covered < extent.end) {
            extent.deviations.push(PointDeviation::Deleted);
        }
        Ok(extent)
    }

    /// Finds the retired heads from which the deleted `offsets` can be restored, as far as the
    /// bucket still has them. Returns as few heads as possible, in offset order.
    async fn retired_heads_covering(
        &self,
        mut offsets: Range<Offset>,
    ) -> Result<Vec<UploadedPartition>, purlin_remote::Error> {
        let store = self.store;
        let home = &Home::new(self.cluster, self.partition_id.topic_id);
        let index = self.partition_id.partition;
        let mut heads = Vec::<Head>::new();
        let mut chosen = Vec::new();
        let mut retired = if offsets.is_empty() {
            Vec::new()
        } else {
            RetiredHead::list(store, &home.retired(index)).await?
        };
        while let Some(last) = retired.pop()
            && heads.last().is_none_or(|head| head.pointer.first.0 > offsets.start)
        {
            heads.push(last.read(store).await?);
        }
        let start = |head: &Head, from: Offset| head.pointer.first.0.max(from);
        while let Some(head) = heads
            .iter()
            .filter(|head| start(head, offsets.start) < head.pointer.end.min(offsets.end))
            .min_by_key(|head| (start(head, offsets.start), Reverse(head.pointer.end)))
        {
            let head = Head { start: start(head, offsets.start), ..head.clone() };
            offsets.start = head.pointer.end;
            chosen.extend(uploaded(Objects { store, home, index }, head, true).await?);
        }
        Ok(chosen)
    }
}

impl Extent {
    pub(super) fn copied_blocks(&self) -> impl Iterator<Item = &Entry> {
        self.copied.iter().flat_map(|blocks| &blocks.entries)
    }
}
