//! Disks that fail or fill up.

use super::*;
use purlin_base::env::disk_memory::OpKind;
use std::io::ErrorKind;

/// Case 31: never retried into an acknowledgement.
#[test]
fn a_failed_sync_is_final() {
    let fixture = LogFixture::new();
    let mut log = fixture.open();
    append(&mut log, plain(1));
    flush(&mut log);
    append(&mut log, plain(1));
    fixture.disk.fail(OpKind::SyncData, ".log", 0, ErrorKind::Other);
    let job = log.flushing().start_flush().expect("something to sync");
    let result = job.run();
    assert!(matches!(log.flushing().finish_flush(job, result), Err(Error::Failed(_))));
    assert_eq!(log.flushed_offset(), Offset(1));
    assert!(log.flushing().start_flush().is_none());
    let refused = log.append_as_leader(plain(1), LeaderEpoch(0), Origin::Client);
    assert!(matches!(refused, Err(AppendError::Failed(_))));
    assert!(log.failure().is_some());
    assert_eq!(bases(&log), [0, 1], "reading goes on");
    assert!(log.close().is_err(), "no clean mark for a failed log");
}

#[test]
fn a_log_whose_disk_failed_a_sync_is_not_reopened() {
    for error in [ErrorKind::Other, ErrorKind::StorageFull] {
        let fixture = LogFixture::new();
        let mut log = fixture.open();
        log.dir.has_peers = true;
        append(&mut log, plain(1));
        fixture.disk.fail(OpKind::SyncData, ".log", 0, error);
        assert!(matches!(log.flushing().flush_now(), Err(Error::Failed(_))), "{error:?}");
        assert!(!log.dir.is_reopenable(), "{error:?}");
    }
}

/// A flush that fails while the log is closed is told the error; the sync of closing is not.
#[test]
fn a_log_is_not_closed_well_while_a_flush_of_it_runs() {
    let fixture = LogFixture::new();
    let mut log = fixture.open();
    append(&mut log, plain(1));
    let job = log.flushing().start_flush().expect("something to sync");
    assert!(log.close().is_err(), "no clean mark");
    drop(job);
    let mut log = fixture.open();
    append_in(&mut log, plain(1), 4);
    flush(&mut log);
    let job =
        log.checkpointer().start_checkpoint().expect("whole").expect("the epochs have changed");
    assert!(log.checkpointer().start_checkpoint().expect("whole").is_none(), "one at a time");
    assert!(log.durability().recovery_point() < log.flushed_offset(), "not before it is written");
    let result = job.run();
    log.checkpointer().finish_checkpoint(&job, result).expect("written");
    assert_eq!(log.durability().recovery_point(), log.flushed_offset());
    log.close().expect("closes");
}

/// The recovery point of a log that was opened again is its end: what an earlier one vouched for
/// stays vouched for, elections in between or not.
#[test]
fn opening_does_not_take_the_recovery_point_back() {
    let fixture = LogFixture::new();
    let mut log = fixture.open();
    append(&mut log, plain(3));
    flush(&mut log);
    log.checkpointer().checkpoint().expect("written");
    append_in(&mut log, plain(2), 7);
    flush(&mut log);
    assert_eq!(log.durability().recovery_point(), Offset(3), "the epoch is not in the file yet");
    drop(log);
    let log = fixture.open();
    assert_eq!((log.durability().recovery_point(), log.flushed_offset()), (Offset(5), Offset(5)));
}

#[test]
fn a_failed_write_is_cut_off_and_final() {
    let fixture = LogFixture::new();
    let mut log = fixture.open();
    log.dir.has_peers = true;
    append(&mut log, plain(1));
    fixture.disk.fail(OpKind::Write, ".log", 0, ErrorKind::Other);
    let refused = log.append_as_leader(plain(1), LeaderEpoch(0), Origin::Client);
    assert!(matches!(refused, Err(AppendError::Failed(_))));
    assert!(!log.dir.is_reopenable());
    drop(log);
    let (log, report) = fixture.open_reporting();
    assert_eq!((bases(&log), report.truncated_bytes), (vec![0], 0));
}

