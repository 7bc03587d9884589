//! Derived files are checked when they are used, and read errors cost no more than corruption.

use super::compacting::{end_transaction, in_transaction};
use super::*;
use purlin_base::protocol::records::ControlKind;
use purlin_base::types::TopicPartition;

const DIR: &str = "/data/logs/t-0";

pub(super) fn fixture(segment_bytes: u32) -> LogFixture {
    let mut fixture = LogFixture::new();
    fixture.disk.create_dir_all(Path::new("/data/logs")).expect("make");
    fixture.disk.sync_dir(Path::new("/data")).expect("sync");
    fixture.config.segment_bytes = segment_bytes;
    fixture.hints.topic_id = Some(TopicId([7; 16]));
    fixture
}

pub(super) fn try_open(fixture: &LogFixture, redundancy: Redundancy) -> Result<Log, Error> {
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    let bounds = SharedBounds { tail_bytes_max: 0, ..SharedBounds::default() };
    let shared = SharedResources::with_bounds(Arc::clone(&disk), Path::new("/data"), bounds);
    let shared = Some(shared.gated(VersionGate::new(MetadataVersion::LATEST)));
    let hints = OpenHints { shared, redundancy, ..fixture.hints.clone() };
    let clock = Arc::new(fixture.clock.clone());
    Ok(Log::open(disk, Path::new(DIR), fixture.config.clone(), clock, hints)?.0)
}

pub(super) fn open(fixture: &LogFixture) -> Log {
    try_open(fixture, Redundancy::Sole).expect("open")
}

pub(super) fn file(base: i64, suffix: &str) -> PathBuf {
    Path::new(DIR).join(format!("{base:020}.{suffix}"))
}

/// Makes everything durable, so that a start after a crash reads only the last segment.
pub(super) fn checkpoint(fixture: &mut LogFixture, log: &mut Log) {
    log.checkpointer().checkpoint().expect("checkpoint");
    flush(log);
    log.durability().record_flushed();
    log.dir.shared.sync_durable_offsets(|_, _| true).expect("sync");
    fixture.hints.flushed_checkpoint = Some(log.durability().recovery_point());
}

/// Twenty aborted transactions in several segments.
fn with_aborts(fixture: &mut LogFixture) -> (Log, Vec<AbortedTransaction>) {
    let mut log = open(fixture);
    for id in 0..20 {
        append(&mut log, in_transaction(id, 0, "aborted"));
        end_transaction(&mut log, id, ControlKind::Abort);
    }
    checkpoint(fixture, &mut log);
    let aborted = aborted(&log).expect("intact");
    assert_eq!(aborted.len(), 20);
    (log, aborted)
}

fn aborted(log: &Log) -> Result<Vec<AbortedTransaction>, Error> {
    log.segments().aborted_transactions(Offset::ZERO, ALL)
}

fn rebuild(log: &mut Log) {
    while let Some(mut job) = log.repairer().start_txn_rebuild().expect("plan") {
        job.run().expect("run");
        log.repairer().finish_txn_rebuild(job).expect("finish");
    }
}

#[test]
fn every_flipped_bit_of_a_transaction_index_is_caught_and_rebuilt() {
    let mut fixture = fixture(1000);
    let (mut log, expected) = with_aborts(&mut fixture);
    for base in [log.segments[1].base(), log.segments.active().base()] {
        for bit in 0..34 * 8 {
            fixture.disk.flip_bit(&file(base.0, "txnindex"), bit / 8, (bit % 8) as u8);
            assert!(matches!(aborted(&log), Err(Error::Corrupt { .. })), "bit {bit}");
            assert!(log.corrupt_ranges().needs_repair());
            rebuild(&mut log);
            assert_eq!(aborted(&log).expect("rebuilt"), expected);
        }
    }
}

