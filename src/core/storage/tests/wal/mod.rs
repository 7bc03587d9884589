//! The write-ahead log and recovery checkpoints, case by case. [`random`] has everything at once.

mod gaps;
mod random;
mod staged;
mod streams;

use super::compacting::{contents, keyed, round};
use super::flush::{FlushTarget, Flusher};
use super::*;
use crate::dump::{self, Entry};
use purlin_base::env::disk_memory::OpKind;
use purlin_base::env::rng::Seeded;
use purlin_base::types::TopicPartition;
use purlin_base::types::mutant::Mutant;
use std::io;
use std::sync::Mutex;
use std::task::Poll;

const DATA: &str = "/data";
const LOGS: &str = "/data/logs";
const WAL: &str = "/data/wal";

/// A data directory, and the process that has it open.
struct Node {
    fixture: LogFixture,
    version: MetadataVersion,
    bounds: WalBounds,
    shared: Arc<SharedResources>,
}

impl Node {
    fn new() -> Self {
        Self::with(
            MetadataVersion::LATEST,
            WalBounds { file_bytes: 1 << 20, ..WalBounds::SIMULATED },
        )
    }

    fn with(version: MetadataVersion, bounds: WalBounds) -> Self {
        let mut fixture = LogFixture::new();
        fixture.disk.create_dir_all(Path::new(LOGS)).expect("make");
        fixture.disk.sync_dir(Path::new(DATA)).expect("sync");
        fixture.config.segment_bytes = 1 << 20;
        fixture.hints.topic_id = Some(TopicId([7; 16]));
        let shared = SharedResources::new(Arc::new(fixture.disk.clone()), Path::new(DATA));
        let mut node = Self { fixture, version, bounds, shared };
        node.start();
        node
    }

    fn start(&mut self) {
        let disk: Arc<dyn Disk> = Arc::new(self.fixture.disk.clone());
        let shared = SharedResources::new(Arc::clone(&disk), Path::new(DATA));
        let env = (disk, Arc::new(self.fixture.clock.clone()) as Arc<dyn Clock>);
        let dirs = (Path::new(DATA), Path::new(LOGS));
        self.shared = in_layout_of(self.version, shared).with_wal(env, dirs, self.bounds);
    }

    /// The same node after a power loss, and before its start.
    fn crashed(&self, seed: u64) -> Self {
        let disk = self.fixture.disk.fork();
        disk.crash(seed);
        let LogFixture { clock, config, hints, .. } = &self.fixture;
        let fixture =
            LogFixture { disk, clock: clock.clone(), config: config.clone(), hints: hints.clone() };
        Self { fixture, shared: Arc::clone(&self.shared), ..*self }
    }

    /// The first log, after a power loss and a start.
    fn recovered(&self, seed: u64) -> Log {
        let mut node = self.crashed(seed);
        node.start();
        node.open(0)
    }

    fn try_open(&self, number: usize, hints: &OpenHints) -> Result<(Log, RecoveryReport), Error> {
        let shared = Some(Arc::clone(&self.shared));
        let hints = OpenHints { shared, redundancy: Redundancy::Sole, ..hints.clone() };
        let disk = Arc::new(self.fixture.disk.clone());
        let clock = Arc::new(self.fixture.clock.clone());
        let config = self.fixture.config.clone();
        Log::open(disk, &dir_of(number), config, clock, hints)
    }

    fn open(&self, number: usize) -> Log {
        self.try_open(number, &self.fixture.hints).expect("open").0
    }

    fn wal_files(&self) -> Vec<PathBuf> {
        let entries = self.fixture.disk.list(Path::new(WAL)).unwrap_or_default();
        entries.iter().map(|entry| Path::new(WAL).join(&entry.name)).collect()
    }

    /// Makes a segment what its last sync left, as the worst power loss does.
    fn empty_segment(&self, number: usize) {
        let path = dir_of(number).join(format!("{:020}.log", 0));
        let file = self.fixture.disk.open(&path, OpenMode::CreateOrTruncate).expect("open");
        file.sync_data().expect("sync");
    }

    fn offline(&self) -> OfflineLogs {
        OfflineLogs::new(Arc::new(self.fixture.disk.clone()), Path::new(DATA)).expect("list")
    }
}

