//! The store against a model with one entry per offset, and against the replay of its own records.

use super::api::{
    ExpiredCount, IndexPage, Key, Operation, Outcome, Progress, Range, RecordState, StateError,
    Token, Write,
};
use super::record::{self, Count, KeyLayout, RangeLayout, StateValue};
use super::store::{Batch, Store};
use crate::machine::{EncodedRecord, Topic, Topics};
use bytes::Bytes;
use proptest::prelude::*;
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use std::collections::BTreeMap;

const TOPIC: TopicId = TopicId([7; 16]);
const STATES: [RecordState; 7] = [
    RecordState::Available,
    RecordState::Acknowledged,
    RecordState::Archiving,
    RecordState::Archived,
    RecordState::Acquired([9; 8]),
    RecordState::Removed,
    RecordState::Held([9; 8]),
];

struct OneTopic;

impl Topics for OneTopic {
    fn by_name(&self, _: &str) -> Option<Topic> {
        None
    }

    fn by_id(&self, id: TopicId) -> Option<Topic> {
        Some(Topic { name: "jobs".into(), id, partition_count: 2 })
    }

    fn each_name(&self, _: &mut dyn FnMut(&str)) {}
}

#[derive(Default)]
struct Shard {
    store: Store,
    log: Vec<EncodedRecord>,
}

fn key(partition: i32) -> Key {
    Key { group: "a:b".into(), topic: TOPIC, partition: PartitionIndex(partition) }
}

fn accepted(first: i64, last: i64) -> Range {
    Range { first: Offset(first), last: Offset(last), state: STATES[1], deliveries: 1 }
}

impl Shard {
    fn apply(&mut self, operation: Operation) -> Result<Outcome, StateError> {
        let mut batch = Batch::default();
        let outcome = self.store.apply(&OneTopic, operation, &mut batch);
        self.log.extend(batch.records);
        outcome
    }

    fn initialize(&mut self) {
        self.apply(Operation::Initialize { group: key(0).group, topics: vec![TOPIC] }).unwrap();
    }

    fn claim(
        &mut self,
        partition: i32,
        epoch: i32,
    ) -> Result<super::api::ClaimedState, StateError> {
        let operation = Operation::Load { key: key(partition), leader_epoch: LeaderEpoch(epoch) };
        match self.apply(operation)? {
            Outcome::Loaded(claimed, _) => Ok(claimed),
            other => panic!("{other:?}"),
        }
    }

    fn write(&mut self, token: Token, sequence: u64, ranges: Vec<Range>) -> Result<(), StateError> {
        let write = Write { key: key(0), token, sequence, start: Offset(0), ranges, mark: None };
        self.apply(Operation::Write(write)).map(drop)
    }

    /// The log after a cleaner has passed its first `end` records.
    fn compacted(&self, end: usize) -> Vec<EncodedRecord> {
        let last: BTreeMap<&Bytes, usize> =
            self.log[..end].iter().map(|record| &record.key).zip(0..).collect();
        let stays = |(at, record): &(usize, &EncodedRecord)| {
            *at >= end || (last[&record.key] == *at && record.value.is_some())
        };
        self.log.iter().enumerate().filter(stays).map(|(_, record)| record.clone()).collect()
    }

    fn assert_replays(&self) {
        for end in [0, self.log.len() / 2, self.log.len()] {
            let mut loaded = Store::default();
            for EncodedRecord { key, value } in self.compacted(end) {
                loaded.replay(key, value).unwrap();
            }
            assert_eq!(loaded, self.store, "compacted up to {end}");
        }
    }
}

#[test]
fn claims_resets_and_deletions_fence_earlier_owners() {
    let mut shard = Shard::default();
    assert_eq!(shard.claim(0, 1), Err(StateError::Gone));
    shard.initialize();
    let first = shard.claim(0, 1).unwrap().token;
    let second = shard.claim(0, 1).unwrap().token;
    assert_eq!(shard.write(first, 1, vec![accepted(0, 9)]), Err(StateError::Fenced));
    assert_eq!(shard.claim(0, 0), Err(StateError::Fenced));

    shard
        .apply(Operation::Reset { key: key(0), start: Some(Offset(5)), finished: vec![] })
        .unwrap();
    assert_eq!(shard.write(second, 1, vec![accepted(0, 9)]), Err(StateError::Fenced));
    assert_eq!(shard.claim(0, 1).unwrap().start, Some(Offset(5)));

    shard.apply(Operation::Delete { group: key(0).group, topic: None }).unwrap();
    assert_eq!(shard.write(first, 1, vec![]), Err(StateError::Gone));
    shard.initialize();
    assert_eq!(shard.claim(0, 0).unwrap().start, None);
    assert_eq!(shard.write(first, 1, vec![]), Err(StateError::Fenced));
    shard.assert_replays();
}

