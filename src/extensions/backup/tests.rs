//! The format, the directory under power loss, the bucket under faults, and the pure steps of
//! copying and restoring.

use super::chunk::{ChunkReader, ChunkWriter};
use super::format::{self, Index, Partition, Snapshot, Topic};
use super::gaps::{BatchOrigin, Gaps};
use super::take::inherit;
use super::{Error, Meter, Store, verify};
use bytes::Bytes;
use purlin_base::env::disk::{Disk as _, OpenMode};
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::records::{
    BatchBuilder, BatchHeader, BatchIter, Compression, ControlKind, ControlRecord, decode_records,
    pack_records,
};
use purlin_base::types::restore::RESTORED_PRODUCER_MIN;
use purlin_base::types::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs, TopicId,
};
use purlin_bucket::faulty::{Fault, Server};
use purlin_client_core::bulk::{Group, GroupOffset};
use purlin_records::copying::{Rewriter, Selection, select};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const TOPIC: TopicId = TopicId([7; 16]);

fn builder(base: i64, producer: i64) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_position(Offset(base), LeaderEpoch(3));
    builder.set_producer(ProducerId(producer), ProducerEpoch(1), Sequence(0));
    builder
}

/// Two records of an idempotent or transactional producer.
fn data(base: i64, producer: i64, transactional: bool) -> Bytes {
    let mut builder = builder(base, producer);
    builder.set_transactional(transactional);
    builder.append(TimestampMs(10), Some(b"k"), Some(b"one"), &[]);
    builder.append(TimestampMs(11), Some(b"k"), None, &[]);
    builder.build()
}

fn commit(base: i64, producer: i64) -> Bytes {
    let marker = ControlRecord { kind: ControlKind::Commit, coordinator_epoch: 4 };
    let mut builder = builder(base, producer);
    builder.set_transactional(true);
    builder.set_control(true);
    builder.append(TimestampMs(12), Some(&marker.key()), Some(&marker.value()), &[]);
    builder.build()
}

fn headers(bytes: &[u8]) -> Vec<BatchHeader> {
    let checked = |batch: &[u8]| BatchHeader::parse_checked(batch).unwrap();
    BatchIter::new(bytes).map(|batch| checked(batch.unwrap().1)).collect()
}

fn snapshot(number: u32, partition: Partition) -> Snapshot {
    let topic = Topic {
        name: "t".to_owned(),
        id: TOPIC,
        replication_factor: 1,
        configs: [("retention.ms".to_owned(), "-1".to_owned())].into(),
        retention_ms: -1,
        delete_retention_ms: 1_000,
        content_hash: None,
        partitions: vec![partition],
    };
    let id = format!("id{number}");
    let cluster = "c".to_owned();
    Snapshot { number, id, cluster, topics: vec![topic], ..Snapshot::default() }
}

fn range(start: i64, end: i64) -> Partition {
    Partition::new(Offset(start), Offset(end), TimestampMs(0))
}

fn store_on(disk: &MemoryDisk) -> Store {
    Store::on_disk(Arc::new(disk.clone()), Path::new("/b"))
}

