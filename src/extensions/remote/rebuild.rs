//! Rebuilds a partition's lost *manifest*, its list of blocks in tiered storage. It starts from an
//! earlier manifest (the *base*), if there is one, and adds the blocks of later data objects. A
//! *block* is a run of batches in a data object.
//!
//! Each object's name has a leader epoch and the *generation* of the manifest that it was uploaded
//! for. An object that was uploaded but never committed may hold records that an unclean election
//! discarded. Within a generation, a rebuild therefore uses only the objects with the highest
//! leader epoch. Where the offsets of two generations overlap, it uses the later generation's
//! blocks.

use super::format::{self, object_id};
use super::{BlockBuilder, Entry, Error, Manifest, Objects, Summary};
use bytes::Bytes;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::remote_tier::Aborted;
use purlin_base::types::tier::{ObjectId, Pointer};
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use std::collections::BTreeMap;
use std::ops::Range;

/// The most index objects that a rebuild tries as its base. An index object holds a manifest, or a
/// page with a part of a manifest's list.
const REBUILD_BASES_MAX: usize = 8;

/// An object in the bucket's listing, with its size.
struct ListedObject {
    id: ObjectId,
    name: String,
    bytes: u64,
}

/// Builds a manifest that lists all its blocks directly, without pages. `pointer` names the
/// committed manifest, and has its end and size. The new manifest reaches from the start of
/// `needed` to that end, or to the first missing block. Fails if the manifest does not cover
/// `needed`. For retention, blocks without timestamps count as written at `now`.
pub async fn rebuild(
    objects: Objects<'_>,
    pointer: &Pointer,
    needed: Range<Offset>,
    now: TimestampMs,
) -> Result<Manifest, Error> {
    let start = needed.start;
    let sizes = objects.store.list(&objects.home.objects(objects.index)).await?;
    let (data, indexes) = candidates(&sizes, pointer.manifest);
    let mut manifest = Manifest::default();
    let mut generation = 0;
    for index in indexes.iter().rev().take(REBUILD_BASES_MAX) {
        match base(objects, index, start, &sizes).await {
            Ok(Some(base)) => {
                (manifest, generation) = (base, index.id.generation);
                break;
            }
            Err(error) if !error.is_loss() => return Err(error),
            _ => {}
        }
    }
    manifest.track_transactions();
    manifest.raise_start(start);
    let mut blocks_by_generation: BTreeMap<u64, Vec<Summary>> = BTreeMap::new();
    for object in &data[data.partition_point(|object| object.id.generation <= generation)..] {
        blocks_by_generation
            .entry(object.id.generation)
            .or_default()
            .extend(read(objects, object, now).await?);
    }
    // The blocks are first joined across gaps in their offsets. If that gives the end and the size
    // that the pointer records, the gaps come from compaction and not from lost objects.
    let mut across_gaps = manifest.clone();
    blocks_by_generation.values().for_each(|blocks| add(&mut across_gaps, blocks.clone(), true));
    if (across_gaps.end(), across_gaps.bytes()) == (pointer.end, pointer.bytes)
        && !has_overlaps(&blocks_by_generation)
    {
        return Ok(across_gaps);
    }
    // Data objects of the base's own generation that the base does not list are read too. The base
    // may never have been committed, and its leader may then have committed a manifest with more
    // blocks in the same generation.
    let mut later_blocks = Vec::new();
    for object in data.iter().filter(|object| object.id.generation == generation) {
        if manifest.entries().iter().all(|entry| entry.object != object.id) {
            match read(objects, object, now).await {
                Err(error) if error.is_loss() => {}
                blocks => later_blocks.extend(blocks?),
            }
        }
    }
    extend(&mut manifest, later_blocks, false);
    blocks_by_generation.into_values().for_each(|blocks| add(&mut manifest, blocks, false));
    if manifest.end() < needed.end {
        return Err(Error::Missing(format!("for offset {}", manifest.end())));
    }
    manifest.truncate(pointer.end.max(start));
    Ok(manifest)
}

