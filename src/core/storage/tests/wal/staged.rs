//! The write stage: batches that are appended, and not in their segment yet.

use super::*;
use crate::limits::DISK_RESERVE_BYTES;
use crate::limits::wal::{DIRECT_ALIGNMENT_BYTES, STAGE_WRITE_BYTES_MAX};
use purlin_base::types::direct_writes::DirectWrites;

fn segment() -> PathBuf {
    dir_of(0).join(format!("{:020}.log", 0))
}

/// What the kernel has of the first log.
fn stored(node: &Node) -> Vec<u8> {
    let file = node.fixture.disk.open(&segment(), OpenMode::Read).expect("open");
    let mut bytes = vec![0; file.len().expect("length") as usize];
    file.read_at(&mut bytes, 0).expect("read");
    bytes
}

/// The batches from `from` on, without the tail cache.
fn read_from_files(log: &Log, from: i64) -> Result<Bytes, Error> {
    log.tail.truncate(Offset::ZERO);
    log.read(Offset(from), ALL, usize::MAX, true)?.execute()
}

fn queued_bytes(node: &Node) -> u64 {
    node.shared.wal.get().expect("there is one").stage.bytes()
}

fn large_node(is_threaded: bool) -> Node {
    let bounds = WalBounds { is_threaded, ..WalBounds::NODE };
    let mut node = Node::with(MetadataVersion::LATEST, bounds);
    node.fixture.config.segment_bytes = 1 << 30;
    node
}

fn large(number: usize) -> Bytes {
    builder(3, &"0123456789".repeat(10_000 + number)).build()
}

#[test]
fn appends_touch_no_file_and_one_write_stores_them() {
    let node = Node::new();
    let mut log = node.open(0);
    // The first batch of an epoch is also noted in `epoch-starts`.
    let disk = &node.fixture.disk;
    let mut appended = append(&mut log, plain(1)).bytes.to_vec();
    let before = disk.changes();
    for _ in 0..20 {
        appended.extend_from_slice(&append(&mut log, plain(1)).bytes);
    }
    assert_eq!((disk.changes() - before, queued_bytes(&node)), (0, appended.len() as u64));
    log.segments.write_staged().expect("write");
    assert_eq!((disk.changes() - before, queued_bytes(&node)), (1, 0));
    assert_eq!(stored(&node), appended);
}

#[test]
fn a_killed_process_loses_no_flushed_batch_that_was_never_written() {
    let mut node = Node::new();
    let mut log = node.open(0);
    produce(&mut log, 1);
    log.segments.write_staged().expect("write");
    let written = stored(&node);
    produce(&mut log, 4);
    assert_eq!(stored(&node), written);
    node.fixture.disk = node.fixture.disk.fork();
    node.start();
    assert_eq!(bases(&node.open(0)), [0, 1, 2, 3, 4]);
}

#[test]
fn reads_join_the_file_and_the_queue_even_if_writes_fail() {
    let reads_all = || {
        let node = Node::new();
        let mut log = node.open(0);
        let mut batches = Vec::new();
        for number in 0..8 {
            batches.push(append(&mut log, plain(1)).bytes);
            if number == 3 {
                log.segments.write_staged().expect("write");
            }
        }
        node.fixture.disk.fail(OpKind::Write, ".log", 0, io::ErrorKind::Other);
        (0..8).all(|from| {
            read_from_files(&log, from).is_ok_and(|read| read == batches[from as usize..].concat())
        })
    };
    assert!(reads_all());
    assert!(!Mutant::StagedUnreadable.with(reads_all));
}

#[test]
fn a_disk_that_fills_up_rejects_a_batch_before_it_has_an_offset() {
    let keeps_what_it_took = || {
        let node = large_node(false);
        let mut log = node.open(0);
        produce(&mut log, 2);
        // Another program takes all space, and the log's last look at it is out of date.
        node.fixture.disk.set_capacity(0);
        let mut append = || log.append_as_leader(plain(50), LeaderEpoch(0), Origin::Client).err();
        let error = (0..100).find_map(|_| append());
        let is_rejected = matches!(error, Some(AppendError::DiskFull(_)));
        let end = log.log_end_offset();
        assert!(end > Offset(2), "reserved space takes batches");
        is_rejected && log.flushing().flush_now().is_ok() && {
            node.fixture.disk.set_capacity(2 * DISK_RESERVE_BYTES);
            node.recovered(1).log_end_offset() == end
        }
    };
    assert!(keeps_what_it_took());
    assert!(!Mutant::StagedWithoutSpace.with(keeps_what_it_took));
}

#[test]
fn reservations_leave_the_last_free_space_to_records() {
    let node = large_node(false);
    let mut log = node.open(0);
    node.fixture.disk.set_capacity(DISK_RESERVE_BYTES * 3 / 2);
    append(&mut log, plain(2));
    assert_eq!(queued_bytes(&node), 0);
    assert!(stored(&node).len() >= plain(2).len());
}

