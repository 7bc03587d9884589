//! Compaction, rule by rule; `tests/simulation/property/log_compaction` has everything at once.

use super::*;
use crate::compact::{CompactTarget, CompactionLimits, CompactionStats, Expiry, compact};
use purlin_base::protocol::records::{ControlKind, ControlRecord, decode_records};
use std::cell::RefCell;

struct Held(RefCell<Log>);

impl CompactTarget for Held {
    fn with_log<T>(&self, step: impl FnOnce(&mut Log) -> T) -> Option<T> {
        Some(step(&mut self.0.borrow_mut()))
    }
}

fn compacted_fixture() -> LogFixture {
    let mut fixture = LogFixture::new();
    fixture.config.compact = true;
    fixture.config.delete = false;
    fixture.config.delete_retention_ms = 1_000;
    // Reads come from the files.
    let bounds = SharedBounds { tail_bytes_max: 0, ..SharedBounds::default() };
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    fixture.hints.shared = Some(SharedResources::with_bounds(disk, Path::new("/data"), bounds));
    fixture
}

/// A batch of records, each a key with a value or without one.
pub(super) fn keyed(records: &[(&str, Option<&str>)]) -> BatchBuilder {
    let mut batch = BatchBuilder::new(Compression::None);
    for (time, (key, value)) in (NOW..).zip(records) {
        batch.append(TimestampMs(time), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    }
    batch
}

/// Begins another segment, with everything before it flushed.
fn seal(log: &mut Log) {
    log.roll(log.log_end_offset()).expect("rolls");
    flush(log);
}

/// Compacts all that is sealed.
fn try_round(log: Log) -> (Log, Result<Option<CompactionStats>, Error>) {
    let stable = log.last_stable_offset(log.flushed_offset());
    let held = Held(RefCell::new(log));
    let done = compact(
        &held,
        &CompactionLimits { stable, keys_bytes_max: 1 << 16 },
        Expiry::Below(ALL),
        &mut |_| true,
    );
    (held.0.into_inner(), done)
}

pub(super) fn round(mut log: Log) -> Log {
    seal(&mut log);
    let (log, done) = try_round(log);
    done.expect("compacts").expect("there was something to do");
    log
}

/// Offset, key and value of every record.
pub(super) fn contents(log: &Log) -> Vec<(i64, String, Option<String>)> {
    let mut found = Vec::new();
    let mut at = log.log_start_offset();
    while at < log.log_end_offset() {
        let bytes = log.read(at, ALL, 400, true).expect("plan").execute().expect("read");
        for batch in BatchIter::new(&bytes) {
            let (header, bytes) = batch.expect("whole");
            at = header.next_offset();
            let records = decode_records(&Bytes::copy_from_slice(bytes), 1 << 20).expect("unpacks");
            for record in records.map(|record| record.expect("whole")) {
                if !header.is_control() {
                    let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).expect("text");
                    let offset = header.base_offset.0 + i64::from(record.offset_delta);
                    let key = text(record.key.expect("a key"));
                    found.push((offset, key, record.value.map(text)));
                }
            }
        }
    }
    found
}

fn offsets(log: &Log) -> Vec<i64> {
    contents(log).into_iter().map(|(offset, ..)| offset).collect()
}

/// Section 5: clients jump over a gap by the header, so it says what it said (KAFKA-5443).
#[test]
fn trap_5_compaction_base_and_last_offset_stay() {
    for codec in [Compression::None, Compression::Gzip, Compression::Zstd] {
        let fixture = compacted_fixture();
        let mut log = fixture.open();
        let mut first = BatchBuilder::new(codec);
        for key in ["a", "b", "c", "d", "e"] {
            first.append(TimestampMs(NOW), Some(key.as_bytes()), Some(b"old"), &[]);
        }
        append(&mut log, first.build());
        append(&mut log, keyed(&[("a", Some("new")), ("e", Some("new"))]).build());
        let log = round(log);
        assert_eq!(offsets(&log), [1, 2, 3, 5, 6]);
        let header = &read_all(&log, Offset(0))[0];
        assert_eq!((header.base_offset, header.last_offset()), (Offset(0), Offset(4)));
        assert_eq!((header.record_count, header.compression()), (3, Ok(codec)));
        let from_a_gap = read_all(&log, Offset(4));
        assert_eq!(from_a_gap[0].last_offset(), Offset(4), "an offset in a gap can be read from");
    }
}