#[test]
fn a_corrupt_transaction_index_is_rebuilt_whatever_happens_to_the_log_next() {
    type Fault = fn(&MemoryDisk, &Path);
    let faults: [Fault; 4] = [
        |disk, path| disk.flip_bit(path, 9, 6),
        |disk, path| disk.open(path, OpenMode::CreateOrTruncate).map(drop).expect("empty"),
        |disk, path| disk.remove_file(path).expect("remove"),
        |disk, path| disk.make_unreadable(path, 3),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        for next in ["scrub", "roll and crash", "close", "truncate and close"] {
            let mut fixture = fixture(1000);
            let (mut log, mut expected) = with_aborts(&mut fixture);
            fault(&fixture.disk, &file(log.segments.active().base().0, "txnindex"));
            match next {
                "scrub" => {
                    log.repairer().scrub_all().expect("scrub");
                    assert!(log.corrupt_ranges().needs_repair(), "fault {number}");
                    rebuild(&mut log);
                    assert_eq!(aborted(&log).expect("rebuilt"), expected);
                }
                "roll and crash" => {
                    log.roll(log.log_end_offset()).expect("roll");
                    checkpoint(&mut fixture, &mut log);
                }
                "truncate and close" => {
                    log.truncate_to(Offset(38)).expect("truncate");
                    expected.pop();
                }
                _ => {}
            }
            fixture.hints.clean_shutdown = next.ends_with("close");
            match fixture.hints.clean_shutdown {
                true => drop(log.close().expect("close")),
                false => drop(log),
            }
            fixture.disk.crash(1);
            assert_eq!(aborted(&open(&fixture)).expect("read"), expected, "fault {number}, {next}");
        }
    }
}

#[test]
fn transaction_indexes_that_are_deleted_with_their_checksums_are_rebuilt() {
    for expiration_ms in [i64::MAX, 0] {
        delete_transaction_indexes(expiration_ms);
    }
}

fn delete_transaction_indexes(producer_expiration_ms: i64) {
    let mut fixture = fixture(1000);
    let (mut log, expected) = with_aborts(&mut fixture);
    log.producers.expire(TimestampMs(NOW), producer_expiration_ms, ALL);
    log.close().expect("close");
    fixture.hints.clean_shutdown = true;
    let log = open(&fixture);
    assert_eq!(log.producers().is_empty(), producer_expiration_ms == 0);
    log.close().expect("close");
    for entry in fixture.disk.list(Path::new(DIR)).expect("list") {
        if entry.name.contains("txnindex") {
            fixture.disk.remove_file(&Path::new(DIR).join(entry.name)).expect("remove");
        }
    }
    assert_eq!(aborted(&open(&fixture)).expect("read"), expected);
}

/// The repaired batch is the whole of an aborted transaction, which the index was built without.
#[test]
fn a_repair_that_stops_anywhere_still_owes_its_rebuild() {
    for cut in 0.. {
        let mut fixture = fixture(1000);
        let (log, expected) = with_aborts(&mut fixture);
        let read = log.read(Offset(2), Offset(3), 1000, true).and_then(|plan| plan.execute());
        let good = read.expect("read");
        let before = read_all(&log, Offset::ZERO);
        drop(log);
        let position = before[..2].iter().map(BatchHeader::total_bytes).sum::<usize>();
        fixture.disk.flip_bit(&file(0, "log"), position as u64 + 65, 0);
        fixture.disk.flip_bit(&file(0, "txnindex"), 9, 0);
        let mut log = open(&fixture);
        log.roll(log.log_end_offset()).expect("roll");
        checkpoint(&mut fixture, &mut log);
        assert_eq!(aborted(&log).expect("read").len(), 19);
        drop(log);

        let repair = |log: &mut Log| {
            let mut job = log.repairer().start_repair(Offset(2))?;
            job.add(&good)?;
            job.copy_rest()?;
            log.repairer().finish_repair(job)?;
            log.flushing().flush_now()
        };
        let mut log = open(&fixture);
        fixture.disk.cut_power_at(fixture.disk.changes() + cut);
        let is_done = repair(&mut log).is_ok();
        drop(log);
        fixture.disk.crash(cut);
        let mut log = open(&fixture);
        if log.read(Offset(2), ALL, 1000, true).and_then(|plan| plan.execute()).is_err() {
            repair(&mut log).expect("repair");
        }
        assert_eq!(aborted(&log).expect("read"), expected, "power loss at change {cut}");
        if is_done {
            break;
        }
    }
}

