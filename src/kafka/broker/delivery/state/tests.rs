//! The state machine alone, with a log of ranges and a clock that the tests set.

use super::*;
use crate::delivery::state::waiting::LETTER_KEY_WAIT_MS;
use AckKind::{Accept, Gap, Reject, Release, Renew};
use purlin_admin_api::receipts::{Holder, Verb};
use purlin_base::types::{PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};

const ANN: Owner = Owner { member: 1, session: 1 };
const BOB: Owner = Owner { member: 2, session: 2 };
const LOCK_MS: i64 = 30_000;

const KAFKA: Policy = Policy {
    lock_ms: LOCK_MS,
    delivery_limit: 5,
    locks_max: 2_000,
    may_renew: true,
    backoff_ms: 0,
    backoff_ms_max: 300_000,
    is_ordered: false,
    has_dead_letters: false,
    has_delays: false,
    tracked_max: 20_000,
};
const ORDERED: Policy = Policy { is_ordered: true, ..KAFKA };

fn offsets(range: Range<i64>) -> Range<Offset> {
    Offset(range.start)..Offset(range.end)
}

/// A share-partition with a log and a clock.
struct Fixture {
    state: SharePartition,
    /// The deliverable batches. Offsets between them are gaps.
    log: Vec<Range<i64>>,
    key_of: fn(i64) -> Option<u64>,
    time_of: fn(i64) -> Option<i64>,
    now_ms: i64,
    /// The stored index.
    pages: BTreeMap<Offset, Page>,
}

impl Fixture {
    fn new(policy: Policy, records: i64, batch: i64) -> Self {
        Self::loaded(policy, records, batch, &[])
    }

    fn loaded(
        policy: Policy,
        records: i64,
        batch: i64,
        ranges: &[(Range<i64>, StoredState, u16)],
    ) -> Self {
        let range = |(range, state, deliveries): &(Range<i64>, StoredState, u16)| StoredRange {
            offsets: offsets(range.clone()),
            state: *state,
            deliveries: *deliveries,
        };
        let stored = Stored { start: Offset(0), ranges: ranges.iter().map(range), mark: None };
        Self {
            state: SharePartition::load(stored, [], policy, Offset(records), 0),
            log: (0..records / batch).map(|at| at * batch..(at + 1) * batch).collect(),
            key_of: |_| None,
            time_of: |_| None,
            now_ms: 0,
            pages: BTreeMap::new(),
        }
    }

    fn take(&mut self, mut acquisition: Acquisition) -> Vec<(Range<i64>, u16)> {
        self.state.begin(&mut acquisition);
        while let Some(unread) = self.state.unread(&acquisition)
            && let Some(batch) = self.log.iter().find(|batch| batch.end > unread.start.0)
        {
            let seen = |at| ScannedRecord {
                offset: Offset(at),
                key: (self.key_of)(at).and_then(|key| KeyHash::new(key + 1)),
                deliver_at: (self.time_of)(at).map(TimestampMs),
            };
            let records = batch.clone().map(seen).collect();
            self.state.apply_scan(
                &acquisition,
                &Scan { offsets: unread.start..Offset(batch.end), records },
            );
        }
        while let Some(wanted) = self.state.next_read_range(&acquisition) {
            let first = self.log.partition_point(|batch| batch.end <= wanted.start.0);
            let count = self.log[first..].partition_point(|batch| batch.start < wanted.end.0);
            let batch = |batch: &Range<i64>| Batch {
                offsets: offsets(batch.clone()),
                is_deliverable: true,
            };
            let batches: Vec<_> = self.log[first..].iter().take(count.max(1)).map(batch).collect();
            if batches.is_empty() {
                break;
            }
            self.state.acquire(&mut acquisition, wanted.start, &batches, self.now_ms);
        }
        if acquisition.restart_if_all_skipped() {
            return self.take(acquisition);
        }
        self.state.end(&acquisition);
        let range = |one: &Acquired| (one.offsets.start.0..one.offsets.end.0, one.deliveries);
        acquisition.acquired().iter().map(range).collect()
    }

    /// Takes exactly up to `count` records.
    fn fetch(&mut self, owner: Owner, count: i64) -> Vec<(Range<i64>, u16)> {
        self.take(Acquisition::new(owner, count, true, true))
    }

    fn send(&mut self, owner: Owner, acks: &[(Range<i64>, AckKind)]) -> Result<bool, AckError> {
        let acks: Vec<_> = acks.iter().map(|(at, kind)| (offsets(at.clone()), *kind)).collect();
        self.state.acknowledge(owner, &acks, self.now_ms)
    }