#[test]
fn a_batch_that_keeps_all_its_records_keeps_its_bytes() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    let kept = append(&mut log, keyed(&[("a", Some("1")), ("b", Some("2"))]).build()).bytes;
    append(&mut log, keyed(&[("c", Some("old"))]).build());
    append(&mut log, keyed(&[("c", Some("new"))]).build());
    let log = round(log);
    let read = log.read(Offset(0), ALL, 1, true).expect("plan").execute().expect("read");
    assert_eq!(read, kept);
    assert_eq!(offsets(&log), [0, 1, 3]);
}

/// Section 4: a producer that wrote long ago still has its retries recognised.
#[test]
fn trap_4_state_compaction_keeps_the_last_batch() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    let send = |sequence| {
        let mut batch = keyed(&[("a", Some("old"))]);
        batch.set_producer(ProducerId(5), ProducerEpoch(0), Sequence(sequence));
        batch.build()
    };
    (0..8).for_each(|sequence| drop(append(&mut log, send(sequence))));
    append(&mut log, keyed(&[("a", Some("new"))]).build());
    let log = round(log);
    assert_eq!(offsets(&log), [8]);
    // The epoch's first batch, and the producer's last, as in Kafka.
    assert_eq!(bases(&log), [0, 7, 8]);
    drop(log);
    let mut log = fixture.open();
    for sequence in 3..8 {
        match log.append_as_leader(send(sequence), LeaderEpoch(0), Origin::Client) {
            Ok(again) => assert!(again.duplicate && again.base_offset.0 == i64::from(sequence)),
            Err(error) => {
                assert!(sequence < 7 && matches!(error, AppendError::OutOfOrderSequence(_)));
            }
        }
    }
    assert!(!append(&mut log, send(8)).duplicate, "and it goes on");
}

pub(super) fn in_transaction(id: i64, sequence: i32, key: &str) -> Bytes {
    let mut batch = keyed(&[(key, Some("value"))]);
    batch.set_producer(ProducerId(id), ProducerEpoch(0), Sequence(sequence));
    batch.set_transactional(true);
    batch.build()
}

pub(super) fn end_transaction(log: &mut Log, id: i64, kind: ControlKind) {
    log.append_as_leader(marker(id, kind), LeaderEpoch(0), Origin::Coordinator).expect("marked");
}

pub(super) fn marker(id: i64, kind: ControlKind) -> Bytes {
    let marker = ControlRecord { kind, coordinator_epoch: 0 };
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(TimestampMs(NOW), Some(&marker.key()), Some(&marker.value()), &[]);
    batch.set_producer(ProducerId(id), ProducerEpoch(0), Sequence::NONE);
    batch.set_transactional(true);
    batch.set_control(true);
    batch.build()
}

/// The offsets of the markers, and of the transactional batches with no marker behind them.
fn markers(log: &Log) -> (Vec<i64>, Vec<i64>) {
    let headers = read_all(log, log.log_start_offset());
    let marker = |header: &&BatchHeader| header.is_control();
    let markers: Vec<i64> = headers.iter().filter(marker).map(|one| one.base_offset.0).collect();
    let open = headers.iter().filter(|header| {
        let ended = |marker: &&BatchHeader| {
            marker.is_control()
                && marker.producer_id == header.producer_id
                && marker.base_offset > header.base_offset
        };
        header.is_transactional() && !header.is_control() && !headers.iter().any(|one| ended(&one))
    });
    let open = open.map(|header| header.base_offset.0).collect();
    (markers, open)
}

