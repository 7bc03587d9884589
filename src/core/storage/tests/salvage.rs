//! Storage faults in a log without peers: nothing intact is destroyed, and every loss is reported.

use super::*;
use purlin_base::env::disk_memory::OpKind;
use purlin_base::env::rng::Seeded;
use purlin_base::types::TopicPartition;
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeMap;

const DIR: &str = "/data/logs/t-0";
const VERSIONS: [MetadataVersion; 2] = [MetadataVersion::INITIAL, MetadataVersion::LATEST];

/// A node with one log, and the batches that it has acknowledged.
struct Node {
    fixture: LogFixture,
    version: MetadataVersion,
    acked: BTreeMap<Offset, Bytes>,
}

impl Node {
    fn new(version: MetadataVersion) -> Self {
        let mut fixture = LogFixture::new();
        fixture.disk.create_dir_all(Path::new("/data/logs")).expect("make");
        fixture.disk.sync_dir(Path::new("/data")).expect("sync");
        fixture.config.segment_bytes = 2000;
        fixture.hints.topic_id = Some(TopicId([7; 16]));
        Self { fixture, version, acked: BTreeMap::new() }
    }

    fn try_open(&self) -> Result<Log, Error> {
        let disk: Arc<dyn Disk> = Arc::new(self.fixture.disk.clone());
        let bounds =
            SharedBounds { tail_bytes_max: 0, open_files_max: 2, ..SharedBounds::default() };
        let shared = SharedResources::with_bounds(Arc::clone(&disk), Path::new("/data"), bounds);
        let shared = Some(in_layout_of(self.version, shared));
        let hints =
            OpenHints { shared, redundancy: Redundancy::Sole, ..self.fixture.hints.clone() };
        let config = self.fixture.config.clone();
        let clock = Arc::new(self.fixture.clock.clone());
        Ok(Log::open(disk, Path::new(DIR), config, clock, hints)?.0)
    }

    fn open(&self) -> Log {
        self.try_open().expect("open")
    }

    fn produce(&mut self, log: &mut Log, batches: usize) {
        for _ in 0..batches {
            let number = i32::try_from(self.acked.len()).expect("few");
            let done = append_in(log, idempotent(1, 2 * number, 2), 1 + number / 20);
            flush(log);
            log.durability().record_flushed();
            self.acked.insert(done.base_offset, done.bytes);
        }
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let names = self.fixture.disk.list(Path::new(DIR)).expect("list").into_iter();
        let paths = names.map(|entry| Path::new(DIR).join(entry.name));
        let read = |path: PathBuf| {
            Some((path.clone(), read_small(&self.fixture.disk, &path).expect("read")?))
        };
        paths.chain([PathBuf::from("/data/durable-offsets")]).filter_map(read).collect()
    }

    /// Changes a file in place, as a bad disk does.
    fn alter(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = read_small(&self.fixture.disk, path).expect("read").expect("exists");
        change(&mut bytes);
        let file = self.fixture.disk.open(path, OpenMode::Write).expect("open");
        file.write_all_at(&bytes, 0).expect("write");
        file.set_len(bytes.len() as u64).expect("resize");
        file.sync_data().expect("sync");
    }

    /// The acknowledged batches whose bytes are still in a segment.
    fn intact(&self) -> Vec<Offset> {
        let mut found = Vec::new();
        for (path, bytes) in self.files() {
            if path.extension().is_some_and(|extension| extension == "log") {
                let known = |chunk: &[u8]| {
                    let base = BatchHeader::parse(chunk).ok()?.base_offset;
                    (self.acked.get(&base)? == chunk).then_some(base)
                };
                found.extend(bytes.chunks(batch_bytes()).filter_map(known));
            }
        }
        found
    }

