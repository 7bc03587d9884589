//! Manifests and reads against a plain list of batches, and damaged input.

use super::block::Block;
use super::*;
use crate::manifest::PAGE_ENTRIES;
use bytes::Bytes;
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::remote_tier::Wake;
use purlin_base::types::tier::{Head, ObjectId, TierSettings};
use purlin_base::types::{ClusterId, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use purlin_bucket::ConnectOptions;
use purlin_bucket::faulty::{Fault, Server};
use std::sync::{Arc, Weak};
use std::time::Duration;

const INDEX: PartitionIndex = PartitionIndex(0);

struct NoReader;

impl Wake for NoReader {
    fn wake(&self) {}
}

fn id(nonce: u64) -> ObjectId {
    ObjectId { generation: 1, leader_epoch: LeaderEpoch(0), nonce }
}

fn batch(offset: i64) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.set_position(Offset(offset), LeaderEpoch(0));
    batch.append(TimestampMs(offset), None, Some(&[0; 100]), &[]);
    batch.build()
}

fn block(start: Offset, offsets: &[i64]) -> (Summary, Vec<Bytes>) {
    let mut block = BlockBuilder::new(id(start.0.unsigned_abs()), 0, start);
    offsets.iter().for_each(|offset| block.push(batch(*offset)));
    block.finish(&[], TimestampMs(0))
}

/// A tier with one block for each list of offsets.
async fn tier(blocks: impl IntoIterator<Item = Vec<i64>>, fetch_rate_max: u64) -> Source {
    let remote = Arc::new(Remote::default());
    remote.maintain(&TierSettings {
        url: None,
        instance_credentials: false,
        cache_bytes: 1 << 20,
        upload_interval_ms: 1,
        sweep_interval_ms: 1,
        grace_ms: 0,
        copy_rate_max: u64::MAX,
        fetch_rate_max,
    });
    let options = ConnectOptions { instance_credentials: false, retry_timeout: Duration::ZERO };
    let bucket = Server::default().client(Fault::None);
    let store = remote.connect(bucket, options, tokio::runtime::Handle::current());
    let home = Home::new(ClusterId([1; 16]), TopicId([2; 16]));
    let mut manifest = Manifest::default();
    let mut ids = (0..u64::MAX).rev().map(id);
    for offsets in blocks {
        let (summary, chunks) = block(manifest.end(), &offsets);
        store.put(&home.object(INDEX, &summary.entry), chunks).await.unwrap();
        manifest.push(summary);
        while let Some((page, bytes)) = manifest.fold(ids.next().unwrap()) {
            store.put(&home.object(INDEX, &page), vec![bytes]).await.unwrap();
        }
    }
    let (pointer, bytes) = manifest.seal(home.cluster, ids.next().unwrap());
    store.put(&home.object(INDEX, &Entry::root(&pointer)), vec![bytes]).await.unwrap();
    Source { remote, topic: home.topic, index: INDEX, pointer, reader: Weak::<NoReader>::new() }
}

async fn first_batch(source: &Source, offset: i64) -> Bytes {
    retry_after_downloads(|| source.read(Offset(offset)..source.pointer.end, 0, true))
        .await
        .unwrap()
        .bytes
}

#[tokio::test]
async fn scenario_15_a_block_spans_more_than_31_bits_of_offsets() {
    let source = tier([vec![0, 1 << 33], vec![1 << 40]], u64::MAX).await;
    for (from, found) in [(0, 0), (1, 1 << 33), (1 << 32, 1 << 33), ((1 << 33) + 1, 1 << 40)] {
        assert_eq!(first_batch(&source, from).await, batch(found));
    }
}

