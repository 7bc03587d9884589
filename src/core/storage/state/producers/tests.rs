//! Tests of the producers' state: sequences, epochs, snapshots.

use super::*;
use purlin_base::types::LeaderEpoch;

const NOW: TimestampMs = TimestampMs(1_000_000);

fn header(id: i64, epoch: i16, sequence: i32, count: i32, offset: i64) -> BatchHeader {
    BatchHeader {
        base_offset: Offset(offset),
        batch_length: 49,
        leader_epoch: LeaderEpoch(0),
        crc: 0,
        attributes: 0,
        last_offset_delta: count - 1,
        base_timestamp: NOW,
        max_timestamp: NOW,
        producer_id: ProducerId(id),
        producer_epoch: ProducerEpoch(epoch),
        base_sequence: Sequence(sequence),
        record_count: count,
    }
}

fn transactional(mut header: BatchHeader) -> BatchHeader {
    header.attributes |= 1 << 4;
    header
}

fn apply(producers: &mut Producers, header: &BatchHeader) {
    assert!(producers.apply(header, None, NOW).is_none());
}

fn end(
    producers: &mut Producers,
    id: i64,
    offset: i64,
    kind: ControlKind,
) -> Option<CompletedTransaction> {
    let mut header = transactional(header(id, 0, -1, 1, offset));
    header.attributes |= 1 << 5;
    let marker = ControlRecord { kind, coordinator_epoch: 3 };
    producers.apply(&header, Some((marker, NOW)), NOW)
}

fn check(producers: &Producers, header: &BatchHeader) -> Result<Option<i64>, AppendError> {
    let seen = producers.check(header, None, Origin::Client)?;
    Ok(seen.map(|seen| seen.first_offset.0))
}

#[test]
fn trap_4_dedupe_last_five_batches() {
    let mut producers = Producers::default();
    for number in 0..7 {
        apply(&mut producers, &header(1, 0, number * 2, 2, i64::from(number) * 10));
    }
    for number in 2..7 {
        let found = check(&producers, &header(1, 0, number * 2, 2, 0)).expect("duplicate");
        assert_eq!(found, Some(i64::from(number) * 10));
    }
    let part = check(&producers, &header(1, 0, 12, 1, 0));
    assert!(matches!(part, Err(AppendError::OutOfOrderSequence(_))), "only exact ranges");
    assert_eq!(check(&producers, &header(1, 0, 14, 3, 0)).expect("next"), None);
}

/// A duplicate that is older than the five kept is out of order, never "duplicate sequence".
#[test]
fn trap_4_sequence_duplicate_older_than_window() {
    let mut producers = Producers::default();
    for number in 0..6 {
        apply(&mut producers, &header(1, 0, number, 1, i64::from(number)));
    }
    let old = check(&producers, &header(1, 0, 0, 1, 0));
    assert!(matches!(old, Err(AppendError::OutOfOrderSequence(_))));
}

#[test]
fn trap_4_sequence_unknown_producer_is_accepted() {
    let producers = Producers::default();
    assert_eq!(check(&producers, &header(1, 3, 77, 1, 0)).expect("any first sequence"), None);
}

#[test]
fn a_producer_that_only_a_marker_names_continues_its_sequence() {
    for kind in [ControlKind::Commit, ControlKind::Abort] {
        let mut producers = Producers::default();
        end(&mut producers, 1, 10, kind);
        let rows = decode(&encode(&producers)).expect("a snapshot");
        for mut producers in [Producers::restored(rows, NOW), producers] {
            let id = ProducerId(1);
            let epoch = ProducerEpoch(0);
            let batch = |sequence| transactional(header(1, 0, sequence, 1, 11));
            assert_eq!(check(&producers, &batch(40)).expect("as a new producer"), None);
            producers.note_batch_awaiting_verification(id, epoch, Sequence(40));
            let overtakes = producers.check_first_sequence(id, epoch, Sequence(41), false);
            assert!(overtakes.is_err(), "40 awaits its verification");
            let skips_zero = producers.check_first_sequence(id, epoch, Sequence(40), true);
            assert!(skips_zero.is_err(), "version 2 begins each epoch at 0");
            apply(&mut producers, &batch(40));
            assert!(check(&producers, &batch(42)).is_err());
        }
    }
}