#[test]
fn a_late_write_does_not_undo_an_accept() {
    let mut shard = Shard::default();
    shard.initialize();
    let token = shard.claim(0, 0).unwrap().token;
    shard.write(token, 2, vec![accepted(3, 4)]).unwrap();
    shard.write(token, 1, vec![Range { state: RecordState::Available, ..accepted(3, 4) }]).unwrap();
    let ranges = Vec::from_iter(shard.claim(0, 0).unwrap().ranges.iter());
    assert_eq!(ranges, [Range { deliveries: 0, ..accepted(3, 4) }]);
}

#[test]
fn compaction_bounds_the_log_and_a_deleted_topic_leaves_only_the_token_counter() {
    let mut shard = Shard::default();
    shard.initialize();
    let token = shard.claim(0, 0).unwrap().token;
    for sequence in 1..=500_u32 {
        let offset = 2 * i64::from(sequence);
        shard.write(token, sequence.into(), vec![accepted(offset, offset)]).unwrap();
    }
    assert_eq!(shard.compacted(shard.log.len()).len(), 3 + 64);
    shard.assert_replays();

    let mut batch = Batch::default();
    shard.store.mark_deleted_topics(&|id| id == TOPIC);
    shard.store.sweep(&mut batch);
    shard.log.extend(batch.records);
    assert_eq!(shard.compacted(shard.log.len()).len(), 1);
    shard.assert_replays();
}

#[test]
fn a_large_state_is_packed_and_a_change_to_it_stays_small() {
    let mut shard = Shard::default();
    shard.initialize();
    let token = shard.claim(0, 0).unwrap().token;
    shard.write(token, 1, (1..=50_000).map(|at| accepted(3 * at, 3 * at + 1)).collect()).unwrap();
    for sequence in 2..200_u32 {
        let offset = 600 * i64::from(sequence) + 2;
        shard.write(token, sequence.into(), vec![accepted(offset, offset)]).unwrap();
    }
    let bytes: usize = shard.log.iter().flat_map(|record| &record.value).map(Bytes::len).sum();
    assert!(bytes < 4 * 50_000, "{bytes}");
    shard.assert_replays();
    let summary = shard.apply(Operation::Summarize { group: key(0).group, after: None });
    let Ok(Outcome::Described { mut rows, .. }) = summary else { panic!("{summary:?}") };
    assert_eq!(
        (rows[0].finished.len(), rows[0].lag(Offset(0), Offset(150_002))),
        (1_025, Some(50_002 - 198))
    );
}

#[test]
fn records_without_packed_ranges_epochs_or_an_index_load_whole_and_take_new_writes() {
    let scattered = |all: std::ops::Range<i64>| all.map(|at| accepted(2 * at, 2 * at));
    let plain = |sequence, slots, all: std::ops::Range<i64>| StateValue {
        token: 1,
        leader_epoch: LeaderEpoch(0),
        sequence,
        slots,
        start: Offset(0),
        ranges: scattered(all).map(RangeLayout::from).collect(),
        mark: None,
        ..Default::default()
    };
    let count = |count| Count { count, ..Default::default() };
    let layout = KeyLayout::of(&key(0), 0);
    let log = vec![
        layout.with(record::TOPIC, &count(2)),
        KeyLayout::default().with(record::TOKENS, &count(1)),
        layout.with(record::SNAPSHOT, &plain(1, 0, 1..1_000)),
        layout.with(record::UPDATE, &plain(2, 1, 1_000..1_100)),
    ];
    let mut store = Store::default();
    for EncodedRecord { key, value } in log.clone() {
        store.replay(key, value).unwrap();
    }
    let mut shard = Shard { store, log };

    let claimed = shard.claim(0, 1).unwrap();
    let token = claimed.token;
    assert_eq!((token, claimed.start), (Token(2), Some(Offset(0))));
    let firsts = Vec::from_iter(claimed.ranges.iter().map(|range| range.first));
    assert_eq!(firsts, Vec::from_iter(scattered(1..1_100).map(|range| range.first)));
    let epoch = shard.apply(Operation::InitialEpoch { key: key(0) });
    assert_eq!(epoch, Ok(Outcome::InitialEpoch(None)));
    let index = shard.apply(Operation::ReadIndex { key: key(0), token, from: Offset::ZERO });
    assert_eq!(index, Ok(Outcome::Index { pages: Vec::new(), next: None }));

    shard.write(token, 1, scattered(1_100..1_200).collect()).unwrap();
    assert_eq!(shard.claim(0, 1).unwrap().ranges.len(), 1_199);
    shard.assert_replays();
}