    /// The acknowledged batches that cannot be read. No read may return wrong records.
    fn unreadable(&self, log: &Log) -> Vec<Offset> {
        let is_served = |base: Offset| {
            let read = log.read(base, ALL, 300, true).and_then(|plan| plan.execute());
            let mut next = base;
            for (header, bytes) in
                BatchIter::new(&read.unwrap_or_default()).map(|batch| batch.expect("whole"))
            {
                if is_filler(&header) {
                    break;
                }
                assert_eq!(header.base_offset, next, "records were skipped silently");
                assert_eq!(bytes[16..], self.acked[&next][16..], "wrong records at {next}");
                next = header.next_offset();
            }
            next > base
        };
        self.acked.keys().copied().filter(|base| !is_served(*base)).collect()
    }

    fn check(&self, log: &mut Log, intact: &[Offset]) {
        let unreadable = self.unreadable(log);
        assert!(
            unreadable.iter().all(|base| !intact.contains(base)),
            "intact, but among {unreadable:?}"
        );
        log.repairer().scrub_all().expect("scrub");
        assert_eq!(self.unreadable(log), unreadable);
        let mut reported: Vec<_> = log
            .corrupt_ranges()
            .all()
            .iter()
            .map(|corruption| corruption.from..corruption.upto)
            .collect();
        reported.extend(quarantined(log).iter().map(|file| file.from..file.upto));
        for base in self.acked.keys() {
            let is_reported = reported.iter().any(|range| range.contains(base));
            assert_eq!(
                is_reported,
                unreadable.contains(base),
                "offset {base}, reported {reported:?}"
            );
        }
        log.accept_losses().expect("repair");
        assert_eq!(
            (log.corrupt_ranges().all(), self.unreadable(log)),
            (vec![], unreadable.clone())
        );
        let served =
            read_all(log, Offset::ZERO).iter().filter(|batch| batch.record_count > 0).count();
        assert_eq!(served + unreadable.len(), self.acked.len(), "a reader gets past every loss");
        assert!(log.log_end_offset().0 >= 2 * self.acked.len() as i64, "offsets would be reused");
    }
}

fn batch_bytes() -> usize {
    plain(2).len()
}

fn first_segment() -> PathBuf {
    Path::new(DIR).join("00000000000000000000.log")
}

fn quarantined(log: &Log) -> Vec<QuarantinedFile> {
    log.dir.shared.refresh_quarantine().expect("list");
    log.dir.shared.integrity().quarantined
}

/// A node that was killed before its first checkpoint.
fn killed(version: MetadataVersion, batches: usize) -> Node {
    let mut node = Node::new(version);
    let mut log = node.open();
    node.produce(&mut log, batches);
    node
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    BitFlip,
    ZeroedBlock,
    Truncation,
    Deletion,
    OlderVersion,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    Running,
    CleanStop,
    Kill,
    KillDuringBoot,
}

