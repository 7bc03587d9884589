//! What goes: retention, DeleteRecords, truncation.

use super::*;

fn filled(fixture: &LogFixture, batches: i64) -> Log {
    let mut log = fixture.open();
    for number in 0..batches {
        append_in(&mut log, build(Compression::None, 2, "value", NOW + number * 1000).build(), 0);
    }
    flush(&mut log);
    log
}

fn names(fixture: &LogFixture) -> Vec<String> {
    fixture.disk.list(&dir()).expect("list").into_iter().map(|entry| entry.name).collect()
}

#[test]
fn truncation_takes_producers_epochs_and_bytes_back() {
    let fixture = LogFixture::new();
    let mut log = fixture.open();
    for number in 0..20 {
        append_in(&mut log, idempotent(1, number * 2, 2), number / 5);
    }
    flush(&mut log);
    let plan = log.read(Offset(0), ALL, 100, true).expect("plan");
    log.truncate_to(Offset(21)).expect("truncate");
    assert_eq!(log.log_end_offset(), Offset(20), "a batch goes as a whole");
    assert_eq!(log.flushed_offset(), Offset(20));
    assert_eq!(log.epochs().latest(), Some(LeaderEpoch(1)));
    assert_eq!(log.epoch_end_offset(LeaderEpoch(1)), (LeaderEpoch(1), Offset(20)));
    assert!(plan.bytes_if_cached().is_some() || matches!(plan.execute(), Err(Error::Moved)));
    let again = append_in(&mut log, idempotent(1, 20, 2), 7);
    assert_eq!((again.duplicate, again.base_offset), (false, Offset(20)));
    assert!(append_in(&mut log, idempotent(1, 18, 2), 7).duplicate);
    drop(log);
    assert_eq!(fixture.open().log_end_offset(), Offset(22));
}

/// State that outlives the batches that it speaks of would acknowledge a lost write.
#[test]
fn trap_4_dedupe_state_does_not_outlive_the_log() {
    let mut fixture = LogFixture::new();
    let mut log = fixture.open();
    append(&mut log, plain(1));
    append(&mut log, idempotent(1, 0, 1));
    log.truncate_to(Offset(1)).expect("truncate");
    assert!(log.producers().is_empty());
    let again = append(&mut log, idempotent(1, 0, 1));
    assert_eq!((again.duplicate, again.base_offset), (false, Offset(1)));
    log.close().expect("close");
    fixture.hints.clean_shutdown = true;
    let mut log = fixture.open();
    log.truncate_to(Offset(1)).expect("truncate");
    assert!(log.producers().is_empty(), "a snapshot beyond the end is no source");
    let again = append(&mut log, idempotent(1, 0, 1));
    assert_eq!((again.duplicate, again.base_offset), (false, Offset(1)));
}

#[test]
fn a_read_that_a_truncation_overtakes_says_so() {
    let mut fixture = LogFixture::new();
    uncached(&mut fixture);
    let mut log = filled(&fixture, 10);
    let plan = log.read(Offset(0), ALL, 100, true).expect("plan");
    assert!(plan.bytes_if_cached().is_none());
    let before = plan.execute().expect("whole");
    log.truncate_to(Offset(18)).expect("truncate");
    assert!(matches!(plan.execute(), Err(Error::Moved)), "though its bytes are still there");
    let plan = log.read(Offset(0), ALL, 100, true).expect("plan");
    assert_eq!(plan.execute().expect("whole"), before);
    drop(log);
    remove_dir(&fixture.disk, &dir()).expect("removed");
    assert!(matches!(plan.execute(), Err(Error::Moved)), "whatever is left of it");
    assert!(!fixture.disk.exists(&dir()).expect("exists"));
}

/// Retention does not wait for readers, and does not take from them what they read.
#[test]
fn a_removed_segment_is_there_until_its_last_reader_is_done() {
    let mut fixture = LogFixture::new();
    uncached(&mut fixture);
    let mut log = filled(&fixture, 60);
    let plan = log.read(Offset(0), ALL, 100, true).expect("plan");
    let file = fixture.disk.open(&log_file(0), OpenMode::Write).expect("there");
    assert!(!log.raise_log_start(Offset(61)).expect("raise").is_empty());
    assert!(!fixture.disk.exists(&log_file(0)).expect("exists"));
    let read = plan.execute().expect("as if nothing had happened");
    assert_eq!(BatchIter::new(&read).next().expect("one").expect("whole").0.base_offset, Offset(0));

    // A large one then goes piece by piece.
    let large = 4 * crate::directory::removed::REMOVED_PIECE_BYTES;
    file.set_len(large).expect("longer");
    drop(plan);
    let begun = std::time::Instant::now();
    while file.len().expect("open") > crate::directory::removed::REMOVED_PIECE_BYTES {
        assert!(begun.elapsed().as_secs() < 30, "nobody cuts it");
        std::thread::yield_now();
    }
}