#[test]
fn a_replaced_operation_is_refused_and_fences_nobody() {
    let mut shard = Shard::default();
    shard.initialize();
    let token = shard.claim(0, 0).unwrap().token;
    let before = shard.log.len();
    for operation in [
        Operation::Claim { key: key(0), leader_epoch: LeaderEpoch(1) },
        Operation::DueLetters { key: key(0), token, topic: TOPIC },
    ] {
        assert_eq!(shard.apply(operation), Err(StateError::Unavailable));
    }
    assert_eq!(shard.log.len(), before);
    assert_eq!(shard.write(token, 1, vec![accepted(0, 0)]), Ok(()));
}

#[test]
fn an_update_is_packed() {
    let mut shard = Shard::default();
    shard.initialize();
    let token = shard.claim(0, 0).unwrap().token;
    let scattered = |all: std::ops::Range<i64>| all.map(|at| accepted(2 * at, 2 * at));
    shard.write(token, 1, scattered(1..1_000).collect()).unwrap();
    let cleared = Range { state: RecordState::Available, deliveries: 0, ..accepted(2, 2) };
    let ranges = [cleared].into_iter().chain(scattered(1_000..1_099)).collect();
    let before = shard.log.len();
    shard.write(token, 2, ranges).unwrap();
    let written = shard.log[before].value.as_ref().unwrap().len();
    assert!((200..300).contains(&written), "{written}");
    shard.assert_replays();
}

#[test]
fn a_claim_does_not_write_the_ranges_again() {
    let mut shard = Shard::default();
    shard.initialize();
    let token = shard.claim(0, 0).unwrap().token;
    shard.write(token, 1, (1..1_000).map(|at| accepted(2 * at, 2 * at)).collect()).unwrap();
    let before = shard.log.len();
    assert_eq!(shard.claim(0, 1).unwrap().ranges.len(), 999);
    assert!(shard.log[before..].iter().all(|record| record.value.as_ref().unwrap().len() < 100));
    assert_eq!(shard.write(token, 2, Vec::new()), Err(StateError::Fenced));
    shard.assert_replays();
}

#[test]
fn pages_are_read_in_parts_never_fail_a_write_and_go_with_their_group() {
    let mut shard = Shard::default();
    shard.initialize();
    let token = shard.claim(0, 0).unwrap().token;
    let page = |first, len| IndexPage { first: Offset(first), bytes: vec![0; len].into() };
    let mut write = |sequence, pages| {
        let write = Write {
            key: key(0),
            token,
            sequence,
            start: Offset(sequence as i64),
            ranges: vec![],
            mark: None,
        };
        shard.apply(Operation::WriteIndex(write, ExpiredCount::default(), pages))
    };
    assert_eq!(write(1, vec![page(1, 9), page(2, 1 << 20), page(3, 9)]), Ok(Outcome::Done));
    assert_eq!(write(2, vec![page(1, 0), page(4, 128 << 20)]), Ok(Outcome::Unfinished));
    assert_eq!(write(1, vec![page(1, 9)]), Ok(Outcome::Done));
    for (from, pages, next) in
        [(0, vec![page(2, 1 << 20)], Some(Offset(3))), (3, vec![page(3, 9)], None)]
    {
        let read = shard.apply(Operation::ReadIndex { key: key(0), token, from: Offset(from) });
        assert!(read == Ok(Outcome::Index { pages, next }), "from {from}");
    }
    assert_eq!(shard.claim(0, 0).unwrap().start, Some(Offset(2)));
    shard.assert_replays();
    shard.apply(Operation::Delete { group: key(0).group, topic: None }).unwrap();
    assert_eq!((shard.compacted(shard.log.len()).len(), shard.store.bytes()), (1, 0));
}

