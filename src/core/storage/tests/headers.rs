//! The fields of a batch header that its checksum omits: the base offset and the leader epoch.

use super::compacting::{contents, keyed, round};
use super::derived::{checkpoint, file, fixture, open, try_open};
use super::*;
use purlin_base::env::disk_memory::OpKind;
use std::io::ErrorKind;

const EPOCHS: [i32; 9] = [1, 2, 2, 2, 3, 3, 6, 6, 7];

fn read(log: &Log, from: Offset, upto: Offset) -> Result<Bytes, Error> {
    log.read(from, upto, usize::MAX, true)?.execute()
}

fn with_epochs(fixture: &LogFixture, epochs: &[i32]) -> Log {
    let mut log = open(fixture);
    for epoch in epochs {
        append_in(&mut log, keyed(&[("key", Some("value"))]).build(), *epoch);
        flush(&mut log);
    }
    log
}

fn flip_epoch(fixture: &LogFixture, batch: usize, bit: u8) {
    let position = batch * keyed(&[("key", Some("value"))]).build().len();
    fixture.disk.flip_bit(&file(0, "log"), position as u64 + 15 - u64::from(bit / 8), bit % 8);
}

#[test]
fn a_flipped_leader_epoch_is_corrected_or_fetched_again() {
    for epochs in [&EPOCHS[..], &EPOCHS[..8]] {
        let peer = with_epochs(&fixture(10_000), epochs);
        let flips = (0..epochs.len()).flat_map(|at| [0, 1, 2, 16, 31].map(|bit| (at, bit)));
        for ((batch, bit), is_killed) in flips.flat_map(|flip| [(flip, true), (flip, false)]) {
            let fixture = fixture(10_000);
            let log = with_epochs(&fixture, epochs);
            if is_killed {
                log.durability().record_flushed();
            } else {
                fixture.disk.crash(1);
            }
            drop(log);
            flip_epoch(&fixture, batch, bit);
            let mut log = try_open(&fixture, Redundancy::Replicated).expect("open");
            let case = format!("batch {batch}, bit {bit}, killed: {is_killed}");
            for hole in Vec::from_iter(log.corrupt_ranges().holes()) {
                assert_eq!((hole.from.0, hole.upto.since(hole.from)), (batch as i64, 1), "{case}");
                let mut job = log.repairer().start_repair(hole.from).expect("isolated");
                job.add(&read(&peer, hole.from, hole.upto).expect("read")).expect("fits");
                job.copy_rest().expect("copy");
                log.repairer().finish_repair(job).expect("repair");
            }
            if log.log_end_offset() < peer.log_end_offset() {
                assert_eq!(log.log_end_offset().0, batch as i64, "{case}");
                assert!(
                    log.dir.shared.discards().is_some_and(|discards| discards.includes("t-0")),
                    "{case}"
                );
                let rest = read(&peer, log.log_end_offset(), ALL).expect("read");
                log.append_as_follower(rest, Origin::Replica).expect("append");
            }
            assert_eq!(log.epochs_with_records(), peer.epochs_with_records(), "{case}");
        }
    }
}

#[test]
fn a_sole_replica_keeps_a_batch_with_a_flipped_leader_epoch() {
    for batch in 0..EPOCHS.len() {
        let fixture = fixture(10_000);
        let expected = with_epochs(&fixture, &EPOCHS).epochs_with_records();
        flip_epoch(&fixture, batch, 0);
        let log = open(&fixture);
        assert_eq!(
            (log.epochs_with_records(), log.corrupt_ranges().all()),
            (expected, vec![]),
            "batch {batch}"
        );
    }
}

#[test]
fn an_epoch_that_was_truncated_casts_no_doubt_on_its_replacement() {
    for seed in 0..20 {
        let fixture = fixture(10_000);
        let mut log = with_epochs(&fixture, &[1, 2]);
        log.truncate_to(Offset(1)).expect("truncate");
        append_in(&mut log, plain(1), 1);
        flush(&mut log);
        drop(log);
        fixture.disk.crash(seed);
        let log = try_open(&fixture, Redundancy::Replicated).expect("open");
        assert_eq!(
            (log.epochs().latest(), log.log_end_offset()),
            (Some(LeaderEpoch(1)), Offset(2))
        );
    }
}