    fn write(&mut self, is_stored: bool) -> Option<Stored> {
        let written = self.state.begin_write();
        let pages = self.state.take_pages().into_iter().filter(|_| is_stored);
        self.pages.extend(pages.map(|page| (page.first, page)));
        self.pages.retain(|_, page| !page.jobs.is_empty());
        self.state.end_write(is_stored);
        written
    }

    /// Returns the number of jobs in the stored index.
    fn store_index(&mut self) -> usize {
        self.state.refresh_index();
        while self.write(true).is_some() {}
        self.pages.values().map(|page| page.jobs.len()).sum()
    }

    /// Loads a state without ranges. Returns the offset from which it has to scan.
    fn fail_over(&mut self, policy: Policy) -> i64 {
        let stored = Stored { start: self.state.start(), ranges: Vec::new(), mark: None };
        let end = Offset(self.log.last().unwrap().end);
        self.state =
            SharePartition::load(stored, self.pages.values().cloned(), policy, end, self.now_ms);
        self.state.next_offset_to_read().0
    }

    fn ack(&mut self, owner: Owner, range: Range<i64>, kind: AckKind) {
        assert_eq!(self.send(owner, &[(range, kind)]), Ok(true));
        self.write(true);
    }

    fn wait(&mut self, ms: i64) {
        self.now_ms += ms;
        self.state.set_wall_time(TimestampMs(self.now_ms));
        self.state.advance(self.now_ms, Offset(0));
    }
}

#[test]
fn a_fetch_is_rounded_up_to_a_batch_unless_its_limit_is_exact() {
    let mut fixture = Fixture::new(KAFKA, 100, 10);
    assert_eq!(fixture.take(Acquisition::new(ANN, 15, false, true)), [(0..20, 1)]);
    assert_eq!(fixture.fetch(BOB, 15), [(20..35, 1)]);
    assert_eq!(fixture.take(Acquisition::new(ANN, 1, false, true)), [(35..40, 1)]);
}

#[test]
fn scenario_02_releases_and_expiries_use_up_the_deliveries() {
    let mut fixture = Fixture::new(KAFKA, 1, 1);
    for count in 1..=5 {
        assert_eq!(fixture.fetch(ANN, 1), [(0..1, count)]);
        match count % 3 {
            0 => fixture.ack(ANN, 0..1, Release),
            1 => fixture.wait(LOCK_MS),
            _ => assert!(fixture.state.release_all(ANN)),
        }
    }
    assert_eq!(fixture.fetch(ANN, 1), []);
    assert_eq!(fixture.write(true).unwrap().start, Offset(1));
    assert_eq!(fixture.state.start(), Offset(1));
}

#[test]
fn scenario_03_one_bad_acknowledgement_voids_the_others() {
    let mut fixture = Fixture::new(KAFKA, 10, 10);
    fixture.fetch(ANN, 4);
    fixture.fetch(BOB, 4);
    let foreign = fixture.send(ANN, &[(0..2, Accept), (3..5, Accept)]);
    assert_eq!(foreign, Err(AckError::NotAcquired(Offset(4))));
    assert_eq!(fixture.send(BOB, &[(7..9, Accept)]), Err(AckError::PastEnd(Offset(8))));
    assert!(!fixture.state.needs_write());
    fixture.ack(ANN, 2..3, Accept);
    assert_eq!(fixture.send(ANN, &[(2..3, Accept)]), Err(AckError::NotAcquired(Offset(2))));
    fixture.ack(ANN, 0..2, Accept);
    assert_eq!(fixture.send(BOB, &[(0..3, Reject)]), Ok(false), "below the start offset");
    fixture.wait(LOCK_MS);
    assert_eq!(fixture.send(ANN, &[(3..4, Accept)]), Err(AckError::NotAcquired(Offset(3))));
}

#[test]
fn scenario_05_a_renewal_keeps_owner_and_count_and_stores_nothing() {
    let mut fixture = Fixture::new(KAFKA, 2, 2);
    fixture.fetch(ANN, 2);
    fixture.wait(LOCK_MS - 1);
    assert_eq!(fixture.send(ANN, &[(0..1, Renew)]), Ok(false));
    fixture.wait(LOCK_MS - 1);
    assert_eq!(fixture.fetch(BOB, 2), [(1..2, 2)]);
    fixture.state.set_policy(Policy { may_renew: false, ..KAFKA });
    assert_eq!(fixture.send(ANN, &[(0..1, Renew)]), Err(AckError::RenewDisabled));
    fixture.wait(1);
    assert_eq!(fixture.fetch(BOB, 2), [(0..1, 2)]);
}