/// Case 32: refused before a partial append; metadata goes on; recovers by itself.
#[test]
fn a_full_disk_refuses_clients_first_and_recovers() {
    let mut fixture = LogFixture::new();
    fixture.disk.set_capacity(100_000);
    let bounds = SharedBounds { reserve_bytes: 60_000, ..SharedBounds::default() };
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    fixture.hints.shared = Some(SharedResources::with_bounds(disk, Path::new("/data"), bounds));
    let mut log = fixture.open();
    let large = || builder(1, &"x".repeat(500)).build();
    let mut appended = 0;
    let refused = loop {
        match log.append_as_leader(large(), LeaderEpoch(0), Origin::Client) {
            Ok(_) => appended += 1,
            Err(error) => break error,
        }
        assert!(appended < 200, "the reserve is left alone");
    };
    assert!(matches!(refused, AppendError::DiskFull(_)), "{refused}");
    assert!(appended > 30);
    let end = log.log_end_offset();
    log.append_as_leader(large(), LeaderEpoch(0), Origin::Raft).expect("the reserve is for this");
    fixture.disk.set_capacity(200_000);
    assert_eq!(append(&mut log, large()).base_offset, end.next());
}

#[test]
fn a_disk_that_fills_up_within_a_write_leaves_no_part() {
    let mut fixture = LogFixture::new();
    let bounds = SharedBounds { reserve_bytes: 0, ..SharedBounds::default() };
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    fixture.hints.shared = Some(SharedResources::with_bounds(disk, Path::new("/data"), bounds));
    let mut log = fixture.open();
    append(&mut log, plain(1));
    // The guard was told of plenty of space; then it went.
    fixture.disk.set_capacity(300);
    let refused =
        log.append_as_leader(builder(1, &"x".repeat(500)).build(), LeaderEpoch(0), Origin::Client);
    assert!(matches!(refused, Err(AppendError::DiskFull(_))));
    assert!(log.failure().is_none());
    fixture.disk.set_capacity(100_000);
    append(&mut log, plain(1));
    flush(&mut log);
    drop(log);
    assert_eq!(bases(&fixture.open()), [0, 1]);
}

/// Case 28: found on read, never served.
#[test]
fn a_flipped_bit_is_never_served() {
    let mut fixture = LogFixture::new();
    uncached(&mut fixture);
    let mut log = fixture.open();
    for _ in 0..5 {
        append(&mut log, plain(2));
    }
    flush(&mut log);
    let bytes = append(&mut log, plain(2)).bytes.len() as u64;
    fixture.disk.flip_bit(&log_file(0), 2 * bytes + 70, 3);
    let read = |from| log.read(Offset(from), ALL, 10_000, true).expect("plan").execute();
    assert_eq!(BatchIter::new(&read(0).expect("the first two")).count(), 2);
    assert!(matches!(read(4), Err(Error::Corrupt { offset: Offset(4), .. })));
    assert_eq!(BatchIter::new(&read(6).expect("behind it")).count(), 3);
    drop(log);

    // It was flushed, and what follows is whole: only the damaged batch is lost.
    fixture.hints.flushed_checkpoint = Some(Offset(10));
    let (log, report) = fixture.open_reporting();
    assert_eq!((report.corrupt_batches, report.truncated_bytes), (1, 0));
    assert_eq!(log.log_end_offset(), Offset(12));
    let corrupted = log.read(Offset(4), ALL, 10_000, true).expect("plan").execute();
    assert!(matches!(corrupted, Err(Error::Corrupt { .. })));
    drop(log);

    // Not known to be flushed: the log ends before it.
    fixture.hints.flushed_checkpoint = None;
    let (log, report) = fixture.open_reporting();
    assert_eq!(log.log_end_offset(), Offset(4));
    assert_eq!(report.truncated_bytes, 4 * bytes);
}

/// Case 27: cut at the first bad batch.
#[test]
fn a_torn_tail_is_cut() {
    let fixture = LogFixture::new();
    let mut log = fixture.open();
    for _ in 0..3 {
        append(&mut log, plain(1));
    }
    let size = log.size_bytes();
    drop(log);
    let file = fixture.disk.open(&log_file(0), OpenMode::Write).expect("open");
    file.set_len(size - 5).expect("tear");
    let (mut log, report) = fixture.open_reporting();
    assert_eq!((bases(&log), report.truncated_bytes), (vec![0, 1], size / 3 - 5));
    assert_eq!(append(&mut log, plain(1)).base_offset, Offset(2));
}