#[test]
fn appends_write_for_themselves_once_the_budget_is_spent() {
    let node = Node::new();
    let mut logs: Vec<_> = (0..3).map(|number| node.open(number)).collect();
    for turn in 0..300 {
        append(&mut logs[turn % 3], plain(2));
        assert!(queued_bytes(&node) <= node.bounds.stage_bytes_max);
    }
    assert_eq!(read_from_files(&logs[0], 0).expect("read").len(), 100 * plain(2).len());
    drop(logs);
    assert_eq!((queued_bytes(&node), stored(&node).len()), (0, 100 * plain(2).len()));
}

#[test]
fn write_caching_queues_nothing() {
    let node = Node::new();
    let mut log = node.open(0);
    append(&mut log, plain(1));
    log.set_config(LogConfig { write_caching: true, ..node.fixture.config.clone() });
    assert_eq!(stored(&node).len(), plain(1).len());
    append(&mut log, plain(1));
    assert_eq!(stored(&node).len(), 2 * plain(1).len());
}

#[test]
fn a_log_that_cannot_write_at_its_end_leaves_its_successor_alone() {
    let node = Node::new();
    let mut log = node.open(0);
    produce(&mut log, 3);
    append(&mut log, plain(7));
    let file = log.segments.active().files.pinned().expect("it is written to");
    node.fixture.disk.fail(OpKind::Write, ".log", 0, io::ErrorKind::Other);
    drop(log);
    let mut log = node.open(0);
    assert!(log.log_end_offset() >= Offset(3));
    log.truncate_to(Offset(3)).expect("truncate");
    append_in(&mut log, plain(2), 1);
    log.flushing().flush_now().expect("flush");
    let expected = stored(&node);
    file.write_queued().expect("write");
    assert_eq!(stored(&node), expected);
}

#[test]
fn large_flushes_bypass_the_page_cache_until_a_reader_is_behind() {
    let node = large_node(false);
    Arc::clone(&node.shared).with_direct_writes(DirectWrites::All);
    let disk = &node.fixture.disk;
    let mut log = node.open(0);
    let mut appended = Vec::new();
    let mut write = |log: &mut Log, batches: usize| {
        for number in 0..batches {
            appended.extend_from_slice(&append(log, large(number)).bytes);
        }
        flush(log);
        disk.direct_writes().len()
    };
    assert_eq!(write(&mut log, 1), 1);
    assert_eq!(write(&mut log, 10), 3, "one write is bounded");
    for bytes in disk.direct_writes() {
        let is_aligned = |at: u64| at.is_multiple_of(DIRECT_ALIGNMENT_BYTES as u64);
        assert!(is_aligned(bytes.start) && is_aligned(bytes.end), "{bytes:?}");
        assert!(bytes.end - bytes.start <= STAGE_WRITE_BYTES_MAX as u64);
    }
    read_from_files(&log, 0).expect("read");
    assert_eq!(write(&mut log, 3), 3);
    assert!(stored(&node) == appended);
}

#[test]
fn the_write_ahead_log_bypasses_the_page_cache_unless_that_is_turned_off() {
    for setting in [DirectWrites::default(), DirectWrites::None] {
        let node = large_node(false);
        Arc::clone(&node.shared).with_direct_writes(setting);
        let mut log = node.open(0);
        for _ in 0..20 {
            append(&mut log, plain(1));
            flush(&mut log);
        }
        let writes = node.fixture.disk.direct_writes();
        assert_eq!(writes.is_empty(), setting == DirectWrites::None);
        let is_aligned = |at: u64| at.is_multiple_of(DIRECT_ALIGNMENT_BYTES as u64);
        assert!(writes.iter().all(|bytes| is_aligned(bytes.start) && is_aligned(bytes.end)));
    }
}

#[test]
fn by_default_only_a_follower_bypasses_the_page_cache() {
    for (setting, expected) in
        [(None, [0, 1]), (Some("none"), [0, 0]), (Some("followers"), [0, 1]), (Some("all"), [1, 2])]
    {
        let node = large_node(false);
        if let Some(name) = setting {
            Arc::clone(&node.shared).with_direct_writes(DirectWrites::named(name).expect("known"));
        }
        let mut leader = node.open(0);
        let mut follower = node.open(1);
        let batch = append(&mut leader, large(0)).bytes;
        flush(&mut leader);
        let by_leader = node.fixture.disk.direct_writes().len();
        follower.append_as_follower(batch, Origin::Replica).expect("append");
        flush(&mut follower);
        assert_eq!([by_leader, node.fixture.disk.direct_writes().len()], expected, "{setting:?}");
    }
}

#[test]
fn the_background_writer_stores_what_no_sync_asks_for() {
    let node = large_node(true);
    let mut log = node.open(0);
    for round in 1..=2 {
        produce(&mut log, 3);
        let began = std::time::Instant::now();
        while stored(&node).len() < round * 3 * plain(1).len() {
            assert!(began.elapsed().as_secs() < 60, "nothing is written");
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}