#[test]
fn scenario_08_a_failed_write_restores_the_lock_or_frees_the_record() {
    let mut fixture = Fixture::new(KAFKA, 3, 3);
    fixture.fetch(ANN, 3);
    fixture.send(ANN, &[(0..1, Accept), (1..2, Release)]).unwrap();
    assert_eq!(fixture.fetch(BOB, 3), [], "a release counts once it is stored");
    fixture.write(false);
    assert_eq!(fixture.state.counts(Offset(3)).acquired, 3);
    let correction = fixture.write(true).unwrap();
    let available =
        StoredRange { offsets: offsets(0..2), state: StoredState::Available, deliveries: 0 };
    assert_eq!(correction.ranges, [available]);
    fixture.ack(ANN, 0..1, Accept);

    fixture.send(ANN, &[(1..2, Accept)]).unwrap();
    fixture.state.begin_write();
    fixture.wait(LOCK_MS);
    fixture.state.end_write(false);
    fixture.wait(0);
    assert_eq!(fixture.fetch(BOB, 3), [(1..3, 2)]);
    assert_eq!(fixture.state.totals().accepted, 1);

    fixture.send(BOB, &[(1..3, Accept)]).unwrap();
    fixture.state.release_all(BOB);
    fixture.write(false);
    fixture.wait(0);
    assert_eq!(fixture.fetch(ANN, 3), [(1..3, 3)], "the lock of an ended session does not return");
}

#[test]
fn scenario_10_a_new_leader_fills_the_holes_of_a_batch() {
    let stored = [
        (2..4, StoredState::Finished, 0),
        (5..6, StoredState::Available, 2),
        (8..9, StoredState::Finished, 0),
    ];
    let mut fixture = Fixture::loaded(KAFKA, 12, 12, &stored);
    assert_eq!(fixture.fetch(ANN, 3), [(0..2, 1), (4..5, 1)]);
    assert_eq!(fixture.fetch(BOB, 4), [(5..6, 3), (6..8, 1), (9..10, 1)]);
    assert_eq!(fixture.fetch(ANN, 9), [(10..12, 1)]);
}

#[test]
fn state_beyond_the_end_of_a_truncated_log_is_disregarded() {
    let mut fixture = Fixture::loaded(KAFKA, 4, 4, &[(2..9, StoredState::Finished, 0)]);
    fixture.log.push(4..6);
    assert_eq!(fixture.fetch(ANN, 9), [(0..2, 1), (4..6, 1)]);
}

#[test]
fn scenario_11_a_full_window_still_redelivers() {
    let mut fixture = Fixture::new(Policy { locks_max: 100, ..KAFKA }, 500, 10);
    assert_eq!(fixture.fetch(ANN, 500), [(0..100, 1)]);
    fixture.ack(ANN, 1..100, Accept);
    assert_eq!(fixture.fetch(BOB, 500), []);
    fixture.ack(ANN, 0..1, Release);
    assert_eq!(fixture.fetch(BOB, 500), [(0..1, 2)]);
    fixture.ack(BOB, 0..1, Accept);
    assert_eq!(fixture.fetch(BOB, 500), [(100..200, 1)]);
}

#[test]
fn scenario_13_a_poison_record_takes_no_other_with_it() {
    let mut fixture = Fixture::new(Policy { has_dead_letters: true, ..KAFKA }, 500, 500);
    let mut sizes = Vec::new();
    loop {
        let got = fixture.take(Acquisition::new(ANN, 10_000, false, true));
        let [(range, _)] = &got[..] else { break };
        let is_poisoned = range.contains(&300);
        sizes.extend(is_poisoned.then(|| range.end - range.start));
        fixture.ack(ANN, range.clone(), if is_poisoned { Release } else { Accept });
    }
    assert_eq!(sizes, [500, 500, 500, 250, 1]);
    assert_eq!(fixture.state.totals().accepted, 499);
    let letter = DeadLetter { offset: Offset(300), deliveries: 5, cause: Cause::DeliveryLimit };
    assert_eq!(fixture.state.dead_letters().collect::<Vec<_>>(), [letter]);
}

#[test]
fn a_last_attempt_does_not_join_another_partitions_records() {
    let mut fixture = Fixture::loaded(KAFKA, 4, 4, &[(0..2, StoredState::Available, 4)]);
    assert_eq!(fixture.take(Acquisition::new(ANN, 9, false, false)), []);
    assert_eq!(fixture.take(Acquisition::new(ANN, 9, false, true)), [(0..1, 5)]);
}