/// Sections 5 and 10: markers have keys that are all alike. They stay while a record of their
/// transaction does, and then for as long as a tombstone; never is a transaction left without end.
#[test]
fn trap_10_compact_markers_outlive_their_records() {
    let mut fixture = compacted_fixture();
    fixture.config.producer_expiration_ms = 10_000;
    let mut log = fixture.open();
    append(&mut log, keyed(&[("first", Some("value"))]).build());
    append(&mut log, in_transaction(1, 0, "a"));
    end_transaction(&mut log, 1, ControlKind::Commit);
    append(&mut log, in_transaction(2, 0, "b"));
    end_transaction(&mut log, 2, ControlKind::Commit);
    append(&mut log, in_transaction(3, 0, "c"));
    end_transaction(&mut log, 3, ControlKind::Abort);
    append(&mut log, keyed(&[("a", Some("new"))]).build());
    let mut log = round(log);
    assert_eq!(offsets(&log), [0, 3, 7], "b is committed, c was aborted");
    assert_eq!(markers(&log), (vec![2, 4, 6], vec![]));
    let aborted = log.segments().aborted_transactions(Offset(0), ALL).expect("read");
    assert_eq!(aborted.len(), 1, "its batch is there, without records");

    // Once the producers are forgotten, nothing but b holds a marker.
    fixture.clock.advance(20_000);
    log.remove_deleted(fixture.clock.now(), log.log_end_offset()).expect("expires producers");
    for (number, expected) in [vec![2, 4, 6], vec![2, 4, 6], vec![4]].into_iter().enumerate() {
        fixture.clock.advance(2_000);
        append(&mut log, keyed(&[("d", Some("value"))]).build());
        log = round(log);
        assert_eq!(markers(&log), (expected, vec![]), "round {number}");
    }
    assert_eq!(log.segments().aborted_transactions(Offset(0), ALL).expect("read"), []);
    assert_eq!(offsets(&log), [0, 3, 7, 10]);
}

/// Section 12: with attribute bit 6 the base timestamp is a horizon, not the time of a record.
#[test]
fn trap_12_log_delete_horizon_is_no_records_time() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    append(&mut log, keyed(&[("a", Some("1")), ("b", Some("2"))]).build());
    append(&mut log, keyed(&[("a", None), ("c", Some("3"))]).build());
    let mut log = round(log);
    assert_eq!(offsets(&log), [1, 2, 3], "the tombstone is there for readers");
    let header = read_all(&log, Offset(2)).remove(0);
    assert!(header.has_delete_horizon());
    assert_eq!(header.base_timestamp, TimestampMs(NOW + 1_000));
    assert_eq!(header.max_timestamp, TimestampMs(NOW + 1));
    let found = |log: &Log, time| {
        let found = log.by_time().offset_for_timestamp(TimestampMs(time), ALL).expect("read");
        found.map(|found| (found.offset.0, found.timestamp.0))
    };
    assert_eq!(found(&log, NOW), Some((1, NOW + 1)));
    assert_eq!(found(&log, NOW + 2), None, "nothing is as late as the horizon");
    assert_eq!(log.by_time().max_timestamp(ALL).expect("read").expect("found").offset, Offset(1));
    drop(log);
    log = fixture.open();
    assert_eq!(found(&log, NOW + 2), None, "nor after a restart");

    fixture.clock.advance(999);
    append(&mut log, keyed(&[("d", Some("4"))]).build());
    log = round(log);
    assert_eq!(offsets(&log), [1, 2, 3, 4], "not yet");
    fixture.clock.advance(1);
    append(&mut log, keyed(&[("d", Some("5"))]).build());
    log = round(log);
    assert_eq!(offsets(&log), [1, 3, 5], "a key without a value is gone for good");
}