/// Returns false when there is no file with that number.
fn sweep_case(seed: u64, file: usize, fault: Fault, moment: Moment) -> bool {
    let mut rng = Seeded::new(seed * 1000 + file as u64);
    let mut node = Node::new(MetadataVersion::LATEST);
    let mut log = node.open();
    node.produce(&mut log, 30);
    log.checkpointer().checkpoint().expect("checkpoint");
    let older = node.files();
    node.produce(&mut log, 20);
    log.checkpointer().checkpoint().expect("checkpoint");
    node.fixture.hints.flushed_checkpoint = Some(log.durability().recovery_point());
    node.produce(&mut log, 28);
    let shared = Arc::clone(&log.dir.shared);
    let epochs = log.epochs_with_records();
    let producers = log.producers();
    let running = if moment == Moment::CleanStop {
        node.fixture.hints.flushed_checkpoint = Some(log.close().expect("close"));
        node.fixture.hints.clean_shutdown = true;
        None
    } else {
        (moment == Moment::Running).then_some(log)
    };
    shared.sync_durable_offsets(|_, _| true).expect("sync");
    let Some((path, bytes)) = node.files().into_iter().nth(file) else { return false };
    println!("PURLIN_TEST_SEED={seed}: {fault:?} of {} at {moment:?}", path.display());
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
    let at = rng.below(used as u64) as usize;
    let bit = rng.below(8);
    match fault {
        Fault::BitFlip => node.alter(&path, |bytes| {
            bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << bit)
        }),
        Fault::ZeroedBlock => node.alter(&path, |bytes| {
            bytes.iter_mut().skip(at / 512 * 512).take(512).for_each(|byte| *byte = 0)
        }),
        Fault::Truncation => node.alter(&path, |bytes| bytes.truncate(at)),
        Fault::OlderVersion => {
            node.alter(&path, |bytes| *bytes = older.get(&path).cloned().unwrap_or_default())
        }
        Fault::Deletion => {
            node.fixture.disk.remove_file(&path).expect("remove");
            node.fixture.disk.sync_dir(path.parent().expect("a directory")).expect("sync");
        }
    }
    let intact = node.intact();
    if let Some(mut log) = running {
        log.repairer().scrub_all().expect("scrub");
        node.check(&mut log, &intact);
    }
    if moment == Moment::KillDuringBoot {
        node.fixture.disk.cut_power_at(node.fixture.disk.changes() + rng.below(45));
        drop(node.try_open());
        node.fixture.disk.crash(seed);
    }
    let before = node.fixture.disk.changes();
    let mut log = node.try_open().unwrap_or_else(|error| {
        // Whether another topic id is a corrupt one is the node's decision, which removes the file.
        assert!(path.ends_with("partition.metadata"), "{error}");
        assert_eq!(node.fixture.disk.changes(), before, "a refusal changes no file");
        node.fixture.disk.remove_file(&path).expect("remove");
        node.open()
    });
    if intact.len() == node.acked.len() {
        assert_eq!((log.epochs_with_records(), log.producers()), (epochs, producers));
    }
    node.check(&mut log, &intact);
    true
}

#[test]
fn no_fault_in_any_file_at_any_moment_costs_an_intact_batch() {
    use {Fault::*, Moment::*};
    for seed in purlin_base::testing::seed::range(0..2) {
        for fault in [BitFlip, ZeroedBlock, Truncation, Deletion, OlderVersion] {
            for moment in [Running, CleanStop, Kill, KillDuringBoot] {
                let files = (0..).take_while(|file| sweep_case(seed, *file, fault, moment)).count();
                assert!(files >= 18, "only {files} files");
            }
        }
    }
}

#[test]
fn any_flipped_header_bit_costs_one_batch_at_most() {
    let cases = [(VERSIONS[0], 2), (VERSIONS[1], 0), (VERSIONS[1], 2), (VERSIONS[1], 4)];
    for ((version, batch), bit) in
        cases.into_iter().flat_map(|case| (0..8 * BatchHeader::SIZE).map(move |bit| (case, bit)))
    {
        println!("version {version}, batch {batch}, bit {bit}");
        let mut node = Node::new(version);
        let mut running = node.open();
        node.produce(&mut running, 5);
        node.alter(&first_segment(), |bytes| {
            bytes[batch * batch_bytes() + bit / 8] ^= 1 << (bit % 8)
        });
        assert!(node.unreadable(&running).len() <= 1);
        drop(running);
        let intact = node.intact();
        let mut log = node.open();
        assert_eq!(log.epochs().latest(), Some(LeaderEpoch(1)));
        node.check(&mut log, &intact);
    }
}

#[test]
fn batches_after_a_zeroed_block_survive_a_kill() {
    for version in VERSIONS {
        let recovered = || {
            let node = killed(version, 40);
            node.alter(&first_segment(), |bytes| bytes[512..1024].fill(0));
            (node.intact(), node.open(), node)
        };
        let (intact, mut log, node) = recovered();
        assert_eq!((log.log_end_offset(), intact.len()), (Offset(80), 33));
        node.check(&mut log, &intact);
        assert_eq!(Mutant::RecoveryDropsTail.with(recovered).1.log_end_offset(), Offset(10));
    }
}