#[test]
fn scenario_15_the_start_follows_the_log_but_waits_for_dead_letters() {
    let mut fixture = Fixture::new(Policy { has_dead_letters: true, ..KAFKA }, 100, 10);
    fixture.fetch(ANN, 10);
    fixture.ack(ANN, 2..3, Reject);
    assert!(fixture.state.advance(0, Offset(55)));
    assert!(!fixture.state.advance(0, Offset(55)));
    assert_eq!(fixture.send(ANN, &[(3..10, Accept)]), Ok(false));
    fixture.write(true);
    assert_eq!((fixture.state.start(), fixture.state.counts(Offset(100)).backlog), (Offset(2), 46));
    assert_eq!(fixture.state.totals().expired, 54);
    assert_eq!(fixture.fetch(ANN, 5), [(55..60, 1)]);
}

#[test]
fn scenario_16_offsets_without_a_batch_are_finished() {
    let mut fixture = Fixture::new(Policy { has_dead_letters: true, ..KAFKA }, 30, 10);
    fixture.fetch(ANN, 10);
    fixture.ack(ANN, 0..10, Release);
    fixture.log = vec![20..30, 1_000_000..1_000_001];
    assert_eq!(fixture.fetch(ANN, 10), [(20..30, 1)]);
    fixture.ack(ANN, 20..30, Gap);
    assert_eq!(fixture.fetch(ANN, 10), [(1_000_000..1_000_001, 1)]);
    fixture.write(true);
    let letters = BTreeSet::from_iter(fixture.state.dead_letters().map(|letter| letter.offset));
    assert!(letters.iter().copied().eq((0..10).map(Offset)), "only these are known to be jobs");
    fixture.state.dead_lettered(&letters, Offset(10));
    fixture.write(true);
    assert_eq!((fixture.state.start(), fixture.state.totals().expired), (Offset(1_000_000), 10));
}

#[test]
fn the_back_off_doubles_up_to_its_maximum() {
    let policy = Policy { backoff_ms: 100, backoff_ms_max: 300, ..KAFKA };
    let mut fixture = Fixture::new(policy, 1, 1);
    fixture.fetch(ANN, 1);
    for (count, wait_ms) in (2..).zip([100, 200, 300, 300]) {
        if count == 3 {
            fixture.wait(LOCK_MS)
        } else {
            fixture.ack(ANN, 0..1, Release)
        }
        assert_eq!(fixture.state.due_at_ms(), Some(fixture.now_ms + wait_ms));
        fixture.wait(wait_ms - 1);
        assert_eq!(
            (fixture.fetch(ANN, 1), fixture.state.counts(Offset(1)).backing_off),
            (vec![], 1)
        );
        fixture.wait(1);
        assert_eq!(fixture.fetch(ANN, 1), [(0..1, count)]);
    }
    let after_failover = Fixture::loaded(policy, 1, 1, &[(0..1, StoredState::Available, 2)]);
    assert_eq!(after_failover.state.due_at_ms(), Some(200));
}

#[test]
fn a_waiting_record_blocks_nothing_and_costs_one_entry() {
    let mut fixture = Fixture::new(Policy { backoff_ms: 100, ..KAFKA }, 1_000_000, 500);
    fixture.fetch(ANN, 1);
    fixture.ack(ANN, 0..1, Release);
    while let [(range, 1)] = &fixture.fetch(ANN, 500)[..] {
        fixture.ack(ANN, range.clone(), Accept);
        assert_eq!((fixture.state.runs.iter().count(), fixture.state.waiting.len()), (0, 1));
    }
    assert_eq!(fixture.state.counts(Offset(1_000_000)).backlog, 1);
}

#[test]
fn waiting_records_and_locks_are_bounded() {
    let mut fixture = Fixture::new(Policy { backoff_ms: 100, ..KAFKA }, 100_000, 500);
    while let [(range, 1)] = &fixture.fetch(ANN, 500)[..] {
        fixture.ack(ANN, range.clone(), Release);
    }
    assert_eq!(fixture.state.counts(Offset(0)).backing_off, 20_000);
    assert!(fixture.state.is_full(Offset(100_000)));
    fixture.wait(100);
    assert_eq!(fixture.fetch(ANN, 100_000), [(0..2_000, 2)]);
}

#[test]
fn a_key_has_one_record_in_flight_while_others_proceed() {
    let mut fixture = Fixture::new(Policy { has_dead_letters: true, ..ORDERED }, 8, 4);
    fixture.key_of =
        |at| [Some(1), Some(1), Some(2), None, None, Some(2), Some(1), Some(3)][at as usize];
    assert_eq!(fixture.fetch(ANN, 9), [(0..1, 1), (2..5, 1), (7..8, 1)]);
    fixture.ack(ANN, 0..1, Release);
    assert_eq!(fixture.fetch(BOB, 9), [(0..1, 2)]);
    fixture.send(BOB, &[(0..1, Accept)]).unwrap();
    assert_eq!(fixture.fetch(BOB, 9), [], "the accept is not stored yet");
    fixture.write(true);
    assert_eq!(fixture.fetch(BOB, 9), [(1..2, 1)]);
    fixture.ack(ANN, 2..3, Reject);
    assert_eq!(fixture.fetch(BOB, 9), [], "the dead letter is not written yet");
    fixture.state.dead_lettered(&BTreeSet::from([Offset(2)]), Offset(1));
    fixture.write(true);
    assert_eq!(fixture.fetch(BOB, 9), [(5..6, 1)]);
}