#[test]
fn small_segments_become_one_and_nothing_is_done_twice() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    for value in ["1", "2", "3", "4"] {
        append(&mut log, keyed(&[("a", Some(value)), (value, Some("x"))]).build());
        seal(&mut log);
    }
    assert_eq!(log.segments().len(), 5);
    let (mut log, done) = try_round(log);
    let done = done.expect("compacts").expect("something");
    assert_eq!((done.segments_before, done.segments_after, done.records_removed), (4, 1, 3));
    assert_eq!((log.segments().len(), log.compaction_progress().upto()), (2, Offset(8)));
    assert_eq!(offsets(&log), [1, 3, 5, 6, 7]);
    let dirtiness = log.compaction().dirtiness(ALL).expect("read").expect("compacted");
    assert_eq!((dirtiness.dirty_bytes, dirtiness.clean_bytes), (0, done.bytes_after));
    let (same, done) = try_round(log);
    assert_eq!(done.expect("looks"), None, "nothing is dirty");
    log = same;
    log.close().expect("closes");
    let names = fixture.disk.list(&dir()).expect("list");
    let stray = names.iter().find(|entry| {
        [".cleaned", ".swap", ".deleted"].iter().any(|end| entry.name.ends_with(end))
    });
    assert_eq!(stray, None, "nothing is left behind");
}

#[test]
fn what_is_open_young_or_not_flushed_is_left_alone() {
    let mut fixture = compacted_fixture();
    fixture.config.compaction_lag_ms_min = 5_000;
    let mut log = fixture.open();
    append(&mut log, keyed(&[("a", Some("1"))]).build());
    append(&mut log, keyed(&[("a", Some("2"))]).build());
    seal(&mut log);
    let dirty = |log: &Log, stable| {
        log.compaction().dirtiness(stable).expect("read").expect("some").dirty_bytes
    };
    assert_eq!(dirty(&log, ALL), 0, "too young");
    fixture.clock.advance(6_000);
    assert!(dirty(&log, ALL) > 0);
    assert_eq!(dirty(&log, Offset(1)), 0, "not committed");
    append(&mut log, keyed(&[("a", Some("3"))]).build());
    log.roll(log.log_end_offset()).expect("rolls");
    let all = dirty(&log, ALL);
    flush(&mut log);
    fixture.clock.advance(6_000);
    assert!(dirty(&log, ALL) > all, "what was not flushed did not count");
}

/// A record does not wait for longer than `max.compaction.lag.ms`, whether others follow or not.
#[test]
fn a_quiet_log_is_compacted_in_time() {
    let mut fixture = compacted_fixture();
    fixture.config.compaction_lag_ms_max = 3_000;
    let mut log = fixture.open();
    append(&mut log, keyed(&[("a", Some("1"))]).build());
    flush(&mut log);
    log.seal_for_compaction(u64::MAX).expect("looks");
    assert_eq!(log.segments().len(), 1, "not yet");
    fixture.clock.advance(3_001);
    log.seal_for_compaction(u64::MAX).expect("rolls");
    log.seal_for_compaction(u64::MAX).expect("nothing to do");
    assert_eq!(log.segments().len(), 2);
    flush(&mut log);
    assert!(log.compaction().dirtiness(ALL).expect("read").expect("some").is_overdue);
}

/// Damage is never copied into a new segment, where its checksum would be right.
#[test]
fn a_damaged_batch_ends_the_round_and_stays_where_it_is() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    append(&mut log, keyed(&[("a", Some("1")), ("b", Some("1"))]).build());
    append(&mut log, keyed(&[("a", Some("2"))]).build());
    seal(&mut log);
    let path = dir().join("00000000000000000000.log");
    fixture.disk.flip_bit(&path, 70, 3);
    let size = log.size_bytes();
    let (mut log, done) = try_round(log);
    let error = done.expect_err("damaged");
    assert!(matches!(&error, Error::Corrupt { offset: Offset(0), .. }), "{error}");
    assert_eq!((log.size_bytes(), log.compaction_progress().upto()), (size, Offset(0)));
    log.corruption_marks().mark_corrupt(Offset(0)).expect("written");
    assert_eq!(
        log.compaction().dirtiness(ALL).expect("looks"),
        None,
        "it waits until it is repaired"
    );
    fixture.disk.flip_bit(&path, 70, 3);
    assert_eq!(offsets(&log), [0, 1, 2], "the rest is as it was");
}

