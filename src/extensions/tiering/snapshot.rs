//! Copies a partition's local records for a restore point, adding to its last snapshot if it can.
//!
//! Invariant: a snapshot that has a record also has the tombstone or marker that follows it.

use super::Error;
use super::change::Target;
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
/// A snapshot that holds more than its log is replaced at this age, so that deleted values leave
/// the bucket.
const SNAPSHOT_AGE_MS_MAX: i64 = 86_400_000;

#[derive(Clone, Copy)]
pub(super) struct NewSnapshot {
    pub(super) snapshot: Snapshot,
    /// Whether compaction had removed some of the records that were to be added.
    pub(super) has_gaps: bool,
}

/// Takes a snapshot of the offsets that are still local, or returns `None` if there are none. With
/// `checks`, it first verifies that the objects of `previous` exist.
pub(super) async fn take(
    target: &Target<'_>,
    offsets: Range<Offset>,
    previous: Option<Snapshot>,
    checks: bool,
) -> Result<Option<NewSnapshot>, Error> {
    let Target { tiering, partition, epoch, .. } = *target;
    let (start, bytes) = spawn::in_place(|| partition.uploads(epoch).local_tail(offsets.start))?;
    if start >= offsets.end {
        return Ok(None);
    }
    if let Some(previous) = previous
        && continues(target, &previous, start..offsets.end)?
        && !is_wasteful(target, &previous, bytes)
    {
        match extend(&target.in_snapshot(previous.pointer.cluster)?, previous, offsets.end, checks)
            .await
        {
            // The cleaner may have got further meanwhile.
            Ok(extended) if continues(target, &previous, start..offsets.end)? => {
                return Ok(Some(extended));
            }
            Ok(_) => {}
            Err(error) if error.is_loss() => {
                purlin_base::error!(partition = %partition.topic_partition(), %error, "taking a new snapshot");
            }
            Err(error) => return Err(error),
        }
    }
    let expiries = || partition.history().horizon().map(|horizon| horizon.expiries);
    let before = expiries();
    let mut manifest = Manifest::default();
    manifest.raise_start(start);
    let fresh = target.in_snapshot(ClusterId(tiering.metadata.random_id()))?;
    let snapshot = add(&fresh, manifest, 1, offsets.end).await?;
    if expiries() == before { Ok(Some(snapshot)) } else { Err(Error::Superseded) }
}

/// Whether a log with these offsets ends before the snapshot does, or has other records there.
pub(super) fn has_lost(
    target: &Target<'_>,
    Snapshot { pointer, .. }: &Snapshot,
    offsets: Range<Offset>,
) -> Result<bool, Error> {
    let (epoch, end) =
        target.partition.lookups().epoch_end_offset(target.epoch, pointer.last_epoch)?;
    Ok(offsets.start < pointer.end
        && (epoch != pointer.last_epoch || end.min(offsets.end) < pointer.end))
}

/// Whether `previous` can be extended: the log has the same history, and still has every tombstone
/// and marker that follows the snapshot.
fn continues(
    target: &Target<'_>,
    previous: &Snapshot,
    offsets: Range<Offset>,
) -> Result<bool, Error> {
    let pointer = &previous.pointer;

    Ok((pointer.first.0..pointer.end).contains(&offsets.start)
        && !has_lost(target, previous, offsets)?
        && target
            .partition
            .history()
            .horizon()
            .is_some_and(|horizon| horizon.offset <= pointer.end))
}

/// Whether `previous` should be replaced because it is too fragmented, too large or too old.
fn is_wasteful(target: &Target<'_>, previous: &Snapshot, log_bytes: u64) -> bool {
    let pointer = &previous.pointer;
    let age_ms = target.tiering.host.clock.now().since(previous.begun).0;
    // What the log still has of the snapshot's offsets. Later records must not hide a deletion.
    let later = spawn::in_place(|| target.partition.uploads(target.epoch).local_tail(pointer.end));
    let kept_bytes = log_bytes.saturating_sub(later.map_or(0, |rest| rest.1));
    pointer.manifest.generation >= SNAPSHOT_GENERATIONS_MAX
        || pointer.bytes > 2 * log_bytes + SNAPSHOT_SLACK_BYTES
        || (age_ms > SNAPSHOT_AGE_MS_MAX && pointer.bytes != kept_bytes)
}

async fn extend(
    target: &Target<'_>,
    previous: Snapshot,
    end: Offset,
    checks: bool,
) -> Result<NewSnapshot, Error> {
    let objects = target.objects();
    let pointer = &previous.pointer;
    if checks {
        let blocks = objects.inventory(pointer).await?.blocks;
        if let Some(lost) = objects.lost(&blocks, &BTreeMap::new()).await?.first() {
            return Err(purlin_remote::Error::Missing(objects.name(lost)).into());
        }
    }
    if pointer.end == end {
        return Ok(NewSnapshot { snapshot: previous, has_gaps: false });
    }
    let manifest = target.page(&Entry::root(pointer)).await?;
    let mut taken = add(target, manifest, pointer.manifest.generation + 1, end).await?;
    taken.snapshot.begun = previous.begun;
    Ok(taken)
}

async fn add(
    target: &Target<'_>,
    manifest: Manifest,
    generation: u64,
    end: Offset,
) -> Result<NewSnapshot, Error> {
    let begun = target.tiering.host.clock.now();
    let mut change = target.change(manifest);
    change.generation = generation;
    while change.manifest.end() < end {
        let from = change.manifest.end();
        let (_, bytes) =
            spawn::in_place(|| target.partition.uploads(target.epoch).local_tail(from))?;
        change
            .upload(Upload { offsets: from..end, bytes, rest_bytes: 0, block_bytes: BLOCK_BYTES })
            .await?;
        if change.manifest.end() == from {
            // Compaction has left nothing of the rest.
            break;
        }
    }
    let has_gaps = change.has_gaps;
    Ok(NewSnapshot { snapshot: Snapshot { pointer: change.store().await?, begun }, has_gaps })
}