#[test]
fn a_power_loss_alone_needs_no_operator_and_reports_no_loss() {
    for (seed, version) in purlin_base::testing::seed::range(0..150)
        .flat_map(|seed| VERSIONS.map(|version| (seed, version)))
    {
        println!("PURLIN_TEST_SEED={seed}, version {version}");
        let mut node = Node::new(version);
        let mut log = node.open();
        node.produce(&mut log, 10);
        log.dir.shared.sync_durable_offsets(|_, _| true).expect("sync");
        for count in 1..20 {
            append_in(&mut log, plain(count), 1);
        }
        drop(log);
        node.fixture.disk.crash(seed);
        let mut log = node.open();
        log.skip_missing_tail(LeaderEpoch(2)).expect("leads");
        let batches = read_all(&log, Offset::ZERO);
        assert!(batches[..10].iter().all(BatchHeader::has_producer));
        assert!(version == VERSIONS[0] || !batches.iter().any(is_filler), "a prefix remains");
        assert_eq!(log.corrupt_ranges().all(), []);
        assert!(quarantined(&log).iter().all(|file| file.reason <= Reason::Suspect));
    }
}

#[test]
fn a_loss_stays_known_wherever_recovery_or_repair_is_interrupted() {
    for cut in 0.. {
        println!("power loss at change {cut}");
        let node = killed(MetadataVersion::LATEST, 12);
        node.alter(Path::new("/data/durable-offsets"), |_| {});
        node.alter(&first_segment(), |bytes| {
            bytes[200..300].fill(0);
            bytes.truncate(900);
        });
        let intact = node.intact();
        node.fixture.disk.cut_power_at(node.fixture.disk.changes() + cut);
        let finished = node.try_open().and_then(|mut log| log.accept_losses()).is_ok();
        node.fixture.disk.crash(cut);
        node.check(&mut node.open(), &intact);
        if finished {
            break;
        }
    }
}

#[test]
fn a_batch_inside_a_record_is_not_recovered_as_one() {
    let node = Node::new(MetadataVersion::INITIAL);
    let mut inner = builder(1, "inner");
    inner.set_position(Offset(5), LeaderEpoch(0));
    let mut outer = BatchBuilder::new(Compression::None);
    outer.append(TimestampMs(NOW), None, Some(&[&inner.build()[..], &[0; 100]].concat()), &[]);
    append(&mut node.open(), outer.build());
    node.alter(&first_segment(), |bytes| bytes.truncate(bytes.len() - 10));
    assert_eq!(node.open().log_end_offset(), Offset::ZERO);
}

#[test]
fn a_restart_after_a_failed_fsync_stores_what_it_finds_in_the_page_cache() {
    let survivors = || {
        let node = killed(MetadataVersion::LATEST, 2);
        let mut log = node.open();
        append_in(&mut log, plain(2), 1);
        node.fixture.disk.fail(OpKind::SyncData, ".log", 0, std::io::ErrorKind::Other);
        assert!(log.flushing().flush_now().is_err());
        drop(log);
        assert_eq!(node.open().flushed_offset(), Offset(6));
        node.fixture.disk.crash(1);
        node.open().log_end_offset()
    };
    assert_eq!(survivors(), Offset(6));
    assert_eq!(Mutant::FailedSyncForgotten.with(survivors), Offset(4));
}

#[test]
fn descriptor_exhaustion_at_any_step_is_temporary() {
    type Step = fn(&mut Log) -> bool;
    let roll: Step = |log| {
        log.append_as_leader(plain(120), LeaderEpoch(9), Origin::Client).is_ok()
            && log.flushing().flush_now().is_ok()
    };
    let steps: [(Step, bool); 6] = [
        (roll, false),
        (|log| log.raise_log_start(Offset(100)).is_ok(), false),
        (|log| retain(log, TimestampMs(2 * NOW), ALL).is_ok(), false),
        (
            |log| log.checkpointer().checkpoint().and_then(|()| log.repairer().scrub_all()).is_ok(),
            false,
        ),
        (|log| log.truncate_to(Offset(10)).is_ok(), true),
        (|log| log.reset_to(Offset(500)).is_ok(), true),
    ];
    let exhausted = |step: Step, opens| {
        let node = killed(MetadataVersion::LATEST, 60);
        let mut log = node.open();
        node.fixture.disk.limit_opens(Some(opens));
        step(&mut log);
        node.fixture.disk.limit_opens(None);
        (node, log)
    };
    for (number, (step, may_reopen)) in steps.into_iter().enumerate() {
        for opens in 0..16 {
            println!("step {number} with {opens} descriptors");
            let (node, mut log) = exhausted(step, opens);
            if log.failure().is_some() {
                assert!(may_reopen && log.dir.is_reopenable(), "{:?}", log.failure());
                log = node.open();
            }
            assert!(step(&mut log) && roll(&mut log));
            let expected = bases(&log);
            node.fixture.disk.crash(opens);
            let log = node.open();
            assert_eq!((bases(&log), log.corrupt_ranges().all()), (expected, vec![]));
        }
    }
    assert!(Mutant::ShortageFailsLog.with(|| exhausted(roll, 0)).1.failure().is_some());
}

