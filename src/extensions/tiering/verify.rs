//! Checks a partition's objects for `purlin cluster verify`, and has the lost ones uploaded again.
//!
//! The objects are in the bucket. A *block* is an object with record batches, a *manifest* lists a
//! partition's blocks, and the metadata has a *pointer* to the current manifest. A *head* repeats
//! that pointer in the bucket, for restores. A block is *lost* if it is missing or corrupt.

use super::change::PartitionTier;
use super::{Error, LedPartition, Tiering};
use purlin_admin_api::audit::{TierCheck, TierStatus};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::PartitionId;
use purlin_base::types::tier::Pointer;
use purlin_remote::{Entry, Home, Objects};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most blocks that a verification downloads at once.
const VERIFIED_BLOCKS_MAX: usize = 4;

/// A callback that gets each download's size, and returns how long to pause, or `None` to stop.
type Pacer<'a> = &'a (dyn Fn(u64) -> Option<Duration> + Sync);

impl Tiering {
    /// Verifies a partition's objects. Returns the status and the cause of any problem, or `None`
    /// if the partition has no objects.
    pub async fn verify(
        &self,
        id: PartitionId,
        check: TierCheck,
        pacer: Pacer<'_>,
    ) -> Option<(TierStatus, Option<String>)> {
        let PartitionId { topic_id: topic, partition: index } = id;
        let partition = self.host.table.by_id(topic, index)?;
        let led_partition = LedPartition { topic, index, epoch: partition.leader_epoch() };
        let bounds = || Some(self.metadata.image().topic_by_id(topic)?.bounds(index));
        let current =
            || bounds()?.pointer().or_else(|| Some(self.points.snapshot(led_partition)?.pointer));
        let is_tiered = bounds()?.pointer().is_some();
        let first = current()?;
        let mut lost = Vec::new();
        let checked = async {
            let tier =
                PartitionTier::new(self, &partition, led_partition.epoch, Default::default())?;
            let tier = if is_tiered { tier } else { tier.in_snapshot(first.cluster)? };
            let objects = Objects { home: &Home::new(first.cluster, topic), ..tier.objects() };
            let directory = objects.home.heads(index);
            let is_published = self
                .leaders
                .lock()
                .get(&id)
                .is_some_and(|leader| leader.report().uploaded >= first.end);
            if is_tiered
                && is_published
                && purlin_remote::heads::newest(objects.store, objects.home, index).await?.is_none()
            {
                return Err(purlin_remote::Error::Missing(directory).into());
            }
            lost =
                find_corruption(objects, &blocks(objects, &current).await?, check, pacer).await?;
            if !lost.is_empty() {
                // Blocks that the manifest no longer lists are not lost, because expiry may have
                // deleted them during the check.
                let needed = blocks(objects, &current).await?;
                lost.retain(|block| {
                    needed
                        .binary_search_by_key(&(block.end, block.object), |entry| {
                            (entry.end, entry.object)
                        })
                        .is_ok()
                });
            }
            Ok::<_, Error>(lost.first().zip(lost.last()).map(|(first, last)| {
                format!(
                    "objects between offsets {} and {} are missing or corrupt, such as {}",
                    first.start,
                    last.end,
                    objects.name(first)
                )
            }))
        };
        let cause = match checked.await {
            Ok(None) => return Some((TierStatus::Intact, None)),
            Ok(Some(cause)) => cause,
            Err(error) if error.is_loss() => error.to_string(),
            Err(error) => return Some((TierStatus::Incomplete, Some(error.to_string()))),
        };
        self.points.note_corruption(led_partition);
        self.leaders.lock().get(&id).filter(|_| is_tiered).inspect(|leader| leader.repair(lost));
        Some((TierStatus::Damaged, Some(cause)))
    }
}

/// Returns the blocks of the current manifest. An upload may replace and delete that manifest
/// during the read, in which case the read starts again from the new pointer.
async fn blocks(
    objects: Objects<'_>,
    current: &(dyn Fn() -> Option<Pointer> + Sync),
) -> Result<Vec<Entry>, Error> {
    const ATTEMPTS: usize = 8;
    for _ in 0..ATTEMPTS {
        let Some(pointer) = current().filter(|pointer| pointer.cluster == objects.home.cluster)
        else {
            break;
        };
        match objects.inventory(&pointer).await {
            Err(error) if error.is_loss() && current() != Some(pointer) => {}
            inventory => return Ok(inventory?.blocks),
        }
    }
    Err(Error::Superseded)
}

/// Returns the blocks that are missing and, if `check` asks for checksums, those that are corrupt.
async fn find_corruption(
    objects: Objects<'_>,
    blocks: &[Entry],
    check: TierCheck,
    pacer: Pacer<'_>,
) -> Result<Vec<Entry>, Error> {
    let mut lost = objects.lost(blocks, &BTreeMap::new()).await?;
    let exists =
        |block: &&Entry| lost.binary_search_by_key(&block.end, |missing| missing.end).is_err();
    let present = Vec::from_iter(
        blocks.iter().filter(exists).filter(|_| check == TierCheck::Checksums).cloned(),
    );
    for batch in present.chunks(VERIFIED_BLOCKS_MAX) {
        let read =
            futures::future::join_all(batch.iter().map(|block| is_intact(objects, block))).await;
        for (block, is_intact) in batch.iter().zip(read) {
            lost.extend((!is_intact?).then(|| block.clone()));
        }
        let pause = pacer(batch.iter().map(|block| block.bytes).sum()).ok_or(Error::Superseded)?;
        tokio::time::sleep(pause).await;
    }
    lost.sort_dyn_by_key(|block| block.start);
    Ok(lost)
}

/// Whether the block can be downloaded and is valid. It tries twice, because a download can be
/// corrupted on its way.
async fn is_intact(objects: Objects<'_>, block: &Entry) -> Result<bool, purlin_remote::Error> {
    for _ in 0..2 {
        match objects.batches(block).await {
            Err(error) if error.is_loss() => {}
            read => return read.map(|_| true),
        }
    }
    Ok(false)
}