#[test]
fn the_scrub_rebuilds_an_offset_or_time_index_with_any_flipped_bit() {
    let mut fixture = fixture(2000);
    let mut log = open(&fixture);
    for number in 0..40 {
        append(&mut log, build(Compression::None, 1, "value", NOW + number / 8).build());
    }
    checkpoint(&mut fixture, &mut log);
    for suffix in ["index", "timeindex"] {
        let content =
            || read_small(&fixture.disk, &file(0, suffix)).expect("read").expect("exists");
        let intact = content();
        for bit in 0..intact.len() as u64 * 8 {
            fixture.disk.flip_bit(&file(0, suffix), bit / 8, (bit % 8) as u8);
            let found =
                log.by_time().offset_for_timestamp(TimestampMs(NOW + 1), ALL).expect("look up");
            assert_eq!(found.map(|found| found.offset), Some(Offset(8)), "{suffix}, bit {bit}");
            log.segments[0]
                .files
                .has_suspect_indexes
                .store(false, std::sync::atomic::Ordering::Relaxed);
            log.repairer().scrub_all().expect("scrub");
            assert_eq!(content(), intact, "{suffix}, bit {bit}");
        }
    }
}

/// 100 batches of about 270 bytes in one segment, after a kill.
fn killed() -> LogFixture {
    let mut fixture = fixture(1 << 20);
    let mut log = open(&fixture);
    for _ in 0..100 {
        append(&mut log, builder(1, &"x".repeat(200)).build());
    }
    checkpoint(&mut fixture, &mut log);
    fixture
}

#[test]
fn a_temporary_read_error_destroys_nothing_on_a_single_replica() {
    let fixture = killed();
    let mut log = open(&fixture);
    fixture.disk.make_unreadable(&file(0, "log"), 5000);
    log.repairer().scrub_all().expect("scrub");
    let [hole] = log.corrupt_ranges().all()[..] else { panic!("{:?}", log.corrupt_ranges().all()) };
    assert!(hole.upto.since(hole.from) <= 17, "one block: {hole:?}");
    assert_eq!(log.dir.shared.logs_with_read_errors(), ["t-0"]);
    drop(log);
    let mut log = open(&fixture);
    assert_eq!((log.corrupt_ranges().all(), log.log_end_offset()), (vec![hole], Offset(100)));
    fixture.disk.make_readable();
    log.repairer().scrub_all().expect("scrub");
    assert_eq!((log.corrupt_ranges().all(), bases(&log).len()), (vec![], 100));
}

#[test]
fn an_unreadable_end_is_given_up_only_with_peers_or_by_an_operator() {
    for has_peers in [true, false] {
        let fixture = killed();
        fixture.disk.make_unreadable(&file(0, "log"), 26_000);
        assert!(try_open(&fixture, Redundancy::Sole).is_err());
        if has_peers {
            let log = try_open(&fixture, Redundancy::Replicated).expect("open");
            assert_eq!(
                log.corrupt_ranges().missing_tail().map(|tail| tail.upto),
                Some(Offset(100))
            );
            continue;
        }
        let offline = OfflineLogs::new(Arc::new(fixture.disk.clone()), Path::new("/data"));
        let offline = offline.expect("list");
        let name = TopicPartition::parse("t-0").expect("valid");
        assert!(!offline.inspect(&name).expect("inspect").is_intact());
        offline.repair(&name, Arc::new(fixture.clock.clone())).expect("repair");
        let log = open(&fixture);
        assert!(bases(&log).len() > 85 && log.log_end_offset() == Offset(100));
    }
}

#[test]
fn no_unreadable_derived_file_keeps_a_log_from_opening() {
    for number in 0.. {
        let mut fixture = fixture(1000);
        let (log, expected) = with_aborts(&mut fixture);
        let producers = log.producers();
        let epochs = log.epochs_with_records();
        log.close().expect("close");
        fixture.hints.clean_shutdown = true;
        let names =
            fixture.disk.list(Path::new(DIR)).expect("list").into_iter().map(|one| one.name);
        let derived = names.filter(|name| !name.ends_with(".log") && name != "partition.metadata");
        let mut paths = derived
            .map(|name| Path::new(DIR).join(name))
            .chain([PathBuf::from("/data/durable-offsets")]);
        let Some(path) = paths.nth(number) else {
            assert!(number > 15);
            break;
        };
        println!("{}", path.display());
        fixture.disk.make_unreadable(&path, 0);
        let log = open(&fixture);
        assert_eq!(aborted(&log).expect("read"), expected);
        assert_eq!((log.producers(), log.epochs_with_records()), (producers, epochs));
        assert_eq!(bases(&log).len(), 40);
    }
}

