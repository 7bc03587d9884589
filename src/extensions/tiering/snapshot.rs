//! Copies a partition's local records for a restore point, adding to its last snapshot if it can.
//!
//! A *restore point* is a state of the cluster that is saved in the bucket. A *snapshot* is its
//! copy of records that tiering does not upload. A *marker* is a transaction's commit or abort
//! marker. A *manifest* lists a snapshot's objects. The log's *horizon* is the offset below which
//! compaction may have removed tombstones and markers.
//!
//! Invariant: if a snapshot has a record, it also has any tombstone or marker for that record
//! within the snapshot's offsets. A restore could otherwise bring back a deleted value, or leave a
//! transaction open.

use super::Error;
use super::change::PartitionTier;
use super::policy::Upload;
use crate::limits::{BLOCK_BYTES, SNAPSHOT_SLACK_BYTES};
use purlin_base::env::spawn;
use purlin_base::types::point::Snapshot;
use purlin_base::types::{ClusterId, Offset};
use purlin_remote::{Entry, Manifest};
use std::collections::BTreeMap;
use std::ops::Range;

/// A snapshot is replaced after it has been extended this many times.
const SNAPSHOT_GENERATIONS_MAX: u64 = 1_024;
/// A snapshot is replaced at this age if it still has records that the log has dropped, so that
/// deleted values leave the bucket.
const SNAPSHOT_AGE_MS_MAX: i64 = 86_400_000;

/// A snapshot that was just taken or extended.
#[derive(Clone, Copy)]
pub(super) struct NewSnapshot {
    pub(super) snapshot: Snapshot,
    /// Whether compaction had left gaps in the offsets that were just uploaded.
    pub(super) has_gaps: bool,
}

/// Takes a snapshot of the offsets that are still local, or returns `None` if there are none. With
/// `verifies_objects`, it first verifies that the objects of `previous` exist.
pub(super) async fn take(
    tier: &PartitionTier<'_>,
    offsets: Range<Offset>,
    previous: Option<Snapshot>,
    verifies_objects: bool,
) -> Result<Option<NewSnapshot>, Error> {
    let PartitionTier { tiering, partition, epoch, .. } = *tier;
    let (start, bytes) = spawn::in_place(|| partition.uploads(epoch).local_tail(offsets.start))?;
    if start >= offsets.end {
        return Ok(None);
    }
    if let Some(previous) = previous
        && can_extend(tier, &previous, start..offsets.end)?
        && !should_replace(tier, &previous, bytes)
    {
        match extend(
            &tier.in_snapshot(previous.pointer.cluster)?,
            previous,
            offsets.end,
            verifies_objects,
        )
        .await
        {
            // The check is repeated, because the log cleaner may have removed a tombstone or marker
            // during the upload.
            Ok(extended) if can_extend(tier, &previous, start..offsets.end)? => {
                return Ok(Some(extended));
            }
            Ok(_) => {}
            Err(error) if error.is_loss() => {
                purlin_base::error!(partition = %partition.topic_partition(), %error, "taking a new snapshot");
            }
            Err(error) => return Err(error),
        }
    }
    // The snapshot is valid only if compaction removes no tombstone or marker while it is uploaded.
    // `expiries` changes whenever that happens.
    let expiries = || partition.history().horizon().map(|horizon| horizon.expiries);
    let before = expiries();
    let mut manifest = Manifest::default();
    manifest.raise_start(start);
    let fresh = tier.in_snapshot(ClusterId(tiering.metadata.random_id()))?;
    let snapshot = add(&fresh, manifest, 1, offsets.end).await?;
    if expiries() == before { Ok(Some(snapshot)) } else { Err(Error::Superseded) }
}