fn dir_of(number: usize) -> PathBuf {
    Path::new(LOGS).join(format!("t-{number}"))
}

/// Appends and flushes batches of one record each.
fn produce(log: &mut Log, batches: usize) {
    for _ in 0..batches {
        append(log, plain(1));
        flush(log);
    }
}

struct Target(Mutex<Log>);

impl FlushTarget for Target {
    fn start_flush(&self) -> Option<FlushJob> {
        self.0.lock().expect("lock").flushing().start_flush()
    }

    fn finish_flush(&self, job: FlushJob, result: io::Result<()>) {
        let _ = self.0.lock().expect("lock").flushing().finish_flush(job, result);
    }

    fn start_segment_flush(&self) -> Option<FlushJob> {
        self.0.lock().expect("lock").flushing().start_segment_flush()
    }

    fn start_small_flush(&self) -> Poll<Option<FlushJob>> {
        let job = self.0.try_lock().ok().and_then(|mut log| log.flushing().start_small_flush());
        job.map_or(Poll::Pending, |job| Poll::Ready(Some(job)))
    }
}

fn targets(node: &Node, count: usize) -> Vec<Arc<Target>> {
    let target = |number| {
        let mut log = node.open(number);
        produce(&mut log, 1);
        append(&mut log, plain(1));
        Arc::new(Target(Mutex::new(log)))
    };
    (0..count).map(target).collect()
}

#[test]
fn one_sync_makes_the_small_flushes_of_all_logs_durable() {
    let node = Node::new();
    let flusher = Flusher::manual();
    let targets = targets(&node, 20);
    targets.iter().for_each(|target| flusher.request(Arc::clone(target) as _));
    let before = node.fixture.disk.changes();
    flusher.flush_waiting();
    // The entries, perhaps zeros after them, the sync, and `durable-offsets`.
    assert!(node.fixture.disk.changes() - before <= 4);
    for target in &targets {
        let log = target.0.lock().expect("lock");
        assert_eq!(
            (log.flushed_offset(), log.durability().recovery_point()),
            (Offset(2), Offset(0))
        );
    }
    for seed in 0..5 {
        let mut node = node.crashed(seed);
        node.start();
        assert!((0..20).all(|number| bases(&node.open(number)) == [0, 1]));
        assert_eq!(node.wal_files(), [] as [PathBuf; 0]);
    }
}

#[test]
fn large_flushes_sync_their_own_segments() {
    let node = Node::new();
    let flusher = Flusher::manual();
    let targets = targets(&node, 20);
    node.shared.clear_wal().expect("clear");
    for target in &targets {
        append(&mut target.0.lock().expect("lock"), plain(100));
        flusher.request(Arc::clone(target) as _);
    }
    flusher.flush_waiting();
    assert!(targets.iter().all(|one| one.0.lock().expect("lock").flushed_offset() == Offset(102)));
    assert_eq!(node.wal_files(), [] as [PathBuf; 0]);
}