#[test]
fn an_older_copy_of_a_segment_inherits_neither_the_epoch_nor_the_high_watermark() {
    for newer in 2..6 {
        let fixture = fixture(10_000);
        let mut log = with_epochs(&fixture, &[1, 1, 1, 1]);
        let copy = read(&log, Offset::ZERO, ALL).expect("read");
        log.truncate_to(Offset(1)).expect("truncate");
        (1..newer).for_each(|_| drop(append_in(&mut log, plain(1), 2)));
        log.close().expect("close");
        let reopen = || try_open(&fixture, Redundancy::Replicated).expect("open");
        assert_eq!(reopen().confirmed_high_watermark(Offset(newer)), Offset(newer));
        replace_small(&fixture.disk, &file(0, "log"), &copy).expect("restore");
        let log = reopen();
        assert_eq!(log.epochs_with_records(), [(LeaderEpoch(1), Offset::ZERO)], "{newer}");
        assert_eq!(
            log.confirmed_high_watermark(Offset(newer)).min(log.log_end_offset()),
            Offset(1),
            "{newer}"
        );
        drop(log);
        let log = reopen();
        assert_eq!(
            log.confirmed_high_watermark(Offset(newer)).min(log.log_end_offset()),
            Offset(1),
            "{newer}"
        );
    }
}

#[test]
fn truncated_records_in_an_older_copy_of_a_sealed_segment_are_not_served() {
    let mut fixture = fixture(10_000);
    let mut log = with_epochs(&fixture, &[1, 1, 1]);
    let copy = read(&log, Offset::ZERO, ALL).expect("read");
    log.truncate_to(Offset(1)).expect("truncate");
    append_in(&mut log, plain(2), 2);
    log.roll(log.log_end_offset()).expect("roll");
    append_in(&mut log, plain(1), 2);
    log.close().expect("close");
    fixture.hints.clean_shutdown = true;
    replace_small(&fixture.disk, &file(0, "log"), &copy).expect("restore");
    let mut log = try_open(&fixture, Redundancy::Replicated).expect("open");
    assert_eq!(read(&log, Offset::ZERO, ALL).expect("read"), copy[..copy.len() / 3]);
    assert!(matches!(read(&log, Offset(2), ALL), Err(Error::Corrupt { .. })));
    log.repairer().scrub_all().expect("scrub");
    assert_eq!(
        Vec::from_iter(log.corrupt_ranges().holes().map(|hole| (hole.from.0, hole.upto.0))),
        [(1, 3)]
    );
}

#[test]
fn truncated_records_before_a_newer_segment_are_replaced_without_the_epoch_checkpoint() {
    // The older copy ends where the next segment begins, or before.
    let cases = [3, 4].map(|next| ["unsaved", "older", "deleted"].map(|action| (next, action)));
    for (&(next, action), is_copy) in
        cases.as_flattened().iter().flat_map(|case| [(case, true), (case, false)])
    {
        let case = format!("next segment at {next}, checkpoint {action}, older copy: {is_copy}");
        let mut fixture = fixture(10_000);
        let mut log = with_epochs(&fixture, &[1, 1, 1]);
        let copy = read(&log, Offset::ZERO, ALL).expect("read");
        log.truncate_to(Offset(1)).expect("truncate");
        for offset in 1..=next {
            if offset == next {
                log.roll(Offset(next)).expect("roll");
            }
            append_in(&mut log, plain(1), 2);
            flush(&mut log);
        }
        let batches = Vec::from_iter(
            (0..=next).map(|at| read(&log, Offset(at), Offset(at + 1)).expect("read")),
        );
        let epochs = log.epochs_with_records();
        if action != "unsaved" {
            checkpoint(&mut fixture, &mut log);
        }
        log.durability().record_flushed();
        drop(log);
        let path = file(0, "log").with_file_name("leader-epoch-checkpoint");
        match action {
            "older" => replace_small(&fixture.disk, &path, b"0\n1\n1 0\n").expect("restore"),
            "deleted" => fixture.disk.remove_file(&path).expect("remove"),
            _ => {}
        }
        if is_copy {
            replace_small(&fixture.disk, &file(0, "log"), &copy).expect("restore");
        }
        let mut log = try_open(&fixture, Redundancy::Replicated).expect("open");
        log.repairer().scrub_all().expect("scrub");
        assert_eq!(log.corrupt_ranges().first_offset(), is_copy.then_some(Offset(1)), "{case}");
        repair_from(&mut log, &batches, &case);
        assert_eq!(log.epochs_with_records(), epochs, "{case}");
    }
}