#[test]
fn inspection_changes_nothing_and_predicts_the_repair() {
    let node = killed(MetadataVersion::LATEST, 40);
    node.alter(&first_segment(), |bytes| bytes[batch_bytes() + 70] ^= 1);
    let name = TopicPartition::parse("t-0").expect("valid");
    let changes = node.fixture.disk.changes();
    let logs =
        OfflineLogs::new(Arc::new(node.fixture.disk.clone()), Path::new("/data")).expect("list");
    let corruption =
        CorruptRange { from: Offset(2), upto: Offset(4), kind: CorruptionKind::Corrupt };
    assert_eq!(logs.inspect(&name).expect("read").corruption, [corruption]);
    assert_eq!(node.fixture.disk.changes(), changes);
    logs.repair(&name, Arc::new(node.fixture.clock.clone())).expect("repair");
    assert_eq!(logs.inspect(&name).expect("read").corruption, []);
    let log = node.open();
    assert_eq!(node.unreadable(&log), [Offset(2)]);
    let files: Vec<_> = quarantined(&log).iter().map(|file| (file.reason, file.bytes)).collect();
    assert_eq!(files, [(Reason::Corrupt, batch_bytes() as u64), (Reason::Lost, 0)]);
}

#[test]
fn a_full_quarantine_keeps_the_gravest_bytes_and_every_record_of_a_loss() {
    let mut fixture = LogFixture::new();
    let mut shared = SharedResources::new(Arc::new(fixture.disk.clone()), Path::new("/data"));
    Arc::get_mut(&mut shared).expect("unshared").quarantine.bytes_max = 100;
    fixture.hints.shared = Some(shared);
    let mut log = fixture.open();
    append(&mut log, plain(20));
    for reason in [Reason::Torn, Reason::Committed, Reason::Committed, Reason::Divergent] {
        log.quarantine_from(Offset::ZERO, reason).expect("quarantine");
    }
    let files = quarantined(&log);
    let size = |file: &QuarantinedFile| {
        read_small(&fixture.disk, &file.path).expect("read").expect("exists").len()
    };
    let sizes: Vec<_> = files.iter().map(|file| (file.reason, size(file))).collect();
    assert_eq!(sizes, [(Reason::Committed, 0), (Reason::Committed, 100), (Reason::Divergent, 0)]);
    fixture.disk.remove_file(&files[0].path).expect("remove");
    assert_eq!(quarantined(&log), files[1..]);
}

#[test]
fn a_corrupt_abort_marker_never_makes_its_transaction_stable() {
    use super::compacting::{end_transaction, in_transaction};
    use purlin_base::protocol::records::ControlKind;
    let mut node = Node::new(MetadataVersion::LATEST);
    let mut log = node.open();
    let marker_at = append(&mut log, in_transaction(1, 0, "aborted")).bytes.len();
    end_transaction(&mut log, 1, ControlKind::Abort);
    append(&mut log, in_transaction(1, 1, "committed"));
    end_transaction(&mut log, 1, ControlKind::Commit);
    flush(&mut log);
    log.durability().record_flushed();
    drop(log);
    let segment = Path::new(DIR).join(format!("{:020}.log", 0));
    node.alter(&segment, |bytes| bytes[marker_at + BatchHeader::SIZE + 2] ^= 1);
    for _restart in 0..2 {
        let log = node.open();
        assert_eq!(log.last_stable_offset(Offset(4)), Offset(0));
        log.close().expect("close");
        node.fixture.hints.clean_shutdown = true;
    }
    let mut log = node.open();
    log.accept_losses().expect("given up");
    assert_eq!(log.last_stable_offset(Offset(4)), Offset(4));
}

