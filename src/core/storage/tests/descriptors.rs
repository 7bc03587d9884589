//! Logs that outnumber their descriptors.

use super::*;
use purlin_base::env::disk_memory::OpKind;
use purlin_base::env::file_cache::FileCache;
use std::io;

struct Node {
    fixture: LogFixture,
    cache: Arc<FileCache>,
    cached: Arc<dyn Disk>,
    shared: Arc<SharedResources>,
}

impl Node {
    /// With two descriptors for all logs, and a write-ahead log.
    fn start(fixture: LogFixture, tail_bytes_max: usize) -> Self {
        let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
        let data = Path::new("/data");
        let bounds = SharedBounds { tail_bytes_max, ..SharedBounds::default() };
        let env = (Arc::clone(&disk), Arc::new(fixture.clock.clone()) as Arc<dyn Clock>);
        let shared = SharedResources::with_bounds(Arc::clone(&disk), data, bounds)
            .gated(VersionGate::new(MetadataVersion::LATEST))
            .with_wal(env, (data, data), WalBounds::SIMULATED);
        let cache = FileCache::new(Some(2));
        Self { fixture, cached: cache.wrap(disk), cache, shared }
    }

    fn open(&self, index: usize) -> Log {
        let hints = OpenHints {
            topic_id: Some(TopicId([7; 16])),
            shared: Some(Arc::clone(&self.shared)),
            ..OpenHints::default()
        };
        let dir = format!("/data/t-{index}");
        let clock = Arc::new(self.fixture.clock.clone());
        let disk = Arc::clone(&self.cached);
        let config = self.fixture.config.clone();
        Log::open(disk, Path::new(&dir), config, clock, hints).expect("open").0
    }

    /// Closes every file of the logs.
    fn take_descriptors(&self) {
        let written = |number| {
            let path = format!("/other-{number}");
            let file = self.cached.open(Path::new(&path), OpenMode::CreateOrWrite).expect("open");
            file.write_all_at(b"x", 0).expect("write");
            file
        };
        drop((0..4).map(written).collect::<Vec<_>>());
    }
}

