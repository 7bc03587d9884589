//! Replay fills gaps, also those of deleted files, and never replaces an intact batch.

use super::*;

fn sized(bytes: usize) -> Bytes {
    builder(1, &"x".repeat(bytes)).build()
}

fn stored(log: &Log) -> Vec<(i64, i32, u32)> {
    let headers = read_all(log, log.log_start_offset());
    headers.iter().map(|one| (one.base_offset.0, one.leader_epoch.0, one.crc)).collect()
}

/// Runs `later`, and then loses everything that it added to the write-ahead log. Returns whether
/// the next start finds the batches that were acknowledged last.
fn survives_a_lost_cancellation(mut node: Node, mut log: Log, later: impl Fn(&mut Log)) -> bool {
    let path = node.wal_files().remove(0);
    let before = read_small(&node.fixture.disk, &path).expect("read").expect("exists");
    later(&mut log);
    log.flushing().flush_now().expect("sync");
    log.durability().record_flushed();
    let acknowledged = stored(&log);
    drop(log);
    replace_small(&node.fixture.disk, &path, &before).expect("write");
    node.start();
    let log = node.open(0);
    log.corrupt_ranges().all().is_empty() && stored(&log) == acknowledged
}

/// A log whose one entry holds two batches, after `synced` batches that no entry holds.
fn two_in_one_entry(synced: usize) -> (Node, Log) {
    let node = Node::new();
    let mut log = node.open(0);
    produce(&mut log, synced);
    node.shared.clear_wal().expect("clear");
    append(&mut log, sized(10));
    append(&mut log, sized(150));
    flush(&mut log);
    (node, log)
}

#[test]
fn a_truncated_second_batch_of_an_entry_does_not_replace_acknowledged_records() {
    let survives = || {
        let (node, log) = two_in_one_entry(0);
        survives_a_lost_cancellation(node, log, |log| {
            log.truncate_to(Offset(1)).expect("truncate");
            (0..10).for_each(|_| drop(append_in(log, plain(1), 1)));
        })
    };
    assert!(survives());
    assert!(!Mutant::ReplayOverwritesBatches.with(survives));
}

#[test]
fn no_layout_of_later_records_lets_a_cancelled_entry_back_in() {
    let sizes = [5, 10, 83, 150, 600];
    for (to, count, bytes) in
        (0..4).flat_map(|to| (1..4).flat_map(move |count| sizes.map(|bytes| (to, count, bytes))))
    {
        let (node, log) = two_in_one_entry(2);
        let survives = survives_a_lost_cancellation(node, log, |log| {
            log.truncate_to(Offset(to as i64)).expect("truncate");
            (0..count).for_each(|_| drop(append_in(log, sized(bytes), 1)));
        });
        assert!(survives, "to {to}, then {count} of {bytes} bytes");
    }
}

#[test]
fn a_cancelled_entry_does_not_reach_into_the_next_segment() {
    let (node, log) = two_in_one_entry(0);
    assert!(survives_a_lost_cancellation(node, log, |log| {
        log.truncate_to(Offset(1)).expect("truncate");
        log.roll(Offset(1)).expect("roll");
        append_in(log, plain(5), 1);
    }));
}

#[test]
fn a_deleted_segment_or_directory_gets_its_logged_records_back() {
    for (synced, is_directory) in [(0, false), (0, true), (3, false), (3, true)] {
        let (mut node, log) = two_in_one_entry(synced);
        log.durability().record_flushed();
        let logged = stored(&log).split_off(synced);
        drop(log);
        match is_directory {
            true => node.fixture.disk.remove_dir_all(&dir_of(0)),
            false => node.fixture.disk.remove_file(&dir_of(0).join(format!("{:020}.log", 0))),
        }
        .expect("remove");
        let first = Offset(synced as i64);
        let lost = CorruptRange { from: Offset::ZERO, upto: first, kind: CorruptionKind::Corrupt };
        let lost = Vec::from_iter((synced > 0).then_some(lost));
        let name = TopicPartition::parse("t-0").expect("valid");
        assert_eq!(node.offline().partitions(), std::slice::from_ref(&name));
        let found = node.offline().inspect(&name).expect("inspect");
        assert_eq!((&found.corruption, found.is_missing), (&lost, is_directory));
        node.start();
        let log = node.open(0);
        let read: Vec<_> = read_all(&log, first).iter().map(|header| header.crc).collect();
        assert_eq!(read, logged.iter().map(|batch| batch.2).collect::<Vec<_>>());
        assert_eq!(log.corrupt_ranges().all(), lost);
    }
}

#[test]
fn what_was_deleted_on_purpose_stays_deleted() {
    let (mut node, mut log) = two_in_one_entry(0);
    log.roll(Offset(2)).expect("roll");
    flush(&mut log);
    log.raise_log_start(Offset(2)).expect("delete");
    drop(log);
    node.start();
    assert_eq!(node.open(0).segments().len(), 1);

    let (mut node, log) = two_in_one_entry(0);
    drop(log);
    let aside = Path::new(LOGS).join(format!("t-0.{}.deleted", TopicId([7; 16])));
    node.fixture.disk.rename(&dir_of(0), &aside).expect("rename");
    assert!(node.offline().partitions().is_empty());
    node.start();
    assert!(!node.fixture.disk.exists(&dir_of(0)).expect("look"));
}

#[test]
fn a_bad_block_costs_only_its_entries_and_is_reported() {
    let mut node = Node::new();
    let mut log = node.open(0);
    produce(&mut log, 100);
    log.durability().record_flushed();
    drop(log);
    node.empty_segment(0);
    node.fixture.disk.make_unreadable(&node.wal_files()[0], 5000);
    node.start();
    let log = node.open(0);
    let [hole] = log.corrupt_ranges().all()[..] else { panic!("{:?}", log.corrupt_ranges().all()) };
    assert!(hole.upto.since(hole.from) < 25 && log.log_end_offset() == Offset(100), "{hole:?}");
    assert!(log.dir.shared.integrity().quarantined.iter().any(|file| file.log == WAL_DIR));
}