/// The offsets of the records that a `read_committed` consumer gets.
fn committed_offsets(log: &Log) -> Vec<i64> {
    let start = log.log_start_offset();
    let stable = log.last_stable_offset(log.log_end_offset());
    let is_visible = |header: &BatchHeader| {
        let at = header.base_offset;
        let aborted = log.segments().aborted_transactions(at, at.plus(1)).expect("read");
        let is_aborted = aborted.iter().any(|one| one.producer_id == header.producer_id);
        !header.is_control() && at < stable && !is_aborted
    };
    read_all(log, start).into_iter().filter(is_visible).map(|header| header.base_offset.0).collect()
}

#[test]
fn transactions_keep_their_outcomes_once_a_corrupt_range_is_deleted() {
    use super::compacting::{in_transaction, marker};
    use purlin_base::protocol::records::ControlKind;
    for seed in 0..300 {
        let mut dice = Seeded::new(seed);
        let mut node = Node::new(MetadataVersion::LATEST);
        let mut log = node.open();
        let mut open = BTreeMap::<i64, Vec<i64>>::new();
        let mut sequences = [0; 4];
        let mut committed = Vec::new();
        let mut batches = Vec::new();
        while batches.len() < 40 || !open.is_empty() {
            let id = dice.below(4) as i64;
            let is_late = batches.len() >= 40;
            let done = if open.contains_key(&id) && (is_late || dice.chance(40)) {
                let records = open.remove(&id).expect("open");
                let kind = if dice.chance(50) { ControlKind::Commit } else { ControlKind::Abort };
                committed.extend(records.into_iter().filter(|_| kind == ControlKind::Commit));
                log.append_as_leader(marker(id, kind), LeaderEpoch(0), Origin::Coordinator)
                    .expect("marked")
            } else if is_late {
                continue;
            } else {
                let done = append(&mut log, in_transaction(id, sequences[id as usize], "key"));
                sequences[id as usize] += 1;
                open.entry(id).or_default().push(done.base_offset.0);
                done
            };
            batches.push(done.bytes);
        }
        flush(&mut log);
        log.durability().record_flushed();
        drop(log);

        let victim = dice.below(batches.len() as u64 - 1) as usize;
        for (path, bytes) in node.files() {
            if let Some(at) =
                bytes.windows(batches[victim].len()).position(|window| window == batches[victim])
            {
                node.alter(&path, |bytes| bytes[at + BatchHeader::SIZE + 2] ^= 1);
            } else if path.extension().is_some_and(|extension| extension == "snapshot")
                && dice.chance(50)
            {
                node.fixture.disk.remove_file(&path).expect("removed");
            }
        }
        let mut log = node.open();
        let start = victim as i64 + 1 + dice.below((batches.len() - victim - 1) as u64) as i64;
        log.raise_log_start(Offset(start)).expect("deleted");
        committed.retain(|offset| *offset >= start);
        committed.sort_unstable();
        for is_clean in [seed % 2 == 0, true] {
            assert_eq!(
                log.last_stable_offset(log.log_end_offset()),
                log.log_end_offset(),
                "seed {seed}"
            );
            assert_eq!(committed_offsets(&log), committed, "seed {seed}");
            log.close().expect("close");
            node.fixture.hints.clean_shutdown = is_clean;
            log = node.open();
        }
    }
}