#[tokio::test]
async fn pages_of_pages_keep_the_manifest_small_and_a_look_up_to_four_requests() {
    let count = (PAGE_ENTRIES * (PAGE_ENTRIES + 1) + 2) as i64;
    let source = tier((0..count).map(|offset| vec![offset]), u64::MAX).await;
    let found = source.first_since(TimestampMs(9_000), &(Offset(0)..Offset(count))).await;
    assert_eq!((found.unwrap().unwrap().1, source.remote.counts().gets), (Offset(9_000), 4));
    let levels =
        Vec::from_iter(source.manifest().unwrap().entries().iter().map(|entry| entry.level));
    assert_eq!(levels, [0, 2, 1, 0]);
    let mut random = Seeded::new(purlin_base::testing::seed::get(1));
    for _ in 0..100 {
        let offset = random.below(count.unsigned_abs()) as i64;
        assert_eq!(first_batch(&source, offset).await, batch(offset));
        let mut truncated =
            Manifest::clone(&retry_after_downloads(|| source.manifest()).await.unwrap());
        while let Some(index) = truncated.truncate(Offset(offset)) {
            let page =
                retry_after_downloads(|| source.page(&truncated.entries()[index])).await.unwrap();
            truncated.unfold(index, &page);
        }
        assert_eq!(truncated.bytes(), offset.unsigned_abs() * batch(0).len() as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sequential_reader_is_read_ahead_of_once_and_within_the_quota() {
    let length = u64::from(block(Offset(0), &[0]).0.entry.length);
    let source = tier((0..40).map(|offset| vec![offset]), length).await;
    for offset in 0..3 {
        first_batch(&source, offset).await;
    }
    tokio::time::sleep(Duration::from_millis(5_500)).await;
    assert_eq!(source.remote.counts().gets, 1 + 8, "the manifest, and a block a second");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(source.remote.counts().gets, 1 + 3 + 16);
    for offset in 3..40 {
        assert_eq!(first_batch(&source, offset).await, batch(offset));
    }
    assert_eq!(source.remote.counts().gets, 1 + 40);
}

#[tokio::test(start_paused = true)]
async fn a_slice_never_serves_a_batch_with_a_flipped_bit() {
    let offsets = Vec::from_iter(0..4_000);
    let (summary, chunks) = block(Offset(0), &offsets);
    for byte in std::iter::once(None).chain((0..70).map(Some)) {
        let source = tier([offsets.clone()], u64::MAX).await;
        let mut bytes = chunks.concat();
        byte.into_iter().for_each(|at| bytes[batch(0).len() + at] ^= 1);
        let name = Home::new(source.pointer.cluster, source.topic).object(INDEX, &summary.entry);
        source.remote.link().unwrap().0.put(&name, vec![bytes.into()]).await.unwrap();
        assert_eq!(first_batch(&source, 0).await, batch(0));
        assert!(
            byte.is_some() || source.remote.counts().downloaded_bytes < summary.entry.bytes / 2
        );
        let second =
            retry_after_downloads(|| source.read(Offset(1)..source.pointer.end, 0, true)).await;
        assert_eq!(
            second.map(|read| read.bytes),
            byte.map_or(Ok(batch(1)), |_| Err(Error::Corrupt(name))),
            "{byte:?}"
        );
        if byte.is_none() {
            assert_eq!(first_batch(&source, 3_999).await, batch(3_999));
        }
    }
}

#[tokio::test]
async fn a_rebuild_tells_the_gaps_of_compaction_from_a_lost_object() {
    let source = tier([vec![3, 4], vec![7], vec![9]], u64::MAX).await;
    let store = &source.remote.link().unwrap().0;
    let home = &Home::new(source.pointer.cluster, source.topic);
    let objects = Objects { store, home, index: INDEX };
    let rebuilt = || rebuild(objects, &source.pointer, Offset(0)..Offset(10), TimestampMs(0));
    let entries = rebuilt().await.unwrap().entries().to_vec();
    assert_eq!(
        Vec::from_iter(entries.iter().map(|entry| entry.start.0..entry.end.0)),
        [0..5, 5..8, 8..10]
    );
    objects.remove(&entries[1..2]).await.unwrap();
    assert!(rebuilt().await.is_err_and(|error| error.is_loss()));
}

#[test]
fn damaged_bytes_are_refused_and_forged_ones_do_not_panic() {
    let (summary, chunks) = block(Offset(0), &[0, 1]);
    let entry = summary.entry.clone();
    let mut manifest = Manifest::default();
    manifest.push(summary);
    let (pointer, sealed) = manifest.seal(ClusterId::ZERO, id(7));
    let root = Entry::root(&pointer);
    assert_eq!(Manifest::decode(&root, &sealed), Some(manifest));
    let mut random = Seeded::new(purlin_base::testing::seed::get(1));
    for original in [sealed.to_vec(), chunks.concat()].iter().cycle().take(20_000) {
        let mut bytes = original.clone();
        bytes[random.below(original.len() as u64) as usize] ^= 1 + random.below(255) as u8;
        assert_eq!(Manifest::decode(&root, &bytes), None);
        let _ = Block::decode(&entry, &bytes.clone().into()).map(Block::restored);
        bytes.truncate(bytes.len() - 4);
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        let _ = (Manifest::decode(&root, &bytes), format::unseal::<Head>(&bytes));
    }
}