#[test]
fn a_hot_key_is_passed_within_the_look_ahead_and_no_further() {
    let mut fixture = Fixture::new(ORDERED, 30_000, 30_000);
    fixture.key_of = |at| Some(if at % 6_000 == 5_999 { at.unsigned_abs() } else { 0 });
    assert_eq!(
        fixture.fetch(ANN, 500),
        [(0..1, 1), (5_999..6_000, 1), (11_999..12_000, 1), (17_999..18_000, 1)]
    );
    assert!(fixture.state.is_full(Offset(30_000)));
    assert_eq!(fixture.fetch(ANN, 500), []);
    assert_eq!(fixture.state.counts(Offset(30_000)).backlog, 30_000);
}

#[test]
fn a_mark_is_usable_once_stored_and_goes_with_the_last_letter() {
    let mut fixture = Fixture::new(Policy { has_dead_letters: true, ..KAFKA }, 2, 2);
    fixture.fetch(ANN, 2);
    fixture.send(ANN, &[(0..2, Reject)]).unwrap();
    assert_eq!(fixture.state.dead_letters().count(), 0, "Archiving is stored first");
    fixture.write(true);
    let mark = Mark {
        topic: TopicId([1; 16]),
        partition: PartitionIndex(0),
        offset: Offset(7),
        is_sealed: false,
    };
    fixture.state.mark.set(Some(mark));
    fixture.write(false);
    assert_eq!(fixture.state.mark.get(), Some((mark, false)));
    fixture.write(true);
    fixture.state.dead_lettered(&BTreeSet::from([Offset(1)]), Offset(9));
    assert_eq!(fixture.state.mark.get(), Some((Mark { offset: Offset(9), ..mark }, true)));
    fixture.state.dead_lettered(&BTreeSet::from([Offset(0)]), Offset(10));
    assert_eq!(fixture.write(true), Some(Stored { start: Offset(2), ranges: vec![], mark: None }));
}

#[test]
fn a_mark_stays_below_a_successors_letter_for_a_record_that_is_being_stored() {
    let mut fixture = Fixture::new(Policy { has_dead_letters: true, ..KAFKA }, 2, 2);
    let mark = Mark {
        topic: TopicId([1; 16]),
        partition: PartitionIndex(0),
        offset: Offset(7),
        is_sealed: false,
    };
    fixture.fetch(ANN, 2);
    fixture.send(ANN, &[(0..1, Reject)]).unwrap();
    fixture.state.mark.set(Some(mark));
    fixture.write(true);
    fixture.send(ANN, &[(1..2, Reject)]).unwrap();
    fixture.state.begin_write();
    fixture.state.dead_lettered(&BTreeSet::from([Offset(0), Offset(1)]), Offset(9));
    fixture.state.end_write(true);
    assert_eq!(fixture.state.dead_letters().count(), 1);
    assert_eq!(fixture.state.mark.get(), Some((mark, true)));
}

#[test]
fn a_busy_key_leaves_turns_to_others_even_with_one_record_a_fetch() {
    let mut fixture = Fixture::new(ORDERED, 1_000, 100);
    fixture.key_of = |at| Some((at == 999).into());
    let mut order = Vec::new();
    while let [(range, 1)] = &fixture.fetch(ANN, 1)[..] {
        order.push(range.start);
        fixture.ack(ANN, range.clone(), Accept);
    }
    assert_eq!(order.remove(9), 999);
    assert!(order.into_iter().eq(0..999));
}

#[test]
fn a_letter_that_is_not_written_holds_back_neither_the_window_nor_its_key() {
    for policy in [KAFKA, ORDERED] {
        let mut fixture =
            Fixture::new(Policy { has_dead_letters: true, locks_max: 10, ..policy }, 50, 5);
        fixture.key_of = |_| Some(1);
        for at in 0..50 {
            assert_eq!(fixture.fetch(ANN, 1), [(at..at + 1, 1)]);
            fixture.ack(ANN, at..at + 1, Reject);
            fixture.wait(LETTER_KEY_WAIT_MS);
        }
        assert_eq!((fixture.state.start(), fixture.state.dead_letters().count()), (Offset(0), 50));
    }
}