#[test]
fn flushed_records_survive_a_power_loss_after_rolls_truncations_and_retention() {
    for seed in 0..10 {
        let node = Node::start(LogFixture::new(), 1 << 20);
        let mut logs: Vec<_> = (0..6).map(|index| node.open(index)).collect();
        for round in 0..20 + seed {
            logs.iter_mut().for_each(|log| drop(append(log, plain(3))));
            for log in &mut logs {
                match round {
                    14 => log.truncate_to(Offset(39)).expect("truncate"),
                    18 => drop(log.raise_log_start(Offset(33)).expect("raise")),
                    _ => {}
                }
                assert_eq!(flush(log), log.log_end_offset());
            }
        }
        let expected: Vec<_> = (11..18 + seed as i64).map(|batch| 3 * batch).collect();
        node.fixture.disk.crash(seed);
        drop(logs);
        let node = Node::start(node.fixture, 0);
        for index in 0..6 {
            let log = node.open(index);
            assert_eq!(
                (bases(&log), log.corrupt_ranges().all()),
                (expected.clone(), vec![]),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_write_back_error_of_a_closed_segment_keeps_the_write_ahead_log_and_fails_the_log() {
    let node = Node::start(LogFixture::new(), 1 << 20);
    let mut log = node.open(0);
    append(&mut log, plain(3));
    assert_eq!(flush(&mut log), Offset(3));
    node.fixture.disk.fail(
        OpKind::SyncData,
        "t-0/00000000000000000000.log",
        0,
        io::ErrorKind::Other,
    );
    node.take_descriptors();
    assert!(node.shared.checkpoint_wal().is_err());
    assert!(log.flushing().start_flush().is_none() && log.failure().is_some());

    node.fixture.disk.crash(1);
    drop(log);
    assert_eq!(bases(&Node::start(node.fixture, 0).open(0)), [0]);
}

#[test]
fn a_segment_that_cannot_be_reopened_postpones_appends_and_syncs() {
    for tail_bytes_max in [0, 1 << 20] {
        let node = Node::start(LogFixture::new(), tail_bytes_max);
        let mut log = node.open(0);
        append(&mut log, plain(3));
        flush(&mut log);
        append(&mut log, plain(3));
        node.take_descriptors();
        node.fixture.disk.limit_opens(Some(0));
        let unflushed = IncomingBatch::from(plain(1)).bypassing_write_stage();
        let refused = log.append_incoming(unflushed, LeaderEpoch(0), Origin::Client);
        assert!(matches!(refused, Err(AppendError::DiskFull(_))), "{refused:?}");
        assert!(log.flushing().flush_now().is_err_and(|error| error.is_descriptor_shortage()));
        assert_eq!((log.flushed_offset(), log.failure()), (Offset(3), None));

        node.fixture.disk.limit_opens(None);
        append(&mut log, plain(3));
        assert_eq!(flush(&mut log), Offset(9));
        node.shared.checkpoint_wal().expect("checkpoint");
    }
}

#[test]
fn a_closed_segment_that_another_program_removes_is_reported_as_corrupt() {
    let node = Node::start(LogFixture::new(), 0);
    let mut log = node.open(0);
    append(&mut log, plain(3));
    flush(&mut log);
    node.take_descriptors();
    node.fixture.disk.remove_file(&log_file(0)).expect("remove");
    let read = log.read(Offset(0), ALL, 400, true).expect("plan").execute();
    assert!(matches!(read, Err(Error::Corrupt { .. })), "{read:?}");
    log.repairer().scrub_all().expect("scrub");
    assert_eq!(log.corrupt_ranges().first_offset(), Some(Offset(0)));
    assert_eq!(node.shared.logs_with_read_errors(), Vec::<String>::new());
}

#[test]
fn a_log_that_appends_to_a_removed_segment_can_be_reopened_if_it_has_peers() {
    // The second batch of 40 records rolls the segment.
    for (has_handle, records) in [(false, 1), (false, 40), (true, 1)] {
        for has_peers in [true, false] {
            println!("handle: {has_handle}, {records} records, peers: {has_peers}");
            let node = Node::start(LogFixture::new(), 1 << 20);
            let mut log = node.open(0);
            log.dir.has_peers = has_peers;
            append(&mut log, plain(40));
            flush(&mut log);
            node.shared.checkpoint_wal().expect("checkpoint");
            if !has_handle {
                log.segments.active().files.unpin();
            }
            node.take_descriptors();
            node.fixture.disk.remove_file(&log_file(0)).expect("remove");
            let batch = IncomingBatch::from(plain(records)).bypassing_write_stage();
            let refused = log.append_incoming(batch, LeaderEpoch(0), Origin::Client);
            assert!(matches!(refused, Err(AppendError::Failed(_))), "{refused:?}");
            assert_eq!(log.dir.is_reopenable(), has_peers, "{refused:?}");
        }
    }
}

#[test]
fn a_log_that_syncs_a_removed_segment_can_be_reopened_if_only_peers_have_its_records() {
    for (has_peers, has_records_only_in_wal) in [(true, false), (false, false), (true, true)] {
        println!("peers: {has_peers}, in the write-ahead log: {has_records_only_in_wal}");
        let node = Node::start(LogFixture::new(), 1 << 20);
        let mut log = node.open(0);
        log.dir.has_peers = has_peers;
        append(&mut log, plain(1));
        flush(&mut log);
        node.shared.checkpoint_wal().expect("checkpoint");
        node.take_descriptors();
        node.fixture.disk.remove_file(&log_file(0)).expect("remove");
        // A small append is queued without opening the file, so the sync is the first to miss it.
        append(&mut log, plain(1));
        if has_records_only_in_wal {
            assert_eq!(flush(&mut log), Offset(2));
        }
        let flushed = log.flushed_offset();
        assert!(matches!(log.flushing().flush_now(), Err(Error::Failed(_))));
        assert!(log.flushing().start_flush().is_none());
        assert_eq!(log.flushed_offset(), flushed);
        assert_eq!(log.dir.is_reopenable(), has_peers && !has_records_only_in_wal);
        if log.dir.is_reopenable() {
            drop(log);
            assert!(node.open(0).flushed_offset() <= flushed);
            node.shared.checkpoint_wal().expect("checkpoint");
        }
    }
}

#[test]
fn a_small_append_opens_no_segment_and_survives_a_power_loss() {
    for is_checkpointed in [false, true] {
        let node = Node::start(LogFixture::new(), 1 << 20);
        let mut log = node.open(0);
        append(&mut log, plain(1));
        flush(&mut log);
        node.shared.checkpoint_wal().expect("checkpoint");
        // A restarted log has no reservation.
        log.free_preallocated_space().expect("released");
        node.take_descriptors();
        let reopens = node.cache.reopens();
        append(&mut log, plain(1));
        assert_eq!((flush(&mut log), node.cache.reopens()), (Offset(2), reopens));
        if is_checkpointed {
            node.shared.checkpoint_wal().expect("checkpoint");
        }
        node.fixture.disk.crash(1);
        drop(log);
        assert_eq!(bases(&Node::start(node.fixture, 0).open(0)), [0, 1]);
    }
}