#[test]
fn a_marker_that_raises_the_epoch_makes_sequences_begin_at_zero() {
    let mut producers = Producers::default();
    apply(&mut producers, &transactional(header(1, 0, 0, 5, 0)));
    let mut marker = transactional(header(1, 1, -1, 1, 5));
    marker.attributes |= 1 << 5;
    let abort = ControlRecord { kind: ControlKind::Abort, coordinator_epoch: 3 };
    producers.apply(&marker, Some((abort, NOW)), NOW);
    assert!(check(&producers, &transactional(header(1, 1, 5, 1, 6))).is_err());
    assert_eq!(check(&producers, &transactional(header(1, 1, 0, 1, 6))).expect("from 0"), None);
}

#[test]
fn trap_4_sequence_codes() {
    let mut producers = Producers::default();
    apply(&mut producers, &header(1, 4, 0, 5, 0));
    let gap = check(&producers, &header(1, 4, 6, 1, 0));
    assert!(matches!(gap, Err(AppendError::OutOfOrderSequence(_))));
    let older = check(&producers, &header(1, 3, 5, 1, 0));
    assert!(matches!(older, Err(AppendError::InvalidProducerEpoch(_))));
    let newer = check(&producers, &header(1, 5, 5, 1, 0));
    assert!(matches!(newer, Err(AppendError::OutOfOrderSequence(_))));
    assert_eq!(check(&producers, &header(1, 5, 0, 1, 0)).expect("new epoch from 0"), None);
}

#[test]
fn trap_4_sequence_counts_records_and_wraps() {
    let mut producers = Producers::default();
    apply(&mut producers, &header(1, 0, i32::MAX - 1, 4, 0));
    assert_eq!(check(&producers, &header(1, 0, 2, 1, 0)).expect("wrapped"), None);
    let found = check(&producers, &header(1, 0, i32::MAX - 1, 4, 9)).expect("duplicate");
    assert_eq!(found, Some(0));
    apply(&mut producers, &header(1, 0, 2, 1, 4));
    let none = header(-1, -1, -1, 1, 0);
    assert_eq!(check(&producers, &none).expect("negative ids mean none"), None);
    let restored = restore(&producers);
    assert_eq!(check(&restored, &header(1, 0, 2, 1, 0)).expect("duplicate"), Some(4));
    assert_eq!(check(&restored, &header(1, 0, 3, 1, 0)).expect("next"), None);
}

fn restore(producers: &Producers) -> Producers {
    Producers::restored(decode(&encode(producers)).expect("valid"), NOW)
}

#[test]
fn trap_4_state_expires_by_our_clock() {
    let mut producers = Producers::default();
    let mut old = header(1, 0, 0, 1, 0);
    old.max_timestamp = TimestampMs(5);
    producers.apply(&old, None, NOW);
    producers.expire(TimestampMs(NOW.0 + 99), 100, Offset::ZERO);
    assert!(!producers.is_empty(), "an old timestamp expires nobody");
    producers.expire(TimestampMs(NOW.0 + 100), 100, Offset::ZERO);
    assert!(producers.is_empty());
}

#[test]
fn trap_4_abort_reused_sequences() {
    let mut producers = Producers::default();
    apply(&mut producers, &transactional(header(1, 0, 0, 2, 10)));
    let completed = end(&mut producers, 1, 12, ControlKind::Abort).expect("one was open");
    assert!(completed.aborted);
    assert_eq!(check(&producers, &header(1, 0, 0, 2, 0)).expect("again from 0"), None);
    assert_eq!(check(&producers, &header(1, 0, 2, 2, 0)).expect("or on from there"), None);
    apply(&mut producers, &transactional(header(1, 0, 0, 2, 13)));
    let found = check(&producers, &transactional(header(1, 0, 0, 2, 0))).expect("duplicate");
    assert_eq!(found, Some(13), "never the aborted one");
}