/// Whether the log has lost records of the snapshot: `offsets` ends before the snapshot does, or
/// the leader epochs show that the log has other records at the snapshot's offsets.
pub(super) fn has_lost(
    tier: &PartitionTier<'_>,
    Snapshot { pointer, .. }: &Snapshot,
    offsets: Range<Offset>,
) -> Result<bool, Error> {
    let (epoch, end) = tier.partition.lookups().epoch_end_offset(tier.epoch, pointer.last_epoch)?;
    Ok(offsets.start < pointer.end
        && (epoch != pointer.last_epoch || end.min(offsets.end) < pointer.end))
}

/// Whether `previous` can be extended: the log has the same history, and still has every tombstone
/// and marker that follows the snapshot.
fn can_extend(
    tier: &PartitionTier<'_>,
    previous: &Snapshot,
    offsets: Range<Offset>,
) -> Result<bool, Error> {
    let pointer = &previous.pointer;

    Ok((pointer.first.0..pointer.end).contains(&offsets.start)
        && !has_lost(tier, previous, offsets)?
        && tier.partition.history().horizon().is_some_and(|horizon| horizon.offset <= pointer.end))
}

/// Whether `previous` should be replaced because it is too fragmented, too large or too old.
fn should_replace(tier: &PartitionTier<'_>, previous: &Snapshot, log_bytes: u64) -> bool {
    let pointer = &previous.pointer;
    let age_ms = tier.tiering.host.clock.now().since(previous.begun).0;
    // `kept_bytes` is the size of what the log still has at the snapshot's offsets. Later records
    // are subtracted, so that their bytes do not hide a deletion.
    let later = spawn::in_place(|| tier.partition.uploads(tier.epoch).local_tail(pointer.end));
    let kept_bytes = log_bytes.saturating_sub(later.map_or(0, |rest| rest.1));
    pointer.manifest.generation >= SNAPSHOT_GENERATIONS_MAX
        || pointer.bytes > 2 * log_bytes + SNAPSHOT_SLACK_BYTES
        || (age_ms > SNAPSHOT_AGE_MS_MAX && pointer.bytes != kept_bytes)
}

/// Adds the records up to `end` to `previous`. With `verifies_objects`, it fails if an object of
/// `previous` is missing.
async fn extend(
    tier: &PartitionTier<'_>,
    previous: Snapshot,
    end: Offset,
    verifies_objects: bool,
) -> Result<NewSnapshot, Error> {
    let objects = tier.objects();
    let pointer = &previous.pointer;
    if verifies_objects {
        let blocks = objects.inventory(pointer).await?.blocks;
        if let Some(lost) = objects.lost(&blocks, &BTreeMap::new()).await?.first() {
            return Err(purlin_remote::Error::Missing(objects.name(lost)).into());
        }
    }
    if pointer.end == end {
        return Ok(NewSnapshot { snapshot: previous, has_gaps: false });
    }
    let manifest = tier.page(&Entry::root(pointer)).await?;
    let mut new_snapshot = add(tier, manifest, pointer.manifest.generation + 1, end).await?;
    new_snapshot.snapshot.begun = previous.begun;
    Ok(new_snapshot)
}

/// Uploads the records from the end of `manifest` up to `end`, and stores the extended manifest.
async fn add(
    tier: &PartitionTier<'_>,
    manifest: Manifest,
    generation: u64,
    end: Offset,
) -> Result<NewSnapshot, Error> {
    let begun = tier.tiering.host.clock.now();
    let mut change = tier.change(manifest);
    change.generation = generation;
    while change.manifest.end() < end {
        let from = change.manifest.end();
        let (_, bytes) = spawn::in_place(|| tier.partition.uploads(tier.epoch).local_tail(from))?;
        change
            .upload(Upload {
                offsets: from..end,
                bytes,
                remainder_bytes_min: 0,
                block_bytes: BLOCK_BYTES,
            })
            .await?;
        if change.manifest.end() == from {
            // Compaction has left nothing of the rest.
            break;
        }
    }
    let has_gaps = change.has_gaps;
    Ok(NewSnapshot { snapshot: Snapshot { pointer: change.store().await?, begun }, has_gaps })
}
