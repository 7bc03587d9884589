//! Cold fetches and look-ups.

use super::s3::Action;
use super::tiered_cluster::{
    EARLIEST, LOCAL, PENDING, TIERED, TIERED_TOPIC, TieredCluster, is_get, list_request, numbered,
};
use crate::audit;
use crate::common::cluster::metric;
use crate::common::now_ms;
use crate::common::wait::eventually;
use purlin_base::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use purlin_base::protocol::messages::list_offsets::ListOffsetsRequest;
use purlin_base::protocol::records::{BatchBuilder, BatchHeader, BatchIter, Compression};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionIndex, TimestampMs};
use std::collections::BTreeMap;

#[test]
fn scenario_1_an_existing_topic_reads_the_same_from_the_bucket_on_every_codec() {
    let mut site = TieredCluster::start(1, "");
    site.create(&[1], "segment.bytes=1024");
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
    for (number, codec) in codecs.iter().cycle().take(30).enumerate() {
        let mut batch = BatchBuilder::new(Compression::from_name(codec).unwrap());
        for record in 0..3 {
            batch.append(
                TimestampMs(now_ms()),
                None,
                Some(format!("{number} {record:50}").as_bytes()),
                &[],
            );
        }
        site.send_to(0, batch.build());
    }
    let local = site.batches(0..90);
    site.alter("remote.storage.enable=true local.retention.bytes=1");
    site.wait_for(LOCAL, 60);
    let first = site.cluster.node(1).data().join(format!("logs/t-0/{:020}.log", 0));
    assert!(!first.exists());
    for from in [0, 1, 44, site.offset(LOCAL) - 1] {
        assert_eq!(site.batches(from..90), local[from as usize / 3..]);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_15_an_offset_that_was_compacted_away_leads_to_the_next_record() {
    let mut site = TieredCluster::start(1, "log.cleaner.backoff.ms=50");
    site.create(&[1], "cleanup.policy=compact segment.bytes=4096 min.cleanable.dirty.ratio=0.01");
    for key in [0, 9, 9, 9, 9, 9, 9, 7, 9, 1] {
        site.send_to(0, numbered(key, now_ms()).build());
    }
    let offsets = |from| {
        let batches = site.batches(from..10);
        Vec::from_iter(batches.iter().map(|it| BatchHeader::parse(it).unwrap().base_offset.0))
    };
    eventually("compaction", || (offsets(0) == [0, 7, 8, 9]).then_some(()));
    // One record to a block, so that the gap follows the end of one.
    site.alter(
        "cleanup.policy=delete remote.storage.enable=true local.retention.ms=1 segment.bytes=1024",
    );
    site.wait_for(LOCAL, 10);
    assert_eq!(offsets(0), [0, 7, 8, 9]);
    (1..=7).for_each(|from| assert_eq!(offsets(from), [7, 8, 9]));
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_16_a_download_outlasts_the_fetches_that_wait_for_it() {
    let mut site = TieredCluster::start(1, "");
    site.create(&[1], TIERED_TOPIC);
    site.write(0..9);
    site.wait_tiered(9);
    let gets = site.when(|it| is_get(it, ".data"), Action::Hang);
    for _ in 0..3 {
        let row = site.leader().fetch("t", 0);
        assert_eq!((row.error_code, row.records.unwrap().len()), (ErrorCode::None, 0));
    }
    let impatient = ListOffsetsRequest { timeout_ms: 100, ..list_request(0, 0) };
    let listed = site.leader().call(&impatient, 11).unwrap();
    assert_eq!(listed.topics[0].partitions[0].error_code, ErrorCode::RequestTimedOut);
    gets.wait_for(1);
    assert_eq!(gets.count(), 1);
    // Only the request that is in flight can succeed.
    site.when(|it| is_get(it, ".data"), Action::Status(403));
    assert!(!site.batches(0..1).is_empty());
}

/// Fetches from these offsets, moves them on, and returns the bytes that came.
fn fetch_all(site: &TieredCluster, offsets: &mut BTreeMap<i32, i64>, max_wait_ms: i32) -> usize {
    let partitions = offsets.iter().map(|(index, offset)| FetchPartition {
        partition: PartitionIndex(*index),
        fetch_offset: Offset(*offset),
        partition_max_bytes: 30_000,
        ..Default::default()
    });
    let topic = FetchTopic {
        topic: Str::from("t"),
        partitions: partitions.collect(),
        ..Default::default()
    };
    let request = FetchRequest {
        min_bytes: 1,
        max_bytes: 300_000,
        max_wait_ms,
        topics: vec![topic],
        ..Default::default()
    };
    let mut bytes = 0;
    for row in &site.cluster.nodes()[0].direct().call(&request, 11).unwrap().responses[0].partitions
    {
        assert_eq!(row.error_code, ErrorCode::None);
        let next = offsets.get_mut(&row.partition_index.0).unwrap();
        for (header, batch) in BatchIter::new(row.records.as_ref().unwrap()).map(Result::unwrap) {
            assert_eq!(header.base_offset.0, *next);
            (*next, bytes) = (header.next_offset().0, bytes + batch.len());
        }
    }
    assert!(bytes <= 300_000);
    bytes
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_17_and_18_more_cold_partitions_than_the_cache_holds_progress_beside_a_hot_one() {
    let site = TieredCluster::start(1, "purlin.remote.cache.bytes=1048576");
    site.cluster.create_topic("t", 101, 1, &[("retention.ms", "-1")]);
    for index in (0..100).flat_map(|index| [index; 2]) {
        site.send_to(index, audit::record(1, "", Some(&"x".repeat(25_000))).build());
    }
    site.alter("remote.storage.enable=true local.retention.ms=3600000");
    for index in 0..100 {
        eventually("eviction", || (site.look_up(index, LOCAL).offset.0 == 2).then_some(()));
    }
    let mut offsets: BTreeMap<i32, i64> = (0..=100).map(|index| (index, 0)).collect();
    let hanging = site.when(|it| is_get(it, ".data"), Action::Hang);
    for hot in 0..3 {
        site.send_to(100, numbered(hot, now_ms()).build());
        fetch_all(&site, &mut offsets, 600_000);
        assert_eq!((offsets[&100], offsets.values().sum()), (hot + 1, hot + 1));
    }
    hanging.wait_for(20);
    assert_eq!(hanging.count(), 20, "as many blocks as fit the cache");

    let gets = site.when(|it| is_get(it, ".data"), Action::Serve);
    eventually("all cold records", || {
        fetch_all(&site, &mut offsets, 500);
        offsets.values().all(|next| *next >= 2).then_some(())
    });
    assert!(gets.count() <= 90, "{} more downloads for 80 blocks", gets.count());
    let cached = metric(&site.cluster.nodes()[0].ready().admin, "purlin_remote_cache_bytes");
    assert!(cached.unwrap() <= (1024 + 110) * 1024, "{cached:?} with 101 manifests");
}

// CI has this in `a_slice_never_serves_a_batch_with_a_flipped_bit`,
// `a_sweep_reports_a_missing_object_that_nobody_reads` and `findings_and_metrics_appear_and_clear`.
#[test]
#[ignore = "tests/tier long"]
fn soak_scenario_19_a_lost_or_corrupt_object_is_an_error_until_it_is_back_or_deleted() {
    let mut site = TieredCluster::start(1, "");
    site.create(&[1], "segment.bytes=4096");
    site.write(0..9);
    site.alter(TIERED_TOPIC);
    site.wait_tiered(9);
    let assert_fails = |site: &TieredCluster| {
        eventually("an error", || {
            let row = site.leader().fetch("t", 0);
            assert!(
                row.records.unwrap().is_empty() && row.error_code != ErrorCode::OffsetOutOfRange
            );
            (row.error_code == ErrorCode::KafkaStorageError).then_some(())
        });
    };
    let (data, records) = site.objects(".data").remove(0);
    for kind in [".data", ".index"] {
        let (name, intact) = site.objects(kind).remove(0);
        // Otherwise the index would be rebuilt.
        site.s3.remove(&data);
        // In a block, that is the base offset, which the batch's own checksum leaves out.
        let mut flipped = intact.to_vec();
        flipped[7] ^= 1;
        for corrupted in [Some(flipped.into()), Some(intact.slice(..20)), None] {
            site.s3.remove(&name);
            corrupted.into_iter().for_each(|bytes| site.s3.put(&name, bytes));
            site.crash_and_restart(1);
            // The first read may fail because the node has yet to connect to the bucket.
            eventually("a finding that names the object", || {
                assert_fails(&site);
                site.cluster
                    .command(&["cluster", "health"])
                    .err()
                    .filter(|said| said.contains(name.rsplit('/').next().unwrap()))
            });
        }
        site.s3.put(&data, records.clone());
        site.s3.put(&name, intact);
        site.assert_log(0..9);
        site.cluster.wait_healthy();
    }

    site.objects("/topics/").iter().for_each(|(name, _)| site.s3.remove(name));
    site.crash_and_restart(1);
    assert_fails(&site);
    site.cluster.output("topic delete-records t --before 6");
    site.write(9..15);
    site.wait_tiered(15);
    site.assert_log(6..15);
    site.cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn a_sweep_reports_a_missing_object_that_nobody_reads() {
    let site = TieredCluster::with_topic(1, &[1]);
    site.write(0..3);
    site.wait_for_exactly(0..3);
    let (name, _) = site.objects(".data").remove(0);
    site.write(3..9);
    site.wait_tiered(9);
    site.s3.remove(&name);
    site.wait_for_finding(name.rsplit('/').next().unwrap());
    site.wait_for_finding("reads: 0 of 1 partitions");
    site.cluster.output("topic delete-records t --before 3");
    site.cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_20_every_look_up_spans_both_tiers_and_local_data_needs_no_request() {
    let mut site = TieredCluster::start(1, "");
    site.create(&[1], "segment.bytes=4096 retention.ms=-1");
    let mut times = vec![30, 10, 20, 50, 40, 90, 60, 90, 15, 70, 25, 80];
    let write = |site: &TieredCluster, time| site.send_to(0, numbered(0, time).build());
    times.iter().for_each(|time| _ = write(&site, *time));
    let special =
        |site: &TieredCluster| [-1, EARLIEST, -3, LOCAL, TIERED, PENDING].map(|it| site.offset(it));
    assert_eq!(special(&site), [12, 0, 5, 0, -1, -1]);
    site.alter(TIERED_TOPIC);
    site.wait_tiered(12);
    assert_eq!(special(&site), [12, 0, 5, 9, 11, 12]);
    for (start, largest) in [(0, 5), (6, 7), (8, 11)] {
        site.cluster.output(&format!("topic delete-records t --before {start}"));
        assert_eq!(site.offset(-3), largest);
        for target in (0..100).step_by(5) {
            let expected = (0..).zip(times.iter().copied()).skip(start).find(|it| it.1 >= target);
            let found = site.look_up(0, target);
            assert_eq!((found.offset.0, found.timestamp), expected.unwrap_or((-1, -1)), "{target}");
        }
    }

    times = vec![200, 100];
    times.iter().for_each(|time| _ = write(&site, *time));
    site.wait_tiered(14);
    site.when(|_| true, Action::Status(403));
    site.crash_and_restart(1);
    assert_eq!(special(&site), [14, 8, 12, 12, 13, 14]);
    assert_eq!([91, 200, 201].map(|time| site.offset(time)), [12, 12, -1]);
}

// CI has this in `a_slice_never_serves_a_batch_with_a_flipped_bit`,
// `a_sequential_reader_is_read_ahead_of_once_and_within_the_quota` and
// `scenario_17_and_18_more_cold_partitions_than_the_cache_holds_progress_beside_a_hot_one`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_slow_reader_of_many_cold_partitions_costs_at_most_twice_what_it_gets() {
    const PARTITIONS: i32 = 24;
    let site = TieredCluster::start(1, "purlin.remote.cache.bytes=16777216");
    site.cluster.create_topic("t", PARTITIONS, 1, &[("retention.ms", "-1")]);
    let batch = audit::record(1, "", Some(&"x".repeat(250_000))).build();
    (0..PARTITIONS * 16).for_each(|at| _ = site.send_to(at / 16, batch.clone()));
    site.alter("remote.storage.enable=true local.retention.ms=3600000");
    for index in 0..PARTITIONS {
        eventually("eviction", || (site.look_up(index, LOCAL).offset.0 == 16).then_some(()));
    }
    // It takes one batch of each partition in turn, as a consumer that merges them by time.
    let before = site.s3.counts().downloaded_bytes;
    for (offset, index) in
        (0..4).flat_map(|offset| (0..PARTITIONS).map(move |index| (offset, index)))
    {
        let mut wanted = BTreeMap::from([(index, offset)]);
        eventually("a batch", || {
            fetch_all(&site, &mut wanted, 500);
            (wanted[&index] == offset + 1).then_some(())
        });
    }
    let (downloaded, served) =
        (site.s3.counts().downloaded_bytes - before, 4 * PARTITIONS as u64 * batch.len() as u64);
    assert!(downloaded <= 2 * served, "{downloaded} bytes for {served}");
}