/// Repairs all holes from a peer's batches, one for each offset, and checks that the log serves those.
fn repair_from(log: &mut Log, batches: &[Bytes], case: &str) {
    for hole in Vec::from_iter(log.corrupt_ranges().holes()) {
        let mut job = log.repairer().start_repair(hole.from).expect("isolated");
        job.add(&batches[hole.from.0 as usize..hole.upto.0 as usize].concat()).expect("fits");
        job.copy_rest().expect("copy");
        log.repairer().finish_repair(job).expect("repair");
    }
    for (at, batch) in (0..).zip(batches) {
        assert_eq!(read(log, Offset(at), Offset(at + 1)).expect("read"), *batch, "{case}");
    }
}

#[test]
fn truncated_records_that_end_at_the_recovery_point_are_replaced_whatever_their_epoch() {
    // The second of two later epochs drops the replacing one from `epoch-starts`.
    let cases =
        [(1, 2), (3, 2), (3, 1)].map(|epochs| [[4, 4], [4, 5]].map(|later| (epochs, later)));
    for (&((stale, replacing), later), is_copy) in
        cases.as_flattened().iter().flat_map(|case| [(case, true), (case, false)])
    {
        let case = format!("{replacing} replaced {stale}, then {later:?}, older copy: {is_copy}");
        let mut fixture = fixture(10_000);
        let mut log = with_epochs(&fixture, &[1, stale, stale]);
        let copy = read(&log, Offset::ZERO, ALL).expect("read");
        log.truncate_to(Offset(1)).expect("truncate");
        for _ in 0..2 {
            append_in(&mut log, plain(1), replacing);
            flush(&mut log);
        }
        checkpoint(&mut fixture, &mut log);
        log.roll(Offset(3)).expect("roll");
        for epoch in later {
            append_in(&mut log, plain(1), epoch);
            flush(&mut log);
        }
        assert_eq!(log.durability().recovery_point(), Offset(3), "{case}");
        let batches =
            Vec::from_iter((0..5).map(|at| read(&log, Offset(at), Offset(at + 1)).expect("read")));
        let epochs = log.epochs_with_records();
        log.durability().record_flushed();
        drop(log);
        if is_copy {
            replace_small(&fixture.disk, &file(0, "log"), &copy).expect("restore");
        }
        let mut log = try_open(&fixture, Redundancy::Replicated).expect("open");
        log.repairer().scrub_all().expect("scrub");
        assert_eq!(log.corrupt_ranges().first_offset(), is_copy.then_some(Offset(1)), "{case}");
        repair_from(&mut log, &batches, &case);
        assert_eq!(log.epochs_with_records(), epochs, "{case}");
    }
}

#[test]
fn a_truncation_to_the_end_of_a_short_segment_does_not_turn_its_loss_into_a_gap() {
    let batch = keyed(&[("key", Some("value"))]).build().len() as u64;
    for length in [0, batch, batch + 30, 3 * batch] {
        let mut fixture = fixture(10_000);
        let mut log = with_epochs(&fixture, &[1, 1, 1]);
        log.roll(Offset(3)).expect("roll");
        append_in(&mut log, plain(1), 1);
        log.close().expect("close");
        fixture.hints.clean_shutdown = true;
        let segment = fixture.disk.open(&file(0, "log"), OpenMode::Write).expect("open");
        segment.set_len(length).expect("shorten");
        let mut log = try_open(&fixture, Redundancy::Replicated).expect("open");
        log.truncate_to(Offset(3)).expect("truncate");
        assert_eq!(append_in(&mut log, plain(1), 2).base_offset, Offset(3), "{length} bytes");
        flush(&mut log);
        log.repairer().scrub_all().expect("scrub");
        let kept = (length / batch) as i64;
        let holes =
            Vec::from_iter(log.corrupt_ranges().holes().map(|hole| (hole.from.0, hole.upto.0)));
        assert_eq!(holes, Vec::from_iter((kept < 3).then_some((kept, 3))), "{length} bytes");
        let served = read(&log, Offset(3), ALL).expect("read");
        assert_eq!(served.len(), plain(1).len(), "{length} bytes");
    }
}