#[test]
fn a_reset_log_starts_where_it_is_told() {
    let fixture = LogFixture::new();
    for at in [0, 7, 20, 40, 1000] {
        let mut log = filled(&fixture, 20);
        log.reset_to(Offset(at)).expect("reset");
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(at), Offset(at)));
        assert_eq!((log.size_bytes(), log.epochs().latest()), (0, None));
        let appended = append_in(&mut log, plain(2), 9);
        assert_eq!(appended.base_offset, Offset(at));
        drop(log);
        let mut log = fixture.open();
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(at), Offset(at + 2)));
        log.reset_to(Offset(0)).expect("reset");
        assert!(log.close().is_ok());
    }
}

#[test]
fn delete_records_moves_the_start_and_drops_whole_segments() {
    let mut fixture = LogFixture::new();
    let mut log = filled(&fixture, 60);
    let segments = log.segments().len();
    assert!(segments > 4);
    assert!(log.raise_log_start(Offset(0)).expect("nothing to do").is_empty());
    let removed = log.raise_log_start(Offset(61)).expect("raise");
    assert!(!removed.is_empty());
    assert_eq!(log.segments().len(), segments - removed.len());
    assert!(removed.iter().all(|gone| !fixture.disk.exists(&gone.path).expect("exists")));
    assert_eq!(log.log_start_offset(), Offset(61));
    assert!(matches!(log.read(Offset(60), ALL, 1, true), Err(Error::OutOfRange { .. })));
    let first = read_all(&log, Offset(61));
    assert_eq!(first[0].base_offset, Offset(60), "the whole batch around the start");
    assert_eq!(log.epochs().epoch_for(Offset(61)), Some(LeaderEpoch(0)));
    drop(log);
    fixture.hints.log_start_checkpoint = Some(Offset(61));
    assert_eq!(fixture.open().log_start_offset(), Offset(61));
    fixture.hints.log_start_checkpoint = Some(Offset(500));
    let log = fixture.open();
    let ends = (log.log_start_offset(), log.log_end_offset());
    assert_eq!(ends, (Offset(500), Offset(500)), "the checkpoint is ahead of what is left");
}

#[test]
fn retention_by_time_stops_at_the_high_watermark() {
    let mut fixture = LogFixture::new();
    fixture.config.retention_ms = 10_000;
    fixture.config.timestamp_after_ms_max = i64::MAX;
    let mut log = filled(&fixture, 60);
    let now = TimestampMs(NOW + 1_000_000);
    assert!(retain(&mut log, now, Offset(3)).expect("retain").is_empty());
    let partly = retain(&mut log, TimestampMs(NOW + 40_000), ALL).expect("retain");
    assert!(!partly.is_empty());
    let start = log.log_start_offset();
    assert!(start > Offset(0) && start <= Offset(60), "30 s are gone, 20 more are young");
    retain(&mut log, now, Offset(120)).expect("retain");
    let ends = (log.log_start_offset(), log.log_end_offset(), log.size_bytes());
    assert_eq!(ends, (Offset(120), Offset(120), 0), "the last segment goes too");
    assert_eq!(append(&mut log, plain(1)).base_offset, Offset(120));
    let left: Vec<String> =
        names(&fixture).into_iter().filter(|name| name.contains("0.")).collect();
    assert!(left.iter().all(|name| name.starts_with("00000000000000000120")), "{left:?}");
}

/// The segment's largest timestamp decides, and one without timestamps counts from its making.
#[test]
fn trap_3_timestamps_without_a_time_do_not_pin_data() {
    let mut fixture = LogFixture::new();
    fixture.config.retention_ms = 10_000;
    let mut log = fixture.open();
    for _ in 0..30 {
        append(&mut log, build(Compression::None, 1, "value", -1).build());
    }
    assert!(retain(&mut log, TimestampMs(NOW + 9_000), ALL).expect("retain").is_empty());
    assert!(!retain(&mut log, TimestampMs(NOW + 11_000), ALL).expect("retain").is_empty());
}

#[test]
fn retention_by_size_keeps_at_least_that_much() {
    let mut fixture = LogFixture::new();
    fixture.config.retention_bytes = 2_500;
    let mut log = filled(&fixture, 60);
    retain(&mut log, TimestampMs(NOW), ALL).expect("retain");
    assert!((2_500..3_500).contains(&log.size_bytes()), "{}", log.size_bytes());
    fixture.config.retention_bytes = 0;
    fixture.config.delete = false;
    log.set_config(fixture.config.clone());
    assert!(retain(&mut log, TimestampMs(NOW), ALL).expect("retain").is_empty());
}