#[test]
fn a_delayed_record_holds_back_only_its_key_until_its_time_or_a_change_of_settings() {
    let mut fixture = Fixture::new(Policy { has_delays: true, ..ORDERED }, 4, 4);
    fixture.key_of = |at| Some(at.max(1).unsigned_abs());
    fixture.time_of = |at| [Some(500), None, Some(i64::MAX), Some(-1)][at as usize];
    assert_eq!((fixture.fetch(ANN, 9), fixture.state.due_at_ms()), (vec![(3..4, 1)], Some(500)));
    fixture.wait(499);
    assert_eq!(fixture.fetch(ANN, 9), []);
    fixture.wait(1);
    assert_eq!(fixture.fetch(ANN, 9), [(0..1, 1)]);
    fixture.state.set_policy(ORDERED);
    assert_eq!(fixture.fetch(ANN, 9), [(2..3, 1)]);
    fixture.state.set_policy(KAFKA);
    assert_eq!(fixture.fetch(ANN, 9), [(1..2, 1)]);
}

#[test]
fn a_record_that_the_log_has_lost_is_finished_unless_it_is_locked() {
    let mut fixture = Fixture::new(ORDERED, 6, 6);
    fixture.key_of = |at| Some(at.unsigned_abs() % 2);
    assert_eq!(fixture.fetch(ANN, 9), [(0..2, 1)]);
    fixture.ack(ANN, 1..2, Release);
    let seen = |at| ScannedRecord { offset: Offset(at), key: None, deliver_at: None };
    fixture.state.drop_absent(&Scan { offsets: offsets(0..6), records: vec![seen(4), seen(5)] });
    fixture.write(true);
    assert_eq!(fixture.fetch(BOB, 9), [(5..6, 1)]);
    fixture.ack(ANN, 0..1, Accept);
    assert_eq!((fixture.fetch(BOB, 9), fixture.state.totals().expired), (vec![(4..5, 1)], 3));
}

#[test]
fn a_stored_lock_serves_its_member_and_never_gives_its_record_up() {
    let mut fixture =
        Fixture::loaded(ORDERED, 4, 4, &[(0..2, StoredState::Acquired { member: ANN.member }, 5)]);
    fixture.key_of = |at| Some(at.unsigned_abs() % 2);
    assert_eq!(fixture.fetch(BOB, 9), []);
    assert_eq!(fixture.send(BOB, &[(0..1, Accept)]), Err(AckError::NotAcquired(Offset(0))));
    fixture.ack(ANN, 0..1, Accept);
    assert_eq!(fixture.fetch(BOB, 9), [(2..3, 1)]);
    fixture.wait(LOCK_MS);
    assert_eq!(fixture.fetch(BOB, 9), [(1..2, 5)]);
}

#[test]
fn due_retries_leave_turns_to_a_fresh_record() {
    for policy in [KAFKA, ORDERED] {
        let mut fixture = Fixture::loaded(
            Policy { backoff_ms: 1, ..policy },
            3_001,
            3_001,
            &[(0..3_000, StoredState::Available, 4)],
        );
        fixture.wait(100);
        assert_eq!((0..20).position(|_| fixture.fetch(ANN, 500) == [(3_000..3_001, 1)]), Some(8));
    }
}

#[test]
fn with_stored_locks_a_record_that_the_store_may_have_finished_is_not_delivered_again() {
    let mut fixture = Fixture::new(ORDERED, 2, 2);
    fixture.key_of = |_| Some(1);
    fixture.fetch(ANN, 9);
    fixture.send(ANN, &[(0..1, Accept)]).unwrap();
    fixture.write(false);
    fixture.wait(LOCK_MS);
    assert_eq!(fixture.fetch(BOB, 9), []);
    fixture.write(true);
    assert_eq!((fixture.fetch(BOB, 9), fixture.state.totals().accepted), (vec![(1..2, 1)], 1));
}

const DELAYED: Policy = Policy { has_delays: true, tracked_max: 100_000, ..ORDERED };

/// Jobs that are due one a millisecond, and are all scanned.
fn delayed(policy: Policy, records: i64) -> Fixture {
    let mut fixture = Fixture::new(policy, records, records);
    fixture.time_of = |at| Some(at + 1);
    assert_eq!(fixture.fetch(ANN, 1), []);
    fixture
}

