//! The first opening of a log that an older metadata version has left in a crash.

use super::compacting::{end_transaction, in_transaction};
use super::derived::{checkpoint, file, fixture, try_open};
use super::*;
use crate::checkpoint::MetaProperties;
use purlin_base::protocol::records::ControlKind;
use purlin_base::types::{ClusterId, DirectoryId, NodeId, TopicPartition};

const DATA: &str = "/data";
const DIR: &str = "/data/logs/t-0";

fn disk(fixture: &LogFixture) -> Arc<dyn Disk> {
    Arc::new(fixture.disk.clone())
}

fn record(fixture: &LogFixture, version: MetadataVersion) -> Result<(), Error> {
    let identity = MetaProperties {
        node_id: NodeId(1),
        cluster_id: ClusterId([1; 16]),
        directory_id: DirectoryId([2; 16]),
    };
    identity.write_versioned(&disk(fixture), Path::new(DATA), version)
}

/// What a node does with its directory before it opens a log.
fn migrate(fixture: &LogFixture) -> Result<(), Error> {
    prepare_old_logs(&disk(fixture), Path::new(DATA))?;
    record(fixture, MetadataVersion::LATEST)
}

fn start(fixture: &LogFixture) -> Result<Log, Error> {
    migrate(fixture)?;
    try_open(fixture, Redundancy::Replicated)
}

fn is_marked(fixture: &LogFixture) -> bool {
    is_old_log(&fixture.disk, Path::new(DIR)).unwrap_or(true)
}

/// A directory at `version`, whose log has no entry in `durable-offsets`, and has deleted two
/// segments since its last checkpoint. Also returns the offsets that it still has.
fn crashed_after_retention(version: i16) -> (LogFixture, Vec<i64>) {
    let fixture = fixture(1000);
    record(&fixture, MetadataVersion(version)).expect("recorded");
    let clock = Arc::new(fixture.clock.clone());
    let opened = Log::open(
        disk(&fixture),
        Path::new(DIR),
        fixture.config.clone(),
        clock,
        fixture.hints.clone(),
    );
    let mut log = opened.expect("open").0;
    for _ in 0..60 {
        append(&mut log, plain(1));
    }
    flush(&mut log);
    let first = log.segments[2].base();
    log.raise_log_start(first).expect("raised");
    log.remove_deleted(TimestampMs(NOW), ALL).expect("removed");
    drop(log);
    fixture.disk.sync_dir(Path::new(DIR)).expect("sync");
    fixture.disk.crash(1);
    assert!(!fixture.disk.exists(&file(0, "log")).expect("look"));
    (fixture, (first.0..60).collect())
}

#[test]
fn retention_is_no_loss_only_where_the_version_kept_no_record_of_it() {
    for version in [1, 2] {
        let (fixture, kept) = crashed_after_retention(version);
        let log = start(&fixture).expect("open");
        assert_eq!((bases(&log), log.corrupt_ranges().all()), (kept, vec![]));
    }
    for version in [3, 10, 11, 12] {
        let (fixture, _) = crashed_after_retention(version);
        let log = start(&fixture).expect("open");
        assert_eq!(log.corrupt_ranges().first_offset(), Some(Offset::ZERO), "version {version}");
    }
}

#[test]
fn an_old_log_stays_whole_wherever_its_first_start_loses_power() {
    for cut in 0.. {
        let mut is_done = false;
        for seed in 0..3 {
            let (fixture, kept) = crashed_after_retention(1);
            fixture.disk.cut_power_at(fixture.disk.changes() + cut);
            is_done = start(&fixture).is_ok() && !is_marked(&fixture);
            fixture.disk.crash(seed);
            let log = start(&fixture).expect("open");
            assert_eq!(
                (bases(&log), log.corrupt_ranges().all()),
                (kept, vec![]),
                "change {cut}, seed {seed}"
            );
            assert!(!is_marked(&fixture));
        }
        if is_done {
            break;
        }
    }
}

#[test]
fn a_log_that_opens_late_is_old_until_then_and_no_longer() {
    let (fixture, kept) = crashed_after_retention(2);
    for seed in 0..3 {
        migrate(&fixture).expect("migrated");
        fixture.disk.crash(seed);
    }
    let log = start(&fixture).expect("open");
    assert_eq!(log.corrupt_ranges().all(), []);
    drop(log);
    fixture.disk.crash(1);
    fixture.disk.remove_file(&file(kept[0], "log")).expect("removed");
    assert_eq!(
        start(&fixture).expect("open").corrupt_ranges().first_offset(),
        Some(Offset(kept[0]))
    );
}

#[test]
fn an_offline_repair_writes_no_newer_file_and_leaves_the_mark() {
    let (fixture, kept) = crashed_after_retention(1);
    migrate(&fixture).expect("migrated");
    let name = TopicPartition::parse("t-0").expect("valid");
    let logs = OfflineLogs::new(disk(&fixture), Path::new(DATA)).expect("list");
    assert!(logs.inspect(&name).expect("read").is_intact());
    logs.repair(&name, Arc::new(fixture.clock.clone())).expect("repair");
    for newer in ["durable-offsets", "epoch-starts"] {
        assert!(!fixture.disk.exists(&Path::new(DATA).join(newer)).expect("look"), "{newer}");
    }
    assert!(is_marked(&fixture));
    let log = start(&fixture).expect("open");
    assert_eq!((bases(&log), log.corrupt_ranges().all()), (kept, vec![]));
}

#[test]
fn records_epochs_and_aborts_survive_without_the_files_of_later_versions() {
    const NEWER: [&str; 3] = ["epoch-starts", "logs/t-0/txnindex-checksums", "durable-offsets"];
    let contents = |log: &Log| {
        let aborted = log.segments().aborted_transactions(Offset::ZERO, ALL).expect("read");
        (bases(log), log.epochs_with_records(), aborted)
    };
    for (version, lacking) in [(2, 3), (7, 2), (8, 1), (10, 0)] {
        let mut fixture = fixture(1000);
        record(&fixture, MetadataVersion(version)).expect("recorded");
        let mut log = try_open(&fixture, Redundancy::Replicated).expect("open");
        for id in 0..20 {
            append(&mut log, in_transaction(id, 0, "key"));
            let kind = if id % 2 == 0 { ControlKind::Abort } else { ControlKind::Commit };
            end_transaction(&mut log, id, kind);
        }
        checkpoint(&mut fixture, &mut log);
        // No neighbour confirms the epochs of these batches.
        for epoch in 1..=3 {
            append_in(&mut log, plain(1), epoch);
        }
        flush(&mut log);
        let expected = contents(&log);
        drop(log);
        fixture.disk.crash(1);
        for name in &NEWER[..lacking] {
            fixture.disk.remove_file(&Path::new(DATA).join(name)).expect("removed");
        }
        let log = start(&fixture).expect("open");
        assert_eq!(
            (contents(&log), log.corrupt_ranges().all()),
            (expected, vec![]),
            "version {version}"
        );
    }
}