#[test]
fn open_transactions_hold_the_last_stable_offset() {
    let mut producers = Producers::default();
    apply(&mut producers, &transactional(header(1, 0, 0, 5, 10)));
    apply(&mut producers, &transactional(header(2, 0, 0, 5, 15)));
    assert_eq!(producers.last_stable_offset(Offset(20)), Offset(10));
    assert_eq!(producers.last_stable_offset(Offset(7)), Offset(7));
    let plain = producers.check(&header(1, 0, 5, 1, 0), None, Origin::Client);
    assert!(matches!(plain, Err(AppendError::InvalidTransactionState(_))));
    let first = end(&mut producers, 1, 20, ControlKind::Commit).expect("was open");
    assert_eq!((first.first_offset, first.last_stable_offset), (Offset(10), Offset(15)));
    assert_eq!(producers.last_stable_offset(Offset(20)), Offset(10), "the marker is not committed");
    assert_eq!(producers.last_stable_offset(Offset(21)), Offset(15));
    let second = end(&mut producers, 2, 21, ControlKind::Abort).expect("was open");
    assert_eq!(second.last_stable_offset, Offset(22));
    assert_eq!(producers.last_stable_offset(Offset(22)), Offset(22));
    let marker = ControlRecord { kind: ControlKind::Commit, coordinator_epoch: 2 };
    let fenced = producers.check(&header(1, 0, -1, 1, 0), Some(marker), Origin::Coordinator);
    assert!(matches!(fenced, Err(AppendError::CoordinatorFenced(_))));
    assert!(end(&mut producers, 1, 30, ControlKind::Commit).is_none(), "nothing was open");
}

#[test]
fn trap_12_snapshot_layout() {
    let mut producers = Producers::default();
    apply(&mut producers, &transactional(header(7, 2, 4, 3, 100)));
    let bytes = encode(&producers);
    assert_eq!(bytes.len(), 10 + 46);
    assert_eq!(bytes[..2], [0, 1]);
    let crc = u32::from_be_bytes([bytes[2], bytes[3], bytes[4], bytes[5]]);
    assert_eq!(crc, crc32c::crc32c(&bytes[6..]));
    let mut expected = vec![0, 0, 0, 1];
    expected.extend(7i64.to_be_bytes());
    expected.extend(2i16.to_be_bytes());
    expected.extend(6i32.to_be_bytes());
    expected.extend(102i64.to_be_bytes());
    expected.extend(2i32.to_be_bytes());
    expected.extend(NOW.0.to_be_bytes());
    expected.extend((-1i32).to_be_bytes());
    expected.extend(100i64.to_be_bytes());
    assert_eq!(bytes[6..], expected);
    for byte in 0..bytes.len() {
        let mut corrupted = bytes.clone();
        corrupted[byte] ^= 4;
        assert!(decode(&corrupted).is_none(), "byte {byte}");
        assert!(decode(&bytes[..byte]).is_none(), "cut at {byte}");
    }
}

#[test]
fn windows_are_filled_again_behind_a_snapshot() {
    let mut producers = Producers::default();
    for number in 0..4 {
        apply(&mut producers, &header(1, 0, number, 1, i64::from(number)));
    }
    let mut restored = restore(&producers);
    assert!(check(&restored, &header(1, 0, 2, 1, 0)).is_err());
    for number in (0..4).rev() {
        restored.prepend_batch(&header(1, 0, number, 1, i64::from(number)), NOW);
    }
    for number in 0..4 {
        let found = check(&restored, &header(1, 0, number, 1, 0)).expect("duplicate");
        assert_eq!(found, Some(i64::from(number)));
    }
}

#[test]
fn a_transaction_that_spans_a_corrupt_range_stays_unstable() {
    let mut producers = Producers::default();
    producers.note_hole(Offset(100));
    apply(&mut producers, &transactional(header(1, 0, 0, 1, 5)));
    // Its abort marker may be in the range, and the commit that of the next transaction.
    producers.note_hole(Offset(100));
    end(&mut producers, 1, 20, ControlKind::Commit);
    assert_eq!(producers.last_stable_offset(Offset(21)), Offset(5));
}