/// A pointer to the newest intact manifest, for a partition that has lost its head (the bucket's
/// copy of the pointer). The metadata may never have committed that manifest. It is still usable,
/// because a leader uploads only records that replication has committed.
pub async fn newest_pointer(objects: Objects<'_>) -> Result<Option<Pointer>, Error> {
    let sizes = objects.store.list(&objects.home.objects(objects.index)).await?;
    let highest_id =
        ObjectId { generation: u64::MAX, leader_epoch: LeaderEpoch(i32::MAX), nonce: 0 };
    for index in candidates(&sizes, highest_id).1.iter().rev().take(REBUILD_BASES_MAX) {
        let bytes = objects.store.download(&index.name, index.bytes).await?;
        if let Some(manifest) = Manifest::unseal(&bytes).filter(Manifest::has_epochs) {
            return Ok(Some(manifest.seal(objects.home.cluster, index.id).0));
        }
    }
    Ok(None)
}

/// Returns the data objects up to and including the generation of the manifest `lost`, and the
/// index objects of earlier generations. Both lists are sorted by id.
fn candidates(
    sizes: &BTreeMap<String, u64>,
    lost: ObjectId,
) -> (Vec<ListedObject>, Vec<ListedObject>) {
    let listed = |(name, bytes): (&String, &u64)| {
        Some(ListedObject { id: object_id(name)?, name: name.clone(), bytes: *bytes })
    };
    let mut all: Vec<_> = sizes.iter().filter_map(listed).collect();
    all.retain(|object| {
        object.id.generation <= lost.generation && object.id.leader_epoch <= lost.leader_epoch
    });
    all.sort_dyn_by_key(|object| object.id);
    let ids = all.iter().map(|object| object.id).chain([lost]);
    let last: BTreeMap<u64, LeaderEpoch> =
        ids.map(|id| (id.generation, id.leader_epoch)).collect_tree();
    all.retain(|object| last[&object.id.generation] == object.id.leader_epoch);
    let (data, mut indexes): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|object| object.name.ends_with(".data"));
    indexes.retain(|object| object.id.generation < lost.generation);
    (data, indexes)
}

/// The manifest in the object `index`, with its entries replaced by all its blocks from `start` on.
/// Returns `None` if the object is no manifest, or if any of those blocks is missing.
async fn base(
    objects: Objects<'_>,
    index: &ListedObject,
    start: Offset,
    sizes: &BTreeMap<String, u64>,
) -> Result<Option<Manifest>, Error> {
    let bytes = objects.store.download(&index.name, index.bytes).await?;
    let Some(manifest) = Manifest::unseal(&bytes).filter(Manifest::has_epochs) else {
        return Ok(None);
    };
    let blocks: Vec<Entry> =
        objects.within(manifest.entries(), start..manifest.end()).await?.blocks;
    let is_complete = manifest.start() <= start && objects.lost(&blocks, sizes).await?.is_empty();
    Ok(is_complete.then(|| manifest.with_entries(blocks)))
}

/// Downloads a data object, and returns a `Summary` that describes each of its blocks.
async fn read(
    objects: Objects<'_>,
    object: &ListedObject,
    now: TimestampMs,
) -> Result<Vec<Summary>, Error> {
    let bytes = objects.store.download(&object.name, object.bytes).await?;
    let blocks =
        blocks_of(object.id, bytes, now).ok_or_else(|| Error::Corrupt(object.name.clone()))?;
    for block in &blocks {
        // A batch's own checksum does not cover its offset and leader epoch, so it would not show
        // if the download had corrupted them. Each block is therefore downloaded again, and must
        // match the checksum that was computed from the first download.
        objects.batches(&block.entry).await?;
    }
    Ok(blocks)
}

/// Whether any blocks overlap. Their bytes would count twice, so the total size could match the
/// pointer's although other blocks are lost.
fn has_overlaps(blocks_by_generation: &BTreeMap<u64, Vec<Summary>>) -> bool {
    let mut ranges = Vec::from_iter(
        blocks_by_generation.values().flatten().map(|block| (block.entry.start, block.entry.end)),
    );
    ranges.sort_dyn();
    !ranges.is_sorted_by(|range, next| range.1 <= next.0)
}