#[test]
fn a_lost_tail_leaves_the_rest_committed() {
    let fixture = fixture(10_000);
    with_epochs(&fixture, &[1, 1, 2]).close().expect("close");
    fixture.disk.flip_bit(&file(0, "log"), 220, 0);
    let log = try_open(&fixture, Redundancy::Replicated).expect("open");
    assert_eq!(
        (log.log_end_offset(), log.confirmed_high_watermark(Offset(3))),
        (Offset(2), Offset(3))
    );
}

#[test]
fn a_log_that_restarted_inherits_no_epoch_from_its_old_checkpoint() {
    let mut fixture = fixture(10_000);
    let mut log = with_epochs(&fixture, &[1, 9]);
    checkpoint(&mut fixture, &mut log);
    log.reset_to(Offset(17)).expect("reset");
    append_in(&mut log, plain(1), 7);
    flush(&mut log);
    log.durability().record_flushed();
    drop(log);
    let log = try_open(&fixture, Redundancy::Replicated).expect("open");
    assert_eq!(log.epochs_with_records(), [(LeaderEpoch(7), Offset(17))]);
}

#[test]
fn compaction_keeps_the_start_of_an_epoch_whose_field_is_flipped() {
    let mut fixture = fixture(10_000);
    fixture.config.compact = true;
    let log = with_epochs(&fixture, &EPOCHS);
    flip_epoch(&fixture, 4, 0);
    assert_eq!(bases(&round(log)), [0, 1, 4, 6, 8]);
}

/// Only the records at 0, 1, 2, 11, 20, 21 and 29 remain.
fn with_gaps(fixture: &mut LogFixture) -> Log {
    let mut log = open(fixture);
    for offset in 0..30 {
        let key = if [0, 1, 2, 11, 20, 21].contains(&offset) { offset } else { 99 };
        append(&mut log, keyed(&[(&format!("{key:02}"), Some("value"))]).build());
    }
    round(log)
}

#[test]
fn a_base_offset_that_moves_within_a_gap_is_never_served() {
    let compacted = || {
        let mut fixture = fixture(10_000);
        fixture.config.compact = true;
        fixture
    };
    let leader = with_gaps(&mut compacted());
    let batches = read(&leader, Offset::ZERO, ALL).expect("read");
    let flips = (0..7).flat_map(|batch| (0..4).map(move |bit| (batch, bit)));
    for ((batch, bit), origin) in
        flips.flat_map(|flip| ["cleaner", "leader", "scrub"].map(|o| (flip, o)))
    {
        let mut fixture = compacted();
        let mut log = if origin == "leader" { open(&fixture) } else { with_gaps(&mut fixture) };
        if origin == "leader" {
            log.append_as_follower(batches.clone(), Origin::Replica).expect("append");
        } else if origin == "scrub" {
            // As an earlier release left it.
            log.close().expect("close");
            fixture.disk.remove_file(&file(0, "gapindex")).ok();
            log = open(&fixture);
            log.repairer().scrub_all().expect("scrub");
        }
        assert_eq!(contents(&log), contents(&leader));
        checkpoint(&mut fixture, &mut log);
        let position = batch * batches.len() / 7;
        fixture.disk.flip_bit(&file(0, "log"), position as u64 + 7, bit);
        let case = format!("batch {batch}, bit {bit}, written by the {origin}");
        for from in (0..30).map(Offset) {
            if let Ok(served) = read(&log, from, ALL) {
                let expected = read(&leader, from, ALL).expect("read");
                assert!(expected.starts_with(&served), "{case}, from {from}");
            }
        }
        drop(log);
        fixture.disk.crash(1);
        let mut log = open(&fixture);
        log.repairer().scrub_all().expect("scrub");
        let offset = Offset(contents(&leader)[batch].0);
        assert!(
            matches!(log.corrupt_ranges().all()[..], [it] if (it.from..it.upto).contains(&offset)),
            "{case}"
        );
    }
}

#[test]
fn a_corrupt_gap_index_costs_no_record_and_is_rebuilt() {
    let mut fixture = fixture(10_000);
    fixture.config.compact = true;
    let mut log = with_gaps(&mut fixture);
    let stored = || read_small(&fixture.disk, &file(0, "gapindex")).expect("read").expect("exists");
    let records = contents(&log);
    let index = stored();
    for bit in 0..index.len() as u64 * 8 {
        fixture.disk.flip_bit(&file(0, "gapindex"), bit / 8, (bit % 8) as u8);
        assert_eq!(contents(&log), records);
        log.repairer().scrub_all().expect("scrub");
        assert_eq!((stored(), log.corrupt_ranges().all()), (index.clone(), vec![]), "bit {bit}");
    }
}