/// Case 29: whatever the small files hold, the log opens, and says the same.
#[test]
fn damaged_indexes_and_snapshots_never_matter() {
    for clean_shutdown in [true, false] {
        for corruption in [&b""[..], b"x", &[0; 24], &[0xff; 240], &[7; 34]] {
            let mut fixture = LogFixture::new();
            uncached(&mut fixture);
            let mut log = fixture.open();
            for number in 0..60 {
                append_in(&mut log, idempotent(1, number * 2, 2), number / 20);
            }
            let expected = read_all(&log, Offset(0));
            let producers = log.producers();
            log.close().expect("close");
            for entry in fixture.disk.list(&dir()).expect("list") {
                if !entry.name.ends_with(".log") && entry.name != "partition.metadata" {
                    let path = dir().join(&entry.name);
                    let mode = OpenMode::CreateOrTruncate;
                    let file = fixture.disk.open(&path, mode).expect("open");
                    file.write_all_at(corruption, 0).expect("damage");
                }
            }
            fixture.hints.clean_shutdown = clean_shutdown;
            let mut log = fixture.open();
            for from in (0..120).step_by(7) {
                let bytes = log.read(Offset(from), ALL, 1, true).expect("plan").execute();
                let bytes = bytes.expect("right in spite of the index");
                let header = BatchHeader::parse(&bytes).expect("a batch");
                assert_eq!(header.base_offset, Offset(from / 2 * 2));
            }
            assert_eq!(read_all(&log, Offset(0)), expected);
            assert_eq!(log.producers(), producers);
            assert_eq!(log.epoch_end_offset(LeaderEpoch(1)), (LeaderEpoch(1), Offset(80)));
            let max = log.by_time().max_timestamp(ALL).expect("read").expect("found");
            assert_eq!(max.timestamp, TimestampMs(NOW + 1));
            log.checkpointer().checkpoint().expect("repairs what was found");
            assert_eq!(read_all(&log, Offset(0)), expected);
        }
    }
}

/// Case 24: a directory of another incarnation of the topic is not touched.
#[test]
fn a_directory_of_another_topic_id_is_refused() {
    let mut fixture = LogFixture::new();
    fixture.hints.topic_id = Some(TopicId([1; 16]));
    drop(fixture.open());
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    let clock: Arc<dyn Clock> = Arc::new(fixture.clock.clone());
    let hints = OpenHints { topic_id: Some(TopicId([2; 16])), ..OpenHints::default() };
    let error = Log::open(disk, &dir(), fixture.config.clone(), clock, hints).expect_err("refused");
    assert!(matches!(error, Error::Malformed { .. }), "{error}");
    drop(fixture.open());
}

#[test]
fn an_idle_log_holds_one_file_open_at_most() {
    let mut fixture = LogFixture::new();
    let bounds = SharedBounds { open_files_max: 2, ..SharedBounds::default() };
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    let shared = SharedResources::with_bounds(disk, Path::new("/data"), bounds);
    fixture.hints.shared = Some(Arc::clone(&shared));
    let mut log = fixture.open();
    for _ in 0..60 {
        append(&mut log, plain(2));
    }
    flush(&mut log);
    let pinned = log.segments.iter().filter(|segment| segment.files.is_pinned()).count();
    assert_eq!(pinned, 1, "only the segment that is written to");
    read_all(&log, Offset(0));
    assert!(shared.open_files.count() <= 2);
}

/// Raises the base offset of a batch by a single bit, as a bad disk may. No checksum covers it.
fn corrupt_offset(fixture: &LogFixture, position: u64) {
    let file = fixture.disk.open(&log_file(0), OpenMode::Write).expect("open");
    let mut byte = [0];
    assert_eq!(file.read_at(&mut byte, position + 4).expect("read"), 1);
    file.write_all_at(&[byte[0] ^ 0x10], position + 4).expect("written");
}

/// Found by `purlin torture` (seed 1018, corrupt): the log seemed to end far above, was cut to the leader's
/// end, and went on there without the records between.
#[test]
fn records_are_not_passed_over_when_an_offset_is_damaged() {
    let mut fixture = LogFixture::new();
    let mut log = fixture.open();
    for _ in 0..3 {
        append(&mut log, plain(2));
    }
    flush(&mut log);
    let bytes = plain(2).len() as u64;
    drop(log);
    fixture.hints.flushed_checkpoint = Some(Offset(6));

    corrupt_offset(&fixture, 2 * bytes);
    let mut log = fixture.open();
    assert_eq!(log.log_end_offset(), Offset(4), "the flushed offset contradicts the batch");
    log.truncate_to(Offset(40)).expect("truncate");
    assert_eq!(log.log_end_offset(), Offset(4), "the log ends with what it has");
    append(&mut log, plain(2));
    flush(&mut log);
    drop(log);

    corrupt_offset(&fixture, bytes);
    let (log, report) = fixture.open_reporting();
    assert_eq!(log.log_end_offset(), Offset(6));
    assert_eq!(report.corrupt_from, Some(Offset(2)), "the node has to tell");
    let read = log.read(Offset(2), ALL, 10_000, true).expect("plan").execute();
    assert!(matches!(read, Err(Error::Corrupt { offset: Offset(2), .. })));
    assert_eq!(read_all(&log, Offset(4)).len(), 1);
}