fn new_disk() -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.create_dir_all(Path::new("/b")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

/// Commits snapshot `number` with one new chunk of four records, as a run with `--keep 1` does.
async fn add_snapshot(store: &Store, number: u32) -> Result<Snapshot, Error> {
    let first = i64::from(number) * 4;
    let mut index = store.read_or_create_index("c").await?;
    let mut snapshot = snapshot(number, range(first, first + 4));
    store.prepare(&snapshot)?;
    store.checkpoint(&snapshot).await?;
    let bytes = [data(first, 1, false), data(first + 2, 1, false)].concat();
    let mut writer = ChunkWriter::create(store, TOPIC, 0, Offset(first))?;
    writer.append(&Selection { headers: headers(&bytes), ..Selection::default() }, &bytes)?;
    let partition = &mut snapshot.topics[0].partitions[0];
    partition.chunks.push(writer.finish().await?);
    partition.copied = partition.end;
    store.commit(&mut index, &snapshot, Some(1)).await?;
    store.sweep(&index).await.map(|()| snapshot)
}

async fn verified(store: &Store) -> Result<Vec<u32>, Error> {
    let summaries = verify(store, None, &Meter::new(&|_| {})).await?;
    Ok(summaries.iter().map(|summary| summary.snapshot).collect())
}

#[tokio::test]
async fn a_power_loss_at_any_step_leaves_the_old_or_the_new_snapshot() {
    let original = new_disk();
    add_snapshot(&store_on(&original), 1).await.unwrap();
    for step in 0.. {
        let mut finished = false;
        for seed in purlin_base::testing::seed::range(0..4) {
            let disk = original.fork();
            disk.cut_power_at(disk.changes() + step);
            finished = add_snapshot(&store_on(&disk), 2).await.is_ok();
            disk.crash(seed);
            let found = verified(&store_on(&disk)).await.unwrap();
            assert!(found == [2] || (found == [1] && !finished), "step {step}: {found:?}");
        }
        if finished {
            assert!(step > 10, "the power loss was not injected");
            break;
        }
    }
}

fn store_in(server: &Server, fault: Fault) -> Store {
    Store::in_bucket(server.client(fault), Path::new("s3://bucket/b"))
}

/// A whole run on a bucket. It takes the next number, and returns it.
async fn run_in(server: &Server, fault: Fault) -> Result<u32, Error> {
    let mut store = store_in(server, fault);
    store.open_for_writing().await?;
    let number =
        store.read_or_create_index("c").await?.snapshots.last().map_or(1, |last| last.number + 1);
    let result = add_snapshot(&store, number).await;
    store.close().await;
    result.map(|_| number)
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_bucket_at_any_request_leaves_a_snapshot_and_the_next_run_cleans_up() {
    let original = Server::default();
    run_in(&original, Fault::LoseResponses).await.unwrap();
    for request in 0.. {
        let server = original.fork();
        let finished = run_in(&server, Fault::FailFrom(request)).await.is_ok();
        let found = verified(&store_in(&server, Fault::None)).await.unwrap();
        assert!(found == [2] || (found == [1] && !finished), "request {request}: {found:?}");

        let next = run_in(&server, Fault::None).await.unwrap();
        assert_eq!(verified(&store_in(&server, Fault::None)).await.unwrap(), [next]);
        let client = server.client(Fault::None);
        let objects = futures::StreamExt::count(client.list("").unwrap()).await;
        assert_eq!(objects, 4, "the lock, the index, a manifest and a chunk");
        if finished {
            assert!(request > 20, "the outage was not injected");
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "tests/tier long"]
async fn a_paused_run_never_damages_the_run_that_took_its_lock() {
    let original = Server::default();
    run_in(&original, Fault::None).await.unwrap();
    let minute = Duration::from_secs(60);
    let mut deposed = 0;
    for (first, second) in (0..40).flat_map(|first| (0..70).map(move |second| (first, second))) {
        let server = original.fork();
        // The first run wakes up while the second is paused, or after it has ended.
        let later = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            run_in(&server, Fault::PauseAt(second, minute * 2)).await
        };
        let (early, late) = tokio::join!(run_in(&server, Fault::PauseAt(first, minute)), later);
        deposed += usize::from(matches!(early, Err(Error::Locked { .. })));
        let found = verified(&store_in(&server, Fault::None)).await;
        let found = found.unwrap_or_else(|error| panic!("requests {first}, {second}: {error}"));
        assert!(
            early.as_ref().ok() != late.as_ref().ok() || early.is_err(),
            "both took one number"
        );
        assert!(early.into_iter().chain(late).all(|number| number <= found[0]));
    }
    assert!(deposed > 0, "no run lost its lock");
}

#[tokio::test]
async fn every_flipped_bit_and_every_truncation_is_refused() {
    let original = new_disk();
    let saved = add_snapshot(&store_on(&original), 1).await.unwrap();
    let chunk = store_on(&original).chunk_path(TOPIC, 0, &saved.topics[0].partitions[0].chunks[0]);
    for path in [Path::new("/b/index"), Path::new("/b/snapshots/000001"), &chunk] {
        for byte in 0..original.open(path, OpenMode::Read).unwrap().len().unwrap() {
            for bit in 0..8 {
                let disk = original.fork();
                disk.flip_bit(path, byte, bit);
                assert!(
                    verified(&store_on(&disk)).await.is_err(),
                    "{path:?}, byte {byte}, bit {bit}"
                );
            }
            let disk = original.fork();
            disk.open(path, OpenMode::Write).unwrap().set_len(byte).unwrap();
            assert!(verified(&store_on(&disk)).await.is_err(), "{path:?} truncated to {byte}");
        }
    }
    assert_eq!(verified(&store_on(&original)).await.unwrap(), [1]);
}

#[tokio::test]
async fn random_input_never_panics_a_parser() {
    let disk = new_disk();
    let store = store_on(&disk);
    let saved = add_snapshot(&store, 1).await.unwrap();
    let chunk = &saved.topics[0].partitions[0].chunks[0];
    let file = disk.open(&store.chunk_path(TOPIC, 0, chunk), OpenMode::Write).unwrap();
    let batches = [data(4, 1, false), data(6, 1, false)].concat();
    let json = serde_json::to_vec(&saved).unwrap();
    let mut rng = Seeded::new(purlin_base::testing::seed::get(1));
    let mut mutate = |bytes: &[u8], alphabet: &[u8]| {
        let mut bytes = bytes.to_vec();
        for _ in 0..=rng.below(3) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = alphabet[rng.below(alphabet.len() as u64) as usize];
        }
        bytes
    };
    let mut accepted = 0;
    for _ in 0..3_000 {
        let bytes = mutate(&batches, &[0, 1, 0x7f, 0x80, 0xff]);
        if let Ok(selection) = select(&bytes, Offset(4), Offset(4)..Offset(8)) {
            assert_eq!(headers(&bytes[selection.range]), selection.headers);
        }
        file.write_all_at(&bytes, 0).unwrap();
        let mut reader = ChunkReader::open(&store, TOPIC, 0, chunk).await.unwrap();
        let mut read = reader.next_batches().await;
        while let Ok(Some(_)) = read {
            read = reader.next_batches().await;
        }
        assert_eq!(read.is_ok(), bytes == batches);

        let body = mutate(&json, b"0189-\"{}[],e");
        let header = format!("purlin-backup 1 {:08x}\n", crc32c::crc32c(&body));
        let decoded =
            format::decode::<Snapshot>(&[header.as_bytes(), &body].concat(), Path::new(""));
        accepted += usize::from(decoded.and_then(|snapshot| snapshot.check(Path::new(""))).is_ok());
    }
    assert!(accepted > 0, "no mutation reached the checks");
}

#[test]
fn unknown_fields_are_ignored_and_required_extensions_are_refused() {
    let path = Path::new("index");
    let mut json = serde_json::json!({"cluster": "c", "snapshots": [], "note": 1});
    assert!(format::decode::<Index>(&format::encode(&json), path).is_ok());
    json["requires"] = serde_json::json!(["acls"]);
    let error = format::decode::<Index>(&format::encode(&json), path).unwrap_err();
    assert!(matches!(error, Error::TooNew { .. }), "{error}");
    let error = format::decode::<Index>(b"purlin-backup 2 anything\n", path).unwrap_err();
    assert!(matches!(error, Error::TooNew { .. }), "{error}");
}

#[tokio::test]
async fn a_numbered_snapshot_is_readable_without_the_index() {
    let disk = new_disk();
    let saved = add_snapshot(&store_on(&disk), 1).await.unwrap();
    disk.remove_file(Path::new("/b/index")).unwrap();
    assert!(store_on(&disk).select(None).await.is_err());
    assert_eq!(store_on(&disk).select(Some(1)).await.unwrap(), saved);
}

#[tokio::test]
async fn only_chunks_that_still_fit_the_log_are_inherited() {
    let store = store_on(&new_disk());
    let base = add_snapshot(&store, 1).await.unwrap();
    let inherited = async |start, end, id| {
        let mut plan = snapshot(2, range(start, end));
        plan.topics[0].id = id;
        let meter = Meter::new(&|_| {});
        inherit(&mut plan, base.clone(), &store, &meter).await.unwrap();
        let partition = &plan.topics[0].partitions[0];
        (partition.copied.0, partition.chunks.len(), meter.warnings().len())
    };
    assert_eq!(inherited(4, 20, TOPIC).await, (8, 1, 0), "appended");
    assert_eq!(inherited(7, 20, TOPIC).await, (8, 1, 0), "retention within the chunk");
    assert_eq!(inherited(9, 20, TOPIC).await, (9, 0, 0), "retention past the chunk");
    assert_eq!(inherited(2, 20, TOPIC).await, (2, 0, 0), "an earlier log start");
    assert_eq!(inherited(4, 6, TOPIC).await, (4, 0, 1), "truncated");
    assert_eq!(inherited(4, 20, TopicId([8; 16])).await, (4, 0, 0), "recreated");
}

#[test]
fn group_offsets_stay_within_the_saved_records() {
    let mut snapshot = snapshot(1, range(0, 10));
    let entry = |topic: &str, partition, offset| GroupOffset {
        topic: topic.to_owned(),
        partition,
        offset: Offset(offset),
        metadata: String::new(),
    };
    let group = |offsets| Group { name: "g".to_owned(), offsets };
    snapshot.groups =
        vec![group(vec![entry("t", 0, 99), entry("t", 1, 1)]), group(vec![entry("u", 0, 1)])];
    assert!(snapshot.check(Path::new("")).is_err());
    snapshot.clamp_group_offsets();
    assert_eq!(snapshot.groups, [group(vec![entry("t", 0, 10)])]);
}

#[test]
fn selection_stops_at_the_end_and_notices_gaps() {
    let bytes = [data(0, 1, false), data(2, 1, false), data(6, 1, false)].concat();
    let selected = |bytes: &[u8], start, end| {
        let selection = select(bytes, Offset::ZERO, Offset(start)..Offset(end)).unwrap();
        (selection.headers.len(), selection.next.0, selection.has_gap)
    };
    assert_eq!(selected(&bytes, 0, 4), (2, 4, false));
    assert_eq!(selected(&bytes, 1, 4), (2, 4, false), "the log starts within a batch");
    assert_eq!(selected(&bytes, 0, 6), (2, 6, true));
    assert_eq!(selected(&bytes, 0, 8), (3, 8, true));
    assert_eq!(selected(&bytes[..bytes.len() - 1], 0, 8), (2, 4, false));
    assert!(select(&bytes, Offset(1), Offset(1)..Offset(8)).is_err(), "overlaps saved records");
    assert!(select(&bytes[..20], Offset::ZERO, Offset(0)..Offset(8)).is_err(), "no progress");
}

fn rewritten(batches: &[Bytes], start: i64, end: i64, restored: i64) -> (Vec<u8>, usize) {
    let mut rewriter = Rewriter::new(Offset(start), Offset(restored));
    batches.iter().for_each(|batch| rewriter.push(&headers(batch)[0], batch));
    let aborted = rewriter.finish(Offset(end));
    (rewriter.take(), aborted)
}

#[test]
fn a_rewritten_log_is_contiguous_and_has_no_open_transaction() {
    let far = 5_000_000_000;
    let batches = [
        data(10, 1, false),
        data(far, 1, false),
        data(far + 2, 2, true),
        data(far + 6, 3, true),
        commit(far + 8, 2),
    ];
    let (log, aborted) = rewritten(&batches, far + 1, far + 12, 0);
    assert_eq!(aborted, 1);
    let all = headers(&log);
    assert_eq!(all[0].base_offset, Offset::ZERO);
    assert!(all.windows(2).all(|pair| pair[0].next_offset() == pair[1].base_offset));
    let moved = |id: i64| RESTORED_PRODUCER_MIN.0 + id;
    let kept = all.iter().filter(|header| header.record_count > 0);
    let kept: Vec<_> =
        kept.map(|header| (header.base_offset.0 - far, header.producer_id.0)).collect();
    assert_eq!(kept, [(0, -1), (2, moved(2)), (6, moved(3)), (8, moved(2)), (12, moved(3))]);

    let last = Bytes::copy_from_slice(BatchIter::new(&log).last().unwrap().unwrap().1);
    let record = decode_records(&last, 1_000).unwrap().next().unwrap().unwrap();
    let marker = ControlRecord::parse(record.key.as_deref(), record.value.as_deref()).unwrap();
    assert_eq!(marker.kind, ControlKind::Abort);

    for header in &all {
        let (rest, aborted) = rewritten(&batches, far + 1, far + 12, header.next_offset().0);
        assert_eq!((&headers(&rest)[0], aborted), (header, 1), "a resume repeats one batch");
        assert!(log.ends_with(&rest));
    }
}

#[test]
fn a_tombstone_loses_its_delete_horizon_and_keeps_its_timestamp() {
    let batch = data(0, 1, false);
    let header =
        BatchHeader { attributes: BatchHeader::DELETE_HORIZON_BIT, ..headers(&batch)[0].clone() };
    let expiring = pack_records(&header, &batch[BatchHeader::SIZE..]).unwrap();
    let (log, _) = rewritten(&[Bytes::from(expiring)], 0, 2, 0);
    let restored = &headers(&log)[0];
    assert!(!restored.has_delete_horizon());
    assert_eq!(restored.record_timestamp(1), header.record_timestamp(1));
    assert_eq!(log[BatchHeader::SIZE..], batch[BatchHeader::SIZE..]);
}

/// Existing backups must stay readable: a new field needs a default.
#[test]
fn a_manifest_of_format_1_is_readable() {
    let body = r#"{"number":1,"id":"i","cluster":"c","taken_ms":5,"full":true,"atomic":true,
        "requires":[],"configs":[{"resource":"client_metrics","name":"m","values":{"k":"v"}}],
        "topics":[{"name":"t","id":"BwcHBwcHBwcHBwcHBwcHBw","replication_factor":3,"configs":{},
        "retention_ms":-1,"delete_retention_ms":0,"partitions":[{"start":4,"end":8,"copied":8,
        "read_ms":5,"chunks":[{"id":255,"first":4,"next":8,"bytes":70,"crc32c":1,"records":4,
        "last_epoch":0,"max_timestamp":5}]}]}],
        "groups":[{"name":"g","offsets":[{"topic":"t","partition":0,"offset":6,"metadata":""}]}]}"#;
    let file = format!("purlin-backup 1 {:08x}\n{body}", crc32c::crc32c(body.as_bytes()));
    let snapshot: Snapshot = format::decode(file.as_bytes(), Path::new("")).unwrap();
    snapshot.check(Path::new("")).unwrap();
    let (topic, index, partition) = snapshot.partitions().next().unwrap();
    assert_eq!(
        store_on(&new_disk()).chunk_path(topic.id, index, &partition.chunks[0]),
        Path::new("/b/records/BwcHBwcHBwcHBwcHBwcHBw/0-00000000000000000004-000000ff.log")
    );
}

#[test]
fn a_gap_is_harmless_only_if_no_tombstone_can_have_expired_in_it() {
    let harmless = |origin, age_ms, horizon: Option<i64>| {
        let first = Offset(10);
        let last = Offset(20);
        let gaps = Gaps { first, last, records_before_last: 0, age_ms, origin };
        gaps.are_harmless(1_000, horizon.map(Offset))
    };
    assert!(harmless(BatchOrigin::EarlierCopy, 999, None));
    assert!(harmless(BatchOrigin::EarlierCopy, 999, Some(10)));
    assert!(!harmless(BatchOrigin::EarlierCopy, 0, Some(11)), "a wrong clock expired it early");
    assert!(!harmless(BatchOrigin::EarlierCopy, 1_000, Some(0)), "it expired before an upgrade");
    assert!(harmless(BatchOrigin::SameLeader, 499, Some(99)));
    assert!(harmless(BatchOrigin::SameLeader, 9_999, Some(10)));
    assert!(!harmless(BatchOrigin::SameLeader, 500, None));
    assert!(!harmless(BatchOrigin::SameLeader, 500, Some(11)));
    assert!(harmless(BatchOrigin::OtherLeader, 9_999, Some(10)));
    assert!(!harmless(BatchOrigin::OtherLeader, 0, None));
}

#[test]
fn a_compacted_topic_of_an_earlier_release_verifies_with_a_warning() {
    let warnings = |caught_up, policy: &str| {
        let mut saved = snapshot(1, range(0, 10));
        saved.caught_up = caught_up;
        saved.topics[0].configs.insert("cleanup.policy".to_owned(), policy.to_owned());
        let meter = Meter::new(&|_| {});
        super::verify::warn_unless_caught_up(&saved, &meter);
        meter.warnings().len()
    };
    assert_eq!(warnings(false, "compact,delete"), 1);
    assert_eq!((warnings(true, "compact"), warnings(false, "delete")), (0, 0));
}