#[test]
fn on_a_full_disk_the_log_stays_as_it_is() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    let long = "x".repeat(200);
    for _ in 0..3 {
        append(&mut log, keyed(&[("a", Some(&long)), ("b", Some(&long))]).build());
    }
    seal(&mut log);
    let used = 1_u64 << 40;
    let free = fixture.disk.space(Path::new("/data")).expect("known").available_bytes;
    fixture.disk.set_capacity(used - free + 30);
    let (log, done) = try_round(log);
    let error = done.expect_err("no room");
    assert!(
        matches!(&error, Error::Io { source, .. } if source.kind() == std::io::ErrorKind::StorageFull),
        "{error}"
    );
    assert_eq!((log.failure(), offsets(&log).len()), (None, 6));
    // Less than the result needs: the first segment is freed before the second is written.
    fixture.disk.set_capacity(used - free + 300);
    let (log, done) = try_round(log);
    done.expect("there is room again").expect("something to do");
    assert_eq!(offsets(&log), [4, 5]);
}

#[test]
fn a_round_that_skips_segments_frees_space_but_does_not_age_tombstones() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    let long = "x".repeat(800);
    for records in [
        [("gone", Some("old")), ("live", Some(&*long))],
        [("gone", None), ("a", Some(&*long))],
        [("a", Some("new")), ("b", Some("new"))],
    ] {
        append(&mut log, keyed(&records).build());
        seal(&mut log);
    }
    let free = fixture.disk.space(Path::new("/data")).expect("known").available_bytes;
    fixture.disk.set_capacity((1 << 40) - free + 400);
    let (log, done) = try_round(log);
    done.expect("compacts");
    assert_eq!(offsets(&log), [0, 1, 2, 4, 5]);
    fixture.clock.advance(5_000);
    assert_eq!(offsets(&try_round(log).0), [1, 2, 4, 5]);
}

/// What cannot be looked into stays, and so does what it overtakes.
#[test]
fn records_that_do_not_unpack_are_left_alone() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    append(&mut log, keyed(&[("a", Some("1"))]).build());
    let good = keyed(&[("a", Some("2"))]).build();
    let mut header = BatchHeader::parse(&good).expect("a batch");
    header.attributes |= Compression::Gzip.bits();
    header.base_offset = Offset(1);
    header.leader_epoch = LeaderEpoch(0);
    let mut odd = good.to_vec();
    odd[..BatchHeader::SIZE].copy_from_slice(&header.encode());
    let crc = crc32c::crc32c(&odd[BatchHeader::CRC_COVERS_FROM..]);
    odd[17..21].copy_from_slice(&crc.to_be_bytes());
    log.append_as_follower(Bytes::from(odd), Origin::Replica).expect("its leader took it");
    append(&mut log, keyed(&[("b", Some("1"))]).build());
    append(&mut log, keyed(&[("b", Some("2"))]).build());
    let log = round(log);
    assert_eq!(bases(&log), [0, 1, 3]);
}

/// A truncation may remove a producer's newest batch, so its last committed one stays too.
#[test]
fn an_uncommitted_batch_does_not_replace_the_last_committed_one() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    let send = |sequence| {
        let mut batch = keyed(&[("a", Some("old"))]);
        batch.set_producer(ProducerId(5), ProducerEpoch(0), Sequence(sequence));
        batch.build()
    };
    (0..3).for_each(|sequence| drop(append(&mut log, send(sequence))));
    append(&mut log, keyed(&[("a", Some("new"))]).build());
    seal(&mut log);
    append(&mut log, send(3));
    assert_eq!(bases(&try_round(log).0), [0, 2, 3, 4]);
}