#[test]
fn a_moved_last_batch_is_truncated_although_its_flush_was_not_recorded() {
    let batch = keyed(&[("key", Some("value"))]).build();
    for (is_compacted, is_followed) in [(true, false), (true, true), (false, false), (false, true)]
    {
        let case = format!("compacted: {is_compacted}, before a torn batch: {is_followed}");
        let mut fixture = fixture(10_000);
        fixture.config.compact = is_compacted;
        let mut log = with_epochs(&fixture, &[0, 0]);
        checkpoint(&mut fixture, &mut log);
        append(&mut log, batch.clone());
        if is_followed {
            append(&mut log, batch.clone());
        }
        flush(&mut log);
        drop(log);
        let length = batch.len() as u64;
        fixture.disk.flip_bit(&file(0, "log"), 2 * length + 4, 6);
        if is_followed {
            // A lost sector has zeroed the base offset.
            let segment = fixture.disk.open(&file(0, "log"), OpenMode::Write).expect("open");
            segment.write_all_at(&[0; 8], 3 * length).expect("write");
        }
        let log = try_open(&fixture, Redundancy::Replicated).expect("open");
        assert_eq!(log.log_end_offset(), Offset(2), "{case}");
        assert!(
            log.dir.shared.discards().is_some_and(|discards| discards.includes("t-0")),
            "{case}"
        );
    }
}

#[test]
fn a_crash_while_a_follower_copies_gaps_is_no_corruption() {
    let compacted = || {
        let mut fixture = fixture(10_000);
        fixture.config.compact = true;
        fixture
    };
    let leader = with_gaps(&mut compacted());
    for has_rows in [true, false] {
        let fixture = compacted();
        let mut log = try_open(&fixture, Redundancy::Replicated).expect("open");
        let batches = read(&leader, Offset::ZERO, ALL).expect("read");
        log.append_as_follower(batches, Origin::Replica).expect("append");
        flush(&mut log);
        drop(log);
        if !has_rows {
            // A power loss before the flush can keep the batches alone.
            fixture.disk.remove_file(&file(0, "gapindex")).expect("remove");
        }
        let log = try_open(&fixture, Redundancy::Replicated).expect("open");
        assert!(log.corrupt_ranges().all().is_empty(), "has rows: {has_rows}");
        let kept = if has_rows { 7 } else { 6 };
        assert!(contents(&log).starts_with(&contents(&leader)[..kept]), "has rows: {has_rows}");
    }
}

#[test]
fn a_gap_whose_row_cannot_be_written_is_not_flushed() {
    let compacted = || {
        let mut fixture = fixture(10_000);
        fixture.config.compact = true;
        fixture
    };
    let leader = with_gaps(&mut compacted());
    let copy = |log: &mut Log| {
        let rest = read(&leader, log.log_end_offset(), ALL).expect("read");
        log.append_as_follower(rest, Origin::Replica)
    };
    for operation in [OpKind::Open, OpKind::Write] {
        for error in [ErrorKind::StorageFull, ErrorKind::Other] {
            println!("{operation:?} fails with {error:?}");
            let fixture = compacted();
            let reopen = || try_open(&fixture, Redundancy::Replicated).expect("open");
            let mut log = reopen();
            fixture.disk.fail(operation, ".gapindex", 0, error);
            let refused = copy(&mut log);
            assert_eq!(flush(&mut log), Offset::ZERO);
            if operation == OpKind::Open && error == ErrorKind::StorageFull {
                // Nothing was stored, so the same log takes the batches again.
                assert!(matches!(refused, Err(AppendError::DiskFull(_))), "{refused:?}");
                copy(&mut log).expect("append");
            } else {
                assert!(matches!(refused, Err(AppendError::Failed(_))), "{refused:?}");
                assert_eq!(log.dir.is_reopenable(), error == ErrorKind::StorageFull);
            }
            drop(log);

            let mut log = reopen();
            if log.log_end_offset() < leader.log_end_offset() {
                copy(&mut log).expect("append");
            }
            assert_eq!(flush(&mut log), leader.log_end_offset());
            drop(log);
            fixture.disk.crash(1);
            let log = reopen();
            assert_eq!((contents(&log), log.corrupt_ranges().all()), (contents(&leader), vec![]));
        }
    }
}