#[test]
fn the_table_behaves_as_a_map_whatever_is_packed() {
    let mut table = table::Table::default();
    let mut map = BTreeMap::<_, Producer>::new();
    for step in 0..3000_i64 {
        // Values of all lengths and both signs.
        let any =
            |field: i64| (16 * step + field).wrapping_mul(0x61c8_8646_80b5_83eb) >> (step % 64);
        let id = ProducerId(step * step % 211);
        let batch = |at| BatchMetadata {
            first_sequence: Sequence(any(at) as i32),
            last_sequence: Sequence(any(at + 1) as i32),
            first_offset: Offset(any(at + 2)),
            last_offset: Offset(any(at + 3)),
            timestamp: TimestampMs(any(at + 4)),
        };
        let new = Producer {
            epoch: ProducerEpoch(any(8) as i16),
            coordinator_epoch: any(9) as i32,
            timestamp: TimestampMs(any(10)),
            transaction_start: (any(11) >= 0).then_some(Offset(any(11))),
            batches: (0..step % 6).map(batch).collect(),
            saw_epoch_begin: any(7) >= 0,
            aborted_upto: Offset(any(12)),
            last_seen: TimestampMs(any(13)),
            transaction_opened_at: TimestampMs(any(14)),
            last_unbumped_marker: Offset(any(15)),
        };
        assert_eq!(table.get(&id).as_deref(), map.get(&id));
        match step % 5 {
            0 if step % 100 == 0 => {
                table.retain(|producer| producer.last_seen.0 < 0);
                map.retain(|_, producer| producer.last_seen.0 < 0);
            }
            0 => assert_eq!(table.remove(&id), map.remove(&id)),
            1 => assert_eq!(table.get_mut(&id), map.get_mut(&id)),
            _ => assert_eq!(table.get_or_insert(id, new.clone()), map.entry(id).or_insert(new)),
        }
        assert_eq!(table.len(), map.len());
        assert!(table.iter().eq(map.iter().map(|(id, producer)| (*id, Cow::Borrowed(producer)))));
    }
    table.retain(|_| false);
    assert_eq!(table.bytes(), 0);
}

const KEY: i64 = purlin_base::types::idempotency::KEY_PRODUCER_MIN.0;

/// The sequences of a batch of three wrap from here.
const DIGEST: i32 = i32::MAX - 1;

#[test]
fn a_key_has_one_digest_and_is_no_producer_in_any_copy_of_the_state() {
    let mut written = Producers::default();
    let restored_transaction = purlin_base::types::restore::RESTORED_PRODUCER_MIN.0 + 7;
    apply(&mut written, &transactional(header(restored_transaction, 0, 0, 1, 9)));
    apply(&mut written, &header(KEY, 5, DIGEST, 3, 10));
    let read = |bytes: &[u8]| Producers::restored(decode(bytes).expect("a snapshot"), NOW);
    let copies = [
        read(&encode(&written)),
        read(&written.snapshot_below(Offset(13)).expect("a seed")),
        Producers::from_stored(written.to_stored(), NOW),
        written,
    ];
    for mut producers in copies {
        assert_eq!(producers.active().len(), 1);
        producers.expire(NOW, 0, Offset(13));
        producers.forget_below(Offset(13));
        for count in [3, 2, 0] {
            assert_eq!(check(&producers, &header(KEY, 5, DIGEST, count, 0)).unwrap(), Some(10));
        }
        for (epoch, step, count) in [(4, 0, 3), (6, 0, 3), (5, 1, 3), (5, 1, 0)] {
            let refusal = check(&producers, &header(KEY, epoch, DIGEST + step, count, 0));
            assert!(matches!(refusal, Err(AppendError::InvalidProducerEpoch(_))));
        }
    }
}

#[test]
fn a_follower_keeps_the_later_use_of_a_key_for_its_whole_lifetime() {
    let mut producers = Producers::default();
    let after = |ms| TimestampMs(NOW.0 + ms);
    let again = header(KEY, 2, DIGEST, 1, 1);
    apply(&mut producers, &header(KEY, 1, DIGEST, 1, 0));
    producers.apply(&again, None, after(100));
    producers.keys.expire(after(199), 100, usize::MAX);
    assert_eq!((producers.keys.count(), check(&producers, &again).unwrap()), (1, Some(1)));
    producers.keys.expire(after(200), 100, usize::MAX);
    assert_eq!(check(&producers, &again).unwrap(), None);
}

#[test]
fn only_replayed_keys_of_old_writes_make_way_and_only_in_a_crowded_table() {
    // Whether the leader appended them, their age, the allowance, and what is left.
    let cases =
        [(false, 100, 10, 5), (true, 100, 10, 10), (false, 99, 10, 10), (false, 100, 20, 10)];
    for (is_leader_append, age_ms, count_max, left) in cases {
        let mut producers = Producers::default();
        let now = TimestampMs(NOW.0 + age_ms);
        for number in 0..10 {
            producers.apply(&header(KEY + number, 0, DIGEST, 1, number), None, now);
            if is_leader_append {
                producers.keys.mark_newest_as_leader_append();
            }
        }
        producers.keys.expire(now, 100, count_max);
        assert_eq!(producers.keys.count(), left);
    }
}