/// Opens a log that starts at `start` and has a hole from 2 to 5, and returns its original batches.
/// The hole hides the marker of producer 1 and the last batch of producer 2. Producer 3 has an open
/// transaction at 5.
fn with_hidden_marker(node: &Node, start: Offset) -> (Log, Vec<Bytes>) {
    use super::compacting::{in_transaction, marker};
    use purlin_base::protocol::records::ControlKind;
    let mut log = node.open();
    let commit = marker(1, ControlKind::Commit);
    let batches = vec![
        append(&mut log, in_transaction(1, 0, "ended")).bytes,
        append(&mut log, idempotent(2, 0, 1)).bytes,
        log.append_as_leader(commit, LeaderEpoch(0), Origin::Coordinator).expect("marked").bytes,
        append(&mut log, idempotent(2, 1, 1)).bytes,
        append(&mut log, plain(1)).bytes,
        append(&mut log, in_transaction(3, 0, "open")).bytes,
        append(&mut log, plain(1)).bytes,
    ];
    flush(&mut log);
    log.durability().record_flushed();
    drop(log);
    for victim in 2..5 {
        let at: usize = batches[..victim].iter().map(Bytes::len).sum();
        let segment = Path::new(DIR).join(format!("{:020}.log", 0));
        node.alter(&segment, |bytes| bytes[at + BatchHeader::SIZE + 2] ^= 1);
    }
    let mut log = node.open();
    log.repairer().scrub_all().expect("scrub");
    log.raise_log_start(start).expect("deleted");
    let holes: Vec<_> = log.corrupt_ranges().holes().map(|hole| (hole.from, hole.upto)).collect();
    assert_eq!(holes, [(start, Offset(5))]);
    (log, batches)
}

fn producer_ids(log: &Log) -> Vec<i64> {
    log.producers().iter().map(|producer| producer.producer_id.0).collect()
}

#[test]
fn a_repair_forgets_producers_only_if_part_of_its_hole_is_deleted() {
    for (start, known) in [(2, vec![1, 2, 3]), (4, vec![3])] {
        let node = Node::new(MetadataVersion::LATEST);
        let (mut log, batches) = with_hidden_marker(&node, Offset(start));
        let mut job = log.repairer().start_repair(Offset(start)).expect("isolated");
        job.add(&batches[start as usize..5].concat()).expect("fits");
        job.copy_rest().expect("copy");
        log.repairer().finish_repair(job).expect("repair");
        for _restart in 0..2 {
            assert_eq!(log.last_stable_offset(Offset(7)), Offset(5), "start {start}");
            assert_eq!(producer_ids(&log), known, "start {start}");
            assert_eq!(bases(&log), Vec::from_iter(start..7), "start {start}");
            log.close().expect("close");
            log = node.open();
        }
    }
}

#[test]
fn an_accepted_loss_forgets_producers_only_if_part_of_its_hole_is_deleted() {
    for (start, known, stable) in [(2, vec![1, 2, 3], 2), (4, vec![3], 5)] {
        let node = Node::new(MetadataVersion::LATEST);
        let (mut log, _) = with_hidden_marker(&node, Offset(start));
        log.accept_losses().expect("given up");
        assert_eq!(log.last_stable_offset(Offset(7)), Offset(stable), "start {start}");
        assert_eq!(producer_ids(&log), known, "start {start}");
    }
}

#[test]
fn a_log_whose_transaction_index_found_no_space_can_be_reopened() {
    use super::compacting::{in_transaction, marker};
    use purlin_base::protocol::records::ControlKind;
    let node = Node::new(MetadataVersion::LATEST);
    let mut log = node.open();
    append(&mut log, in_transaction(1, 0, "aborted"));
    node.fixture.disk.fail(OpKind::Write, ".txnindex", 0, std::io::ErrorKind::StorageFull);
    let abort = marker(1, ControlKind::Abort);
    assert!(log.append_as_leader(abort, LeaderEpoch(0), Origin::Coordinator).is_err());
    assert!(log.dir.is_reopenable());
    drop(log);
    assert_eq!(node.open().segments().aborted_transactions(Offset(0), ALL).expect("read").len(), 1);
}