#[test]
fn a_violated_assertion_fails_the_log_before_it_writes() {
    let mut log = open(&fixture(1000));
    append(&mut log, plain(2));
    let size = log.size_bytes();
    log.flushing().flush_now().expect("flush");
    log.segments.set_end(Offset(1));
    let refused = log.append_as_leader(plain(1), LeaderEpoch(0), Origin::Client);
    assert!(matches!(refused, Err(AppendError::Failed(why)) if why.contains("assertion failed")));
    assert_eq!((log.size_bytes(), log.failure().is_some()), (size, true));
}

#[test]
fn a_change_against_the_order_of_segments_fails_the_log_and_spares_its_records() {
    let changes: [fn(&mut Log) -> bool; 5] = [
        |log| log.roll(Offset(0)).is_err(),
        |log| log.editor().insert_segment(0, Offset(1)).is_err(),
        |log| log.dir.require_order(log.segments.take_first()).is_err(),
        |log| log.dir.require_order(log.segments.raise_start(Offset(3))).is_err(),
        |log| log.dir.require_order(log.segments.raise_flushed(Offset(3))).is_err(),
    ];
    for (case, is_refused) in changes.into_iter().enumerate() {
        let fixture = fixture(1000);
        let mut log = open(&fixture);
        append(&mut log, plain(2));
        log.flushing().flush_now().expect("flush");
        assert!(is_refused(&mut log), "{case}");
        assert!(log.failure().is_some_and(|why| why.starts_with("assertion failed")), "{case}");
        drop(log);
        let log = open(&fixture);
        assert_eq!((log.segments().len(), log.log_end_offset()), (1, Offset(2)), "{case}");
    }
}

#[test]
fn a_producer_continues_after_its_corrupt_batch_was_deleted() {
    let fixture = fixture(1000);
    let mut log = open(&fixture);
    for batch in [idempotent(1, 0, 1), idempotent(1, 1, 1), plain(1), plain(1)] {
        append(&mut log, batch);
    }
    fixture.disk.flip_bit(&file(0, "log"), 2 * plain(1).len() as u64 - 3, 0);
    log.truncate_to(Offset(3)).expect("truncate");
    assert!(log.corrupt_ranges().needs_repair());
    log.raise_log_start(Offset(2)).expect("delete");
    assert_eq!(append(&mut log, idempotent(1, 2, 1)).base_offset, Offset(3));
}

#[test]
fn a_reset_to_the_base_of_an_empty_last_segment_keeps_later_records() {
    let fixture = fixture(1000);
    let mut log = open(&fixture);
    append(&mut log, plain(2));
    log.roll(Offset(2)).expect("roll");
    log.flushing().flush_now().expect("flush");
    log.reset_to(Offset(2)).expect("reset");
    append(&mut log, plain(2));
    log.flushing().flush_now().expect("flush");
    drop(log);
    assert_eq!(open(&fixture).log_end_offset(), Offset(4));
}

#[test]
fn a_scrub_that_meets_a_forgotten_hole_doubts_the_epochs_from_there() {
    let proven_after_scrub = |loses_ledger: bool| {
        let mut fixture = fixture(2000);
        let mut log = open(&fixture);
        for _ in 0..40 {
            append(&mut log, plain(1));
        }
        checkpoint(&mut fixture, &mut log);
        fixture.disk.flip_bit(&file(0, "log"), 2 * plain(1).len() as u64 - 3, 0);
        log.repairer().scrub_all().expect("scrub");
        checkpoint(&mut fixture, &mut log);
        drop(log);
        if loses_ledger {
            fixture.disk.remove_file(&Path::new(DIR).join("damaged-from")).expect("removed");
        }
        let mut log = open(&fixture);
        let at_start = log.ledger().epochs_proven_upto();
        log.repairer().scrub_all().expect("scrub");
        [at_start, log.ledger().epochs_proven_upto()]
    };
    let [at_start, after_scrub] = proven_after_scrub(true);
    assert!(at_start > Offset(2), "the start does not read that segment");
    assert_eq!(after_scrub, Offset(1));
    let [at_start, after_scrub] = proven_after_scrub(false);
    assert_eq!(after_scrub, at_start);
}