#[test]
fn a_keys_age_is_that_of_its_write_in_any_copy_of_the_state() {
    let start = 1_000_000;
    let now = TimestampMs(1_000_100);
    let key = |number, attributes, base_ms| BatchHeader {
        attributes,
        base_timestamp: TimestampMs(base_ms),
        max_timestamp: TimestampMs(1),
        ..header(KEY + number, 0, DIGEST, 1, number)
    };
    let horizon = BatchHeader::DELETE_HORIZON_BIT;
    // Compaction has hidden the time of some keys, and a restore has removed one horizon's flag.
    let batches = [
        key(0, horizon, start + 99),
        key(1, 0, 9 * start),
        key(2, 0, start),
        key(3, horizon, start),
        key(4, 0, start + 1),
        key(5, horizon, start),
    ];
    let mut written = Producers::default();
    batches.iter().for_each(|batch| assert!(written.apply(batch, None, now).is_none()));
    let read = Producers::restored(decode(&encode(&written)).expect("a snapshot"), now);
    for mut producers in [read, Producers::from_stored(written.to_stored(), now), written] {
        producers.keys.expire(now, 100, 0);
        let known = batches.each_ref().map(|batch| producers.keys.knows(batch.producer_id));
        assert_eq!(known, [false, false, false, true, true, true]);
        producers.keys.expire(TimestampMs(now.0 + 99), 100, 0);
        assert_eq!(producers.keys.count(), 1);
    }
}

#[test]
fn a_full_table_has_room_once_the_key_that_it_names_has_expired() {
    let after = |ms| TimestampMs(NOW.0 + ms);
    for (is_leader_append, count_max, age_ms) in [(true, 10, 20), (true, 7, 17), (false, 7, 20)] {
        let mut producers = Producers::default();
        for number in 0..10 {
            producers.apply(&header(KEY + number, 0, DIGEST, 1, number), None, after(number));
            if is_leader_append {
                producers.keys.mark_newest_as_leader_append();
            }
        }
        assert_eq!(i64::from(producers.keys.blocking_age_ms(after(20), count_max)), age_ms);
        for (late_ms, is_full) in [(-1, true), (0, false)] {
            producers.keys.expire(after(20 + 100 - age_ms + late_ms), 100, count_max);
            assert_eq!(producers.keys.is_full(count_max), is_full);
        }
    }
}

#[test]
fn partitions_share_the_rows_of_the_index() {
    let index = std::sync::Arc::<KeyIndex>::default();
    let mut tables = Vec::from_iter([0, 31, 32, 100_000].map(|partition| {
        let mut producers = Producers::default();
        producers.keys.link_index(&index, purlin_base::types::PartitionIndex(partition));
        apply(&mut producers, &header(KEY, 0, DIGEST, 1, 0));
        producers
    }));
    assert_eq!(index.partitions(ProducerId(KEY)), [0, 31, 32, 100_000]);
    assert_eq!(index.bytes(), 3 * Keys::INDEX_BYTES_EACH);
    tables.remove(0);
    assert_eq!(index.partitions(ProducerId(KEY)), [31, 32, 100_000]);
}

#[test]
fn the_index_has_the_keys_of_the_tables_in_use() {
    let index = std::sync::Arc::<KeyIndex>::default();
    let mut producers = Producers::default();
    let listed = || [KEY, KEY + 1].map(|id| index.partitions(ProducerId(id)));
    apply(&mut producers, &header(KEY, 0, DIGEST, 1, 0));
    producers.keys.link_index(&index, purlin_base::types::PartitionIndex(7));
    let later = TimestampMs(NOW.0 + 100);
    producers.apply(&header(KEY + 1, 0, DIGEST, 1, 1), None, later);
    drop(producers.clone());
    assert_eq!(listed(), [[7], [7]]);
    producers.keys.expire(later, 100, usize::MAX);
    assert_eq!(listed(), [vec![], vec![7]]);
    drop(producers);
    assert!(index.is_empty());
}