/// Transactions that are open, span segments, or end beyond what one round covers.
#[test]
fn scenario_22_compaction_keeps_transactions_whole() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    append(&mut log, keyed(&[("a", Some("committed"))]).build());
    append(&mut log, in_transaction(1, 0, "a"));
    seal(&mut log);
    append(&mut log, in_transaction(1, 1, "b"));
    seal(&mut log);
    let (mut log, done) = try_round(log);
    assert!(done.expect("compacts").is_none(), "it stops at the last stable offset");

    for key in ["c", "d", "e"] {
        append(&mut log, keyed(&[(key, Some("1")), ("f", Some(key))]).build());
    }
    append(&mut log, in_transaction(1, 2, "c"));
    end_transaction(&mut log, 1, ControlKind::Abort);
    seal(&mut log);
    let stable = log.last_stable_offset(log.flushed_offset());
    let held = Held(RefCell::new(log));
    let mut rounds = 0;
    // So few keys fit that rounds end in the middle of a segment.
    let limits = CompactionLimits { stable, keys_bytes_max: 1 };
    while compact(&held, &limits, Expiry::Below(ALL), &mut |_| true).expect("compacts").is_some() {
        rounds += 1;
        fixture.clock.advance(2_000);
        let log = held.0.borrow();
        assert_eq!(markers(&log), (vec![10], vec![]));
        let aborted = log.segments().aborted_transactions(Offset(0), ALL).expect("read");
        let aborted: Vec<_> =
            aborted.iter().map(|one| (one.first_offset, one.last_offset)).collect();
        assert_eq!(aborted, [(Offset(1), Offset(10))]);
    }
    assert!(rounds > 1);
    assert_eq!(offsets(&held.0.borrow()), [0, 3, 5, 7, 8], "aborted records replace nothing");
}

#[test]
fn tombstones_and_markers_outlive_their_horizon_while_expiry_is_deferred() {
    let fixture = compacted_fixture();
    let mut log = fixture.open();
    append(&mut log, keyed(&[("first", Some("value"))]).build());
    append(&mut log, in_transaction(1, 0, "a"));
    end_transaction(&mut log, 1, ControlKind::Abort);
    append(&mut log, in_transaction(1, 1, "b"));
    end_transaction(&mut log, 1, ControlKind::Commit);
    append(&mut log, keyed(&[("gone", None)]).build());
    let held = Held(RefCell::new(log));
    for (expiry, stay) in [(Expiry::Deferred, true), (Expiry::Below(ALL), false)] {
        for _ in 0..4 {
            fixture.clock.advance(2_000);
            let mut log = held.0.borrow_mut();
            append(&mut log, keyed(&[("fill", Some("value"))]).build());
            seal(&mut log);
            let limits = CompactionLimits { stable: log.flushed_offset(), keys_bytes_max: 1 << 16 };
            drop(log);
            compact(&held, &limits, expiry, &mut |_| true).expect("compacts");
        }
        let log = held.0.borrow();
        assert_eq!((markers(&log).0.contains(&2), offsets(&log).contains(&5)), (stay, stay));
        assert_eq!(
            log.compaction_progress().tombstones_removed_below(),
            Offset(if stay { 0 } else { 6 })
        );
        if stay {
            // A horizon that passes only markers passes no tombstone.
            assert_eq!(
                [5, 9].map(|horizon| log.compaction_progress().tombstones_below(Offset(horizon)).0),
                [0, 6]
            );
        }
    }
}

#[test]
fn the_scrub_keeps_the_index_of_a_segment_with_an_emptied_batch() {
    let mut log = compacted_fixture().open();
    append(&mut log, keyed(&[("a", Some("1")), ("a", Some("2"))]).build());
    append(&mut log, keyed(&[("a", Some("3"))]).build());
    let mut log = round(log);
    log.repairer().scrub_all().expect("scrub");
    assert_eq!(
        log.by_time().max_timestamp(ALL).expect("read").map(|found| found.offset),
        Some(Offset(2))
    );
}