#[test]
fn the_index_outlasts_a_failed_write_and_shrinks_with_its_jobs() {
    let mut fixture = delayed(DELAYED, 40_000);
    fixture.state.refresh_index();
    fixture.write(true);
    fixture.write(false);
    for left in (1..=20).rev().map(|rounds| rounds * 2_000) {
        assert!((left..=2 * left).contains(&fixture.store_index()));
        fixture.state.refresh_index();
        assert!(!fixture.state.needs_write(), "an idle queue writes nothing");
        assert_eq!(fixture.fail_over(DELAYED), 40_000);
        fixture.wait(2_000);
        assert_eq!(fixture.state.counts(Offset(40_000)).delayed as usize, left - 2_000);
        let due = fixture.fetch(ANN, 2_000).remove(0).0;
        fixture.ack(ANN, due, Accept);
    }
    assert_eq!(fixture.store_index(), 0);
}

#[test]
fn a_leader_scans_from_a_lost_page_on_and_after_a_change_of_settings() {
    let mut fixture = delayed(DELAYED, 10_000);
    fixture.store_index();
    fixture.pages.remove(&Offset(4_096));
    assert_eq!((fixture.fail_over(DELAYED), fixture.fetch(ANN, 1)), (4_096, vec![]));
    assert_eq!((fixture.store_index(), fixture.fail_over(DELAYED)), (10_000, 10_000));
    assert_eq!((fixture.fail_over(ORDERED), fixture.store_index()), (0, 0));
}

#[test]
fn a_trickle_makes_few_pages_and_jobs_that_do_not_wait_make_none() {
    let mut fixture = delayed(DELAYED, 1);
    for at in 1..300 {
        fixture.log.push(at..at + 1);
        fixture.fetch(ANN, 1);
        assert_eq!(fixture.store_index() as i64, at + 1);
    }
    assert_eq!(fixture.pages.len(), 3);
    let mut fixture = Fixture::new(DELAYED, 1_000, 1_000);
    assert_eq!((fixture.fetch(ANN, 1), fixture.store_index()), (vec![(0..1, 1)], 0));
}

#[test]
fn the_index_gives_removed_jobs_their_letters_after_a_failover() {
    let mut fixture = delayed(Policy { has_dead_letters: true, ..DELAYED }, 10);
    assert_eq!(fixture.store_index(), 10);
    fixture.fail_over(fixture.state.policy);
    fixture.fetch(ANN, 1);
    fixture.state.advance(0, Offset(25));
    fixture.write(true);
    assert_eq!((fixture.state.dead_letters().count(), fixture.state.totals().expired), (10, 25));
}

#[test]
fn a_job_that_is_removed_during_its_lock_gets_a_letter_only_if_it_fails() {
    let mut fixture =
        Fixture::new(Policy { has_dead_letters: true, backoff_ms: 100, ..KAFKA }, 2, 2);
    fixture.fetch(ANN, 2);
    fixture.state.advance(0, Offset(2));
    fixture.ack(ANN, 0..1, Accept);
    fixture.ack(ANN, 1..2, Release);
    fixture.wait(0);
    fixture.write(true);
    let letter = DeadLetter { offset: Offset(1), deliveries: 1, cause: Cause::Removed };
    assert_eq!(
        (Vec::from_iter(fixture.state.dead_letters()), fixture.state.totals().expired),
        (vec![letter], 1)
    );
}

#[test]
fn a_letter_that_has_forgotten_its_key_is_scanned_again_only_after_a_seek() {
    let policy = Policy { has_dead_letters: true, ..DELAYED };
    let mut fixture = Fixture::new(policy, 2, 2);
    fixture.key_of = |_| Some(1);
    fixture.fetch(ANN, 1);
    fixture.ack(ANN, 0..1, Reject);
    fixture.wait(LETTER_KEY_WAIT_MS);
    fixture.store_index();
    let letter =
        StoredRange { offsets: offsets(0..1), state: StoredState::Archiving, deliveries: 1 };
    let stored = Stored { start: Offset(0), ranges: [letter], mark: None };
    let successor =
        SharePartition::load(stored, fixture.pages.values().cloned(), policy, Offset(2), 0);
    assert_eq!(successor.next_offset_to_read(), Offset(2));
    assert_eq!((fixture.fail_over(policy), fixture.fetch(ANN, 9)), (0, vec![(0..1, 1)]));
}

#[test]
fn an_unreadable_record_does_not_close_the_window() {
    let mut fixture = Fixture::new(Policy { locks_max: 10, ..KAFKA }, 20, 10);
    fixture.fetch(ANN, 10);
    fixture.ack(ANN, 0..1, Release);
    fixture.ack(ANN, 1..10, Accept);
    let mut acquisition = Acquisition::new(ANN, 10, true, true);
    fixture.state.resume_fetch_at(&mut acquisition, Offset(10));
    assert_eq!(
        (fixture.take(acquisition), fixture.fetch(BOB, 9)),
        (vec![(10..20, 1)], vec![(0..1, 2)])
    );
}