#[test]
fn a_late_finish_undoes_nothing() {
    let mut shard = Shard::default();
    for (start, at) in [(5, 9), (2, 7)] {
        shard
            .apply(Operation::Finish {
                key: key(0),
                start: Offset(start),
                finished: vec![accepted(at, at)],
            })
            .unwrap();
    }
    let claimed = shard.claim(0, 0).unwrap();
    assert_eq!(
        (claimed.start, Vec::from_iter(claimed.ranges.iter().map(|range| range.first.0))),
        (Some(Offset(5)), vec![7, 9])
    );
}

#[test]
fn lag_skips_finished_and_deleted_records() {
    let lag = |log_start, end| {
        let mut progress = Progress {
            topic: TOPIC,
            partition: PartitionIndex(0),
            start: Some(Offset(2)),
            leader_epoch: LeaderEpoch(0),
            finished: vec![(Offset(4), Offset(5)), (Offset(8), Offset(11))],
        };
        let lag = progress.lag(Offset(log_start), Offset(end));
        (progress.start.unwrap().0, lag.unwrap())
    };
    assert_eq!([lag(0, 20), lag(0, 10), lag(5, 20), lag(0, 1)], [(2, 12), (2, 4), (6, 10), (2, 0)]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        rng_seed: proptest::test_runner::RngSeed::Fixed(932),
        ..ProptestConfig::default()
    })]

    #[test]
    fn writes_match_a_model_and_their_replay(
        writes in prop::collection::vec(
            prop::collection::vec((0..2_000_i64, 0..6_i64, 0..STATES.len(), prop::sample::select(vec![0, 1, 7_u16])), 0..24),
            1..150,
        ),
    ) {
        let mut shard = Shard::default();
        shard.initialize();
        let token = shard.claim(0, 0).unwrap().token;
        let mut model = BTreeMap::new();
let mut start = 0;
        for (mut write, sequence) in writes.into_iter().zip(1..) {
            if sequence % 2 == 0 {
                write.sort_unstable();
            }
            let mut ranges = Vec::new();
            for (first, more, state, deliveries) in write {
                let state = STATES[state];
                ranges.push(Range { state, deliveries, ..accepted(first, first + more) });
                let kept = (state, if state.is_finished() { 0 } else { deliveries });
                model.extend((first.max(start)..=first + more).map(|offset| (offset, kept)));
            }
            while model.get(&start).is_some_and(|(state, _)| state.is_finished()) {
                model.remove(&start);
                start += 1;
            }
            shard.write(token, sequence, ranges).unwrap();
        }
        shard.assert_replays();
        model.retain(|_, kept| *kept != (RecordState::Available, 0));
        let claimed = shard.claim(0, 0).unwrap();
        let each = |range: Range| {
            let kept = (range.state, range.deliveries);
            (range.first.0..=range.last.0).map(move |offset| (offset, kept))
        };
        let stored: Vec<_> = claimed.ranges.iter().flat_map(each).collect();
        prop_assert_eq!((claimed.start, stored), (Some(Offset(start)), Vec::from_iter(model)));
    }

    #[test]
    fn any_bytes_that_unpack_pack_again(block in prop::collection::vec(any::<u8>(), 1..100)) {
        for part in block.chunks(3).chain(block.chunks(12)) {
            if let Some(ranges) = super::ranges::Ranges::unpack(&[&[part.len() as u8], part].concat()) {
                prop_assert_eq!(super::ranges::Ranges::unpack(&ranges.pack()), Some(ranges));
            }
        }
    }

    #[test]
    fn corrupt_records_never_panic(corruption in prop::collection::vec(any::<(usize, u8)>(), 1..20)) {
        let mut shard = Shard::default();
        shard.initialize();
        let token = shard.claim(0, 0).unwrap().token;
        shard.write(token, 1, (1..40).map(|at| accepted(2 * at, 2 * at)).collect()).unwrap();
        shard.write(token, 2, vec![accepted(3, 3)]).unwrap();
        for (at, byte) in corruption {
            for EncodedRecord { key, value } in shard.log.clone() {
                let mut value = value.unwrap().to_vec();
                let at = at % value.len();
                value[at] = byte;
                let _ = shard.store.replay(key, Some(value.into()));
            }
        }
    }
}