#[test]
fn a_log_that_is_stuck_in_a_write_does_not_hold_up_the_others() {
    let node = Node::new();
    let flusher = Flusher::start(1).expect("threads");
    let targets = targets(&node, 2);
    let wait = |target: &Target| {
        while target.0.lock().expect("lock").flushed_offset() < Offset(2) {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    };
    let stuck = targets[0].0.lock().expect("lock");
    targets.iter().for_each(|target| flusher.request(Arc::clone(target) as _));
    wait(&targets[1]);
    drop(stuck);
    wait(&targets[0]);
}

#[test]
fn a_flush_that_can_wait_happens_with_or_without_another() {
    let node = Node::new();
    let flusher = Flusher::start(1).expect("threads");
    let targets = targets(&node, 2);
    for round in 0..100 {
        flusher.note_leader_flush(false);
        let requested = &targets[..1 + round % 2];
        for (target, can_wait) in requested.iter().zip([true, false]) {
            append(&mut target.0.lock().expect("lock"), plain(1));
            crate::batch_flushes(1, || flusher.schedule(Arc::clone(target) as _, 0, can_wait));
        }
        let is_flushed = |_| {
            std::thread::sleep(std::time::Duration::from_millis(1));
            requested.iter().all(|target| target.0.lock().expect("lock").durability().is_flushed())
        };
        assert!((0..30_000).any(is_flushed), "round {round}");
    }
}

#[test]
fn the_basic_layout_does_not_use_it() {
    let node = Node::with(MetadataVersion::INITIAL, WalBounds::SIMULATED);
    let mut log = node.open(0);
    produce(&mut log, 10);
    log.checkpointer().checkpoint().expect("checkpoint");
    for path in [PathBuf::from(WAL), dir_of(0).join("recovery-checkpoint")] {
        assert!(!node.fixture.disk.exists(&path).expect("look"));
    }
    assert_eq!(node.recovered(1).log_end_offset(), Offset(10));
}

#[test]
fn its_size_is_bounded_and_an_idle_one_is_removed() {
    let node = Node::with(MetadataVersion::LATEST, WalBounds::SIMULATED);
    let mut log = node.open(0);
    for _ in 0..300 {
        produce(&mut log, 1);
        assert!(node.wal_files().len() <= node.bounds.reclaim_at_sealed_files + 1);
    }
    assert_eq!(node.shared.wal_stats().rejections, 0);
    node.shared.checkpoint_wal().expect("checkpoint");
    assert!(node.shared.wal_stats().bytes > 0, "the files are kept for reuse");
    node.shared.checkpoint_wal().expect("checkpoint");
    assert_eq!((node.wal_files().len(), node.shared.wal_stats().bytes), (0, 0));
}

#[test]
fn a_flush_syncs_its_segment_when_the_write_ahead_log_fails_or_has_no_space() {
    let faults: [fn(&MemoryDisk); 4] = [
        |disk| disk.fail(OpKind::SyncData, ".wal", 0, io::ErrorKind::Other),
        |disk| disk.fail(OpKind::Write, ".wal", 0, io::ErrorKind::StorageFull),
        |disk| disk.set_capacity(crate::limits::DISK_RESERVE_BYTES + 1000),
        |disk| disk.limit_opens(Some(0)),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let node = Node::new();
        let mut log = node.open(0);
        produce(&mut log, 1);
        if number >= 2 {
            node.shared.clear_wal().expect("clear");
        }
        append(&mut log, plain(20));
        fault(&node.fixture.disk);
        assert_eq!(flush(&mut log), Offset(21));
        assert_eq!(node.shared.wal_stats().rejections, 1, "fault {number}");
        node.fixture.disk.limit_opens(None);
        node.fixture.disk.set_capacity(1 << 40);
        assert!((0..10).all(|seed| node.recovered(seed).log_end_offset() == Offset(21)));
        produce(&mut log, 1);
        assert!(
            log.wal_member.as_ref().is_some_and(|one| one.unsynced_from().is_some()),
            "used again"
        );
    }
}

#[test]
fn a_failed_background_sync_stops_its_log_and_keeps_the_entries() {
    let mut node = Node::with(MetadataVersion::LATEST, WalBounds::SIMULATED);
    let mut failing = node.open(0);
    let mut other = node.open(1);
    produce(&mut failing, 3);
    node.fixture.disk.fail(OpKind::SyncData, "t-0/", 0, io::ErrorKind::Other);
    for _ in 0..2 {
        assert!(node.shared.checkpoint_wal().is_err(), "a second sync would prove nothing");
    }
    assert!(
        failing.durability().has_failed_in_background()
            && failing.flushing().start_flush().is_none()
    );
    assert!(failing.failure().is_some());
    drop(failing);
    assert!(node.try_open(0, &node.fixture.hints).is_err());
    produce(&mut other, 200);
    other.truncate_to(Offset(2)).expect("truncate");
    assert!(node.wal_files().len() <= node.bounds.files_max + 1);
    drop(other);
    // No power loss yet: the page cache still shows what the failed sync has lost.
    node.start();
    assert_eq!(bases(&node.open(1)), [0, 1]);
    assert_eq!(bases(&node.recovered(1)), [0, 1, 2]);
}

#[test]
fn a_log_whose_replay_fails_stays_closed_until_it_succeeds() {
    let node = Node::new();
    (0..2).for_each(|number| produce(&mut node.open(number), 3));
    let mut node = node.crashed(1);
    node.empty_segment(0);
    (0..2)
        .for_each(|_| node.fixture.disk.fail(OpKind::Write, "t-0/", 0, io::ErrorKind::StorageFull));
    node.start();
    assert!(node.try_open(0, &node.fixture.hints).is_err());
    let mut other = node.open(1);
    other.truncate_to(Offset(1)).expect("truncate");
    let mut crashed = node.crashed(2);
    crashed.start();
    assert_eq!((bases(&crashed.open(0)).len(), bases(&crashed.open(1)).len()), (3, 1));
    assert_eq!(bases(&node.open(0)), [0, 1, 2]);
}

#[test]
fn replay_does_not_undo_a_compaction() {
    let survivors = || {
        let mut node = Node::new();
        node.fixture.config.compact = true;
        let mut log = node.open(0);
        for (key, value) in [("a", "kept"), ("b", "old"), ("b", "new")] {
            append(&mut log, keyed(&[(key, Some(value))]).build());
            flush(&mut log);
        }
        let log = round(log);
        let recovered = node.recovered(1);
        recovered.dir.shared.refresh_quarantine().expect("list");
        contents(&recovered) == contents(&log)
            && recovered.dir.shared.integrity().quarantined.is_empty()
    };
    assert!(survivors());
    assert!(!Mutant::WalOutlivesTruncation.with(survivors));
}

#[test]
fn an_entry_whose_cancellation_is_lost_does_not_overwrite_later_records() {
    let mut node = Node::new();
    let mut log = node.open(0);
    produce(&mut log, 3);
    Mutant::WalOutlivesTruncation.with(|| log.truncate_to(Offset(1))).expect("truncate");
    append_in(&mut log, plain(50), 1);
    flush(&mut log);
    drop(log);
    node.start();
    let log = node.open(0);
    assert_eq!((bases(&log), log.log_end_offset()), (vec![0, 1], Offset(51)));
    assert_eq!(log.dir.shared.integrity().quarantined[0].reason, Reason::Suspect);
}

/// Whatever byte of the write-ahead log is wrong, at most its entry's records are missing, and no
/// loss goes unreported, even if `durable-offsets` has nothing newer than the log's creation.
#[test]
fn corruption_costs_only_the_entry_that_it_touches_and_is_reported() {
    let written = Node::new();
    let mut log = written.open(0);
    append(&mut log, plain(40));
    flush(&mut log);
    log.durability().record_flushed();
    written.shared.sync_durable_offsets(|_, _| true).expect("sync");
    let synced_bytes = log.size_bytes();
    produce(&mut log, 5);
    let file = written.wal_files().remove(0);
    let entry_bytes = 89 + 3 + plain(1).len() as u64;
    let group_bytes = entry_bytes.next_multiple_of(written.bounds.block_bytes);
    for (entry, byte) in (1..4).flat_map(|entry| (0..entry_bytes).map(move |byte| (entry, byte))) {
        println!("byte {byte} of entry {entry}");
        let mut node = written.crashed(0);
        let segment =
            node.fixture.disk.open(&dir_of(0).join(format!("{:020}.log", 0)), OpenMode::Write);
        segment.and_then(|file| file.set_len(synced_bytes)).expect("truncate");
        node.fixture.disk.flip_bit(&file, entry * group_bytes + byte, (byte % 8) as u8);
        let lost = Offset(40 + entry as i64);
        let expected =
            [CorruptRange { from: lost, upto: lost.next(), kind: CorruptionKind::Corrupt }];
        let offline = node.offline();
        let name = TopicPartition::parse("t-0").expect("valid");
        assert_eq!(offline.wal_corruptions().len(), 1);
        assert_eq!(offline.inspect(&name).expect("inspect").corruption, expected);
        let (_, dumped) = dump::dump(&node.fixture.disk, &file, false).expect("dump");
        let problems = dumped.filter(|entry| matches!(entry, Ok(Entry::Problem { .. })));
        assert_eq!(problems.count(), 1);
        node.start();
        let log = node.open(0);
        assert_eq!(
            (log.corrupt_ranges().all(), log.log_end_offset()),
            (expected.to_vec(), Offset(45))
        );
        assert!(log.dir.shared.integrity().quarantined.iter().any(|file| file.log == WAL_DIR));
    }
}

#[test]
fn offline_tools_see_the_records_that_only_the_write_ahead_log_holds() {
    let node = Node::new();
    let mut log = node.open(0);
    produce(&mut log, 4);
    log.durability().record_flushed();
    drop(log);
    node.empty_segment(0);
    let changes = node.fixture.disk.changes();
    let name = TopicPartition::parse("t-0").expect("valid");
    let offline = node.offline();
    let found = offline.inspect(&name).expect("inspect");
    assert_eq!((found.end, &found.corruption[..]), (Offset(4), &[][..]));
    assert_eq!(node.fixture.disk.changes(), changes);
    offline.repair(&name, Arc::new(node.fixture.clock.clone())).expect("repair");
    assert_eq!(
        (node.offline().inspect(&name).expect("inspect"), node.wal_files()),
        (found, vec![])
    );
}

#[test]
fn recovery_reads_only_what_follows_the_checkpoint() {
    let mut node = Node::new();
    let mut log = node.open(0);
    for sequence in 0..200 {
        append(&mut log, idempotent(1, sequence, 1));
        flush(&mut log);
    }
    log.checkpointer().checkpoint().expect("checkpoint");
    node.shared.checkpoint_wal().expect("checkpoint");
    log.durability().record_flushed();
    node.fixture.hints.flushed_checkpoint = Some(log.durability().recovery_point());
    let size = log.size_bytes();
    produce(&mut log, 2);
    let producers = log.producers();
    let newer_bytes = log.size_bytes() - size;
    drop(log);
    let killed = node.fixture.disk.fork();
    node.start();
    let (mut log, report) = node.try_open(0, &node.fixture.hints).expect("open");
    assert_eq!((report.scanned_bytes, log.producers()), (newer_bytes, producers.clone()));
    assert!(append(&mut log, idempotent(1, 195, 1)).duplicate, "the whole window is known");

    // Without a checkpoint that matches, the segment is read from its start.
    let index = format!("{:020}.index", 0);
    for (name, byte) in
        [("recovery-checkpoint", 0), ("recovery-checkpoint", 30), (index.as_str(), -5)]
    {
        node.fixture.disk = killed.fork();
        let path = dir_of(0).join(name);
        let length = read_small(&node.fixture.disk, &path).expect("read").expect("exists").len();
        node.fixture.disk.flip_bit(&path, i64::rem_euclid(byte, length as i64) as u64, 0);
        node.start();
        let (log, report) = node.try_open(0, &node.fixture.hints).expect("open");
        assert_eq!(
            (report.scanned_bytes, log.producers()),
            (size + newer_bytes, producers.clone())
        );
    }
}

#[test]
fn a_record_that_holds_entries_is_not_replayed_as_them() {
    let source = Node::new();
    produce(&mut source.open(1), 1);
    let forged = read_small(&source.fixture.disk, &source.wal_files()[0]).expect("read");
    let mut node = Node::new();
    drop(node.open(1));
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(TimestampMs(NOW), None, forged.as_deref(), &[]);
    let mut log = node.open(0);
    append(&mut log, batch.build());
    flush(&mut log);
    node.fixture.disk.flip_bit(&node.wal_files()[0], 20, 0);
    node.start();
    assert_eq!(node.open(1).log_end_offset(), Offset::ZERO);
}

#[test]
fn arbitrary_files_never_crash_a_start() {
    let written = Node::new();
    produce(&mut written.open(0), 6);
    let path = written.wal_files().remove(0);
    for seed in purlin_base::testing::seed::range(0..200) {
        let mut rng = Seeded::new(seed);
        let mut node = written.crashed(seed);
        let mut bytes = read_small(&node.fixture.disk, &path).expect("read").expect("exists");
        for _ in 0..=rng.below(4) {
            let [from, to, count] = [1000, 1000, 300].map(|bound| rng.below(bound) as usize);
            bytes.resize(bytes.len().max(1300), 0);
            bytes.copy_within(from..from + count, to);
        }
        bytes.truncate(rng.below(2000) as usize);
        replace_small(&node.fixture.disk, &path, &bytes).expect("write");
        node.offline().inspect(&TopicPartition::parse("t-0").expect("valid")).expect("inspect");
        node.start();
        assert!(node.open(0).log_end_offset() <= Offset(6), "PURLIN_TEST_SEED={seed}");
    }
}