#[test]
fn a_job_that_turns_out_to_be_aborted_is_no_loss() {
    let mut fixture = delayed(Policy { has_dead_letters: true, ..DELAYED }, 2);
    fixture.wait(2);
    let aborted = Batch { offsets: offsets(0..2), is_deliverable: false };
    fixture.state.acquire(&mut Acquisition::probe(), Offset(0), &[aborted], 2);
    fixture.write(true);
    assert_eq!((fixture.state.start(), fixture.state.totals().expired), (Offset(2), 0));
}

#[test]
fn waiting_jobs_are_looked_for_once_after_each_compaction() {
    let mut fixture = delayed(DELAYED, 1);
    let reads = [0, 0, 0, 0, 1, 1, 1]
        .map(|runs| fixture.state.next_to_verify(VerificationScope::All, runs).is_some());
    assert_eq!(reads, [true, false, false, false, true, false, false]);
}

#[test]
fn pages_that_had_no_space_are_written_again_after_a_pause() {
    let mut fixture = delayed(DELAYED, 5);
    fixture.state.refresh_index();
    fixture.state.begin_write();
    fixture.state.take_pages();
    fixture.state.index.note_store_full();
    fixture.state.end_write(true);
    assert_eq!((0..99).position(|_| fixture.store_index() == 5), Some(29));
}

const CARL: Holder = Holder(1);
const DORA: Holder = Holder(2);

impl Fixture {
    fn acknowledge_receipts(
        &mut self,
        holder: Holder,
        offset: i64,
        verb: Verb,
    ) -> ReceiptAckResult {
        let ack = ReceiptAck { holder, offsets: offsets(offset..offset + 1), verb };
        self.state.acknowledge_receipts(&[ack], self.now_ms).unwrap()[0]
    }
}

#[test]
fn a_receipt_binds_the_next_leader_and_no_member_can_use_it() {
    let mut old = Fixture::new(KAFKA, 3, 3);
    old.fetch(Owner::receipt(CARL), 2);
    let [range] = &old.write(true).unwrap().ranges[..] else { panic!("one range") };
    let mut new = Fixture::loaded(KAFKA, 3, 3, &[(0..2, range.state, range.deliveries)]);
    assert_eq!(new.fetch(BOB, 9), [(2..3, 1)]);
    assert_eq!(new.send(ANN, &[(0..1, Accept)]), Err(AckError::NotAcquired(Offset(0))));
    assert_eq!(new.acknowledge_receipts(DORA, 2, Verb::Accept), ReceiptAckResult::Lost);
    assert_eq!(new.acknowledge_receipts(CARL, 0, Verb::Accept), ReceiptAckResult::Done);
    new.write(true);
    new.wait(LOCK_MS);
    assert_eq!(new.acknowledge_receipts(CARL, 1, Verb::Accept), ReceiptAckResult::Lost);
}

#[test]
fn a_stale_receipt_is_lost_although_its_delivery_count_repeats() {
    let mut queue = Fixture::new(KAFKA, 1, 1);
    assert_eq!(queue.fetch(Owner::receipt(CARL), 1), [(0..1, 1)]);
    queue.acknowledge_receipts(CARL, 0, Verb::Revoke);
    assert_eq!(queue.fetch(Owner::receipt(DORA), 1), [(0..1, 1)]);
    for verb in [Verb::Accept, Verb::Release, Verb::Reject, Verb::Renew] {
        assert_eq!(queue.acknowledge_receipts(CARL, 0, verb), ReceiptAckResult::Lost);
    }
    queue.acknowledge_receipts(CARL, 0, Verb::Revoke);
    assert_eq!(queue.acknowledge_receipts(DORA, 0, Verb::Renew), ReceiptAckResult::Done);
}

#[test]
fn a_second_accept_succeeds_only_once_the_job_is_stored_as_finished() {
    let mut queue = Fixture::new(KAFKA, 2, 1);
    queue.fetch(Owner::receipt(CARL), 1);
    for is_stored in [false, true] {
        assert_eq!(queue.acknowledge_receipts(CARL, 0, Verb::Accept), ReceiptAckResult::Done);
        assert_eq!(queue.acknowledge_receipts(CARL, 0, Verb::Accept), ReceiptAckResult::Undecided);
        assert_eq!(queue.write(is_stored).unwrap().start, Offset(1));
    }
    assert_eq!(queue.acknowledge_receipts(CARL, 0, Verb::Accept), ReceiptAckResult::Done);
    assert_eq!(queue.acknowledge_receipts(CARL, 0, Verb::Release), ReceiptAckResult::Lost);
    assert_eq!(queue.acknowledge_receipts(CARL, 1, Verb::Accept), ReceiptAckResult::Lost);
}