/// Adds one generation's blocks, in place of the offsets that they overlap.
fn add(manifest: &mut Manifest, blocks: Vec<Summary>, spans_gaps: bool) {
    if let Some(first) = blocks.iter().map(|block| block.entry.start).min() {
        manifest.truncate(first.max(manifest.start()));
    }
    extend(manifest, blocks, spans_gaps);
}

/// Appends the blocks, and stops at a gap unless `spans_gaps` is set. Repeated uploads may overlap.
fn extend(manifest: &mut Manifest, mut blocks: Vec<Summary>, spans_gaps: bool) {
    blocks.sort_dyn_by_key(|block| block.entry.start);
    for mut block in blocks {
        let end = manifest.end();
        if end < block.entry.end && (spans_gaps || block.entry.start <= end) {
            block.entry.start = end;
            let started_count = block.epochs.partition_point(|epoch| epoch.1 <= end);
            block.epochs.drain(..started_count.saturating_sub(1));
            manifest.push(block);
        }
    }
}

/// Splits a data object into its blocks. Returns `None` if the object is corrupt.
fn blocks_of(id: ObjectId, mut rest: Bytes, now: TimestampMs) -> Option<Vec<Summary>> {
    let mut blocks = Vec::<Summary>::new();
    let mut position = 0;
    let mut start = BatchHeader::parse(&rest).ok()?.base_offset;
    while !rest.is_empty() {
        let mut block = BlockBuilder::new(id, position, start);
        while !format::is_sealed(&rest) {
            let (header, batch) = BatchIter::new(&rest).next()?.ok()?;
            let is_intact = crc32c::crc32c(&batch[BatchHeader::CRC_COVERS_FROM..]) == header.crc;
            let is_next = (block.end()..Offset(i64::MAX / 2)).contains(&header.base_offset);
            (is_intact && is_next).then_some(())?;
            let length = batch.len();
            block.push(rest.split_to(length));
        }
        let (aborted, length) = format::unseal_first::<Vec<Aborted>>(&rest)?;
        rest = rest.slice(length..);
        let (mut summary, _) = block.finish(&aborted, now);
        summary.entry.ends_object = rest.is_empty();
        (position, start) = (position + summary.entry.length, summary.entry.end);
        blocks.push(summary);
    }
    Some(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::records::{BatchBuilder, Compression};

    const NOW: TimestampMs = TimestampMs(1);

    fn id(generation: u64) -> ObjectId {
        ObjectId { generation, leader_epoch: LeaderEpoch(0), nonce: 0 }
    }

    /// A block with one batch for each offset.
    fn block(offsets: Range<i64>) -> Vec<u8> {
        let mut block = BlockBuilder::new(id(0), 0, Offset(offsets.start));
        for offset in offsets {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.set_position(Offset(offset), LeaderEpoch(0));
            batch.append(NOW, None, Some(b"value"), &[]);
            block.push(batch.build());
        }
        block.finish(&[], NOW).1.concat()
    }

    #[test]
    fn a_later_generation_replaces_orphans_and_a_gap_ends_the_manifest() {
        let mut manifest = Manifest::default();
        for (generation, objects) in [(1, [0..2, 0..6]), (2, [4..7, 8..9])] {
            let parse =
                |offsets| blocks_of(id(generation), block(offsets).into(), NOW).expect("intact");
            add(&mut manifest, objects.into_iter().flat_map(parse).collect(), false);
        }
        let ranges = manifest
            .entries()
            .iter()
            .map(|entry| (entry.object.generation, entry.start.0..entry.end.0));
        assert_eq!(Vec::from_iter(ranges), [(1, 0..2), (1, 2..4), (2, 4..7)]);
    }

    #[test]
    fn a_damaged_object_never_passes_for_the_intact_one() {
        let intact = [block(0..2), block(2..3)].concat();
        let entries = |bytes: &[u8]| {
            let blocks = blocks_of(id(1), Bytes::copy_from_slice(bytes), NOW)?;
            Some(Vec::from_iter(blocks.into_iter().map(|block| block.entry)))
        };
        assert_eq!(entries(&intact).expect("intact")[1].position as usize, block(0..2).len());
        for bit in 0..intact.len() * 8 {
            let mut flipped = intact.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(entries(&flipped), entries(&intact));
            assert_ne!(entries(&intact[..bit / 8]), entries(&intact));
        }
    }
}
