//! The state machine alone, with a clock that moves when told to.

use super::*;
use crate::machine::{EncodedRecord, Topic};
use bytes::Bytes;
use purlin_base::protocol::ErrorCode as E;
use purlin_base::types::{
    PartitionIndex, ProducerEpoch, ProducerId, TimestampMs, TopicId, TopicName, TopicPartition,
};
use purlin_replication::partition::late::{Connection, LateRequest};

const TIMEOUT_MS: i32 = 60_000;
const LAST_EPOCH: i16 = i16::MAX - 1;

/// Topic `t`, with 100 partitions.
struct OneTopic;

impl Topics for OneTopic {
    fn by_name(&self, name: &str) -> Option<Topic> {
        (name == "t").then(|| Topic {
            name: "t".into(),
            id: TopicId([1; 16]),
            partition_count: 100,
        })
    }

    fn by_id(&self, _: TopicId) -> Option<Topic> {
        None
    }

    fn each_name(&self, each: &mut dyn FnMut(&str)) {
        each("t");
    }
}

struct Script {
    shard: TxnShard,
    now: Now,
    log: Vec<EncodedRecord>,
    markers: Vec<Completion>,
    last_id: i64,
    id: Str,
}

fn partition(index: i32) -> TopicPartition {
    TopicPartition::new(TopicName::new("t").expect("valid"), PartitionIndex(index))
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

impl Script {
    fn with(config: Config) -> Self {
        let now = Now { monotonic_ms: 0, time: TimestampMs(1_700_000_000_000) };
        let shard = TxnShard::new(config, Moment::now());
        Self { shard, now, log: Vec::new(), markers: Vec::new(), last_id: 0, id: "id".into() }
    }

    /// Producer 1 has the id at `epoch`.
    fn at(epoch: i16) -> Self {
        let mut script = Self::with(Config::default());
        assert_eq!(script.init(None), Ok(producer(1, 0)));
        let value = Some(Transaction { epoch: ProducerEpoch(epoch), ..script.stored() });
        script.log.push(Record { id: script.id.clone(), value }.encode());
        script.fail_over();
        script
    }

    /// As [`Self::at`], with an open transaction.
    fn open_at(epoch: i16) -> Self {
        let mut script = Self::at(epoch);
        script.add(producer(1, epoch), &[0]).expect("added");
        script
    }

    fn stored(&self) -> Transaction {
        self.shard.get(&self.id).expect("a known id").clone()
    }

    fn load(&self) -> TxnShard {
        let mut shard = TxnShard::new(self.shard.config, Moment::now());
        for EncodedRecord { key, value } in self.log.iter().cloned() {
            shard.replay(Entry::Record { transaction: None, key, value }).expect("well-formed");
        }
        shard
    }

    fn take(&mut self, output: Output<TxnShard>) -> Option<Response> {
        self.log.extend(output.records);
        self.markers.extend(output.effects);
        output.responses.into_iter().next().map(|(_, response)| response)
    }

    /// Another node loads the log, with its own monotonic clock.
    fn fail_over(&mut self) {
        self.shard = self.load();
        self.markers.clear();
        self.now.monotonic_ms += 1_000_000;
        self.shard.limit_ages(Some(self.now.time));
        let output = self.shard.loaded(self.now, &OneTopic);
        self.take(output);
    }

    fn send(&mut self, request: Request) -> Option<Response> {
        let output = self.shard.handle(self.now, &OneTopic, Ticket(1), request);
        let response = self.take(output);
        if self.log.len() < 50 {
            let loaded = self.load();
            assert_eq!(
                (loaded.get(&self.id), loaded.bytes),
                (self.shard.get(&self.id), self.shard.bytes)
            );
        }
        response
    }

    fn call(&mut self, operation: Operation) -> Result<Producer, E> {
        let mut fresh = None;
        loop {
            match self.send(Request::Id {
                id: self.id.clone(),
                operation: operation.clone(),
                fresh,
                sender: None,
            }) {
                Some(Response::Done(producer)) => return Ok(producer),
                Some(Response::Failed(error)) => return Err(error),
                Some(Response::NeedsProducerId) if fresh.is_none() => {
                    self.last_id += 1;
                    fresh = Some(ProducerId(self.last_id));
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn init(&mut self, held: Option<Producer>) -> Result<Producer, E> {
        self.call(Operation::Init { timeout_ms: TIMEOUT_MS, held })
    }

    fn add(&mut self, producer: Producer, indexes: &[i32]) -> Result<Producer, E> {
        let partitions = indexes.iter().copied().map(partition).collect();
        self.call(Operation::Add { producer, partitions })
    }

    fn end(&mut self, producer: Producer, commit: bool) -> Result<Producer, E> {
        self.call(Operation::End { producer, commit, bumps_epoch: true })
    }

    /// Completes the one transaction that has markers in flight, and returns them.
    fn mark(&mut self) -> Completion {
        let [completion] = std::mem::take(&mut self.markers).try_into().expect("one completion");
        let completion: Completion = completion;
        self.send(Request::MarkersWritten(completion.id.clone()));
        completion
    }

    /// Returns the number of records that each step wrote.
    fn advance(&mut self, by_ms: i64) -> Vec<usize> {
        self.now.monotonic_ms += by_ms;
        self.now.time.0 += by_ms;
        let mut batches = Vec::new();
        while self.shard.due_at_ms().is_some_and(|due_ms| due_ms <= self.now.monotonic_ms) {
            let output = self.shard.tick(self.now, &OneTopic);
            batches.push(output.records.len());
            self.take(output);
        }
        batches
    }
}

#[test]
fn scenario_05_version_2_ends_by_state_and_epoch() {
    let fenced = Err(E::ProducerFenced);
    let invalid = Err(E::InvalidTxnState);
    let same = Ok(producer(1, 5));
    let next = Ok(producer(1, 6));
    let completed = |commit| {
        let mut script = Script::open_at(4);
        script.end(producer(1, 4), commit).expect("ended");
        script.mark();
        script
    };
    let table: [(&dyn Fn() -> Script, _); 4] = [
        (&|| Script::at(5), [fenced, invalid, fenced, next]),
        (&|| Script::open_at(5), [fenced, next, fenced, next]),
        (&|| completed(true), [same, invalid, invalid, next]),
        (&|| completed(false), [invalid, invalid, same, next]),
    ];
    for (script, expected) in table {
        let requested = [(true, 4), (true, 5), (false, 4), (false, 5)];
        let got = requested.map(|(commit, epoch)| script().end(producer(1, epoch), commit));
        assert_eq!(got, expected, "{:?}", script().stored().state);
        assert_eq!(script().end(producer(1, 3), false), fenced);
    }
}

#[test]
fn scenario_07_a_version_1_end_in_prepare() {
    let mut script = Script::open_at(0);
    let mut end = |commit| {
        script.call(Operation::End { producer: producer(1, 0), commit, bumps_epoch: false })
    };
    assert_eq!(end(true), Ok(producer(1, 0)));
    assert_eq!((end(true), end(false)), (Err(E::ConcurrentTransactions), Err(E::InvalidTxnState)));
    assert_eq!(script.init(None), Err(E::ConcurrentTransactions));
    assert!(!script.mark().bumps_epoch);
}

#[test]
fn scenario_11_a_lost_fencing_record_uses_no_epoch() {
    let mut script = Script::open_at(0);
    for _ in 0..3 {
        assert_eq!(script.init(None), Err(E::ConcurrentTransactions));
        // The append failed, so the runtime loads the shard again.
        script.log.pop();
        script.fail_over();
    }
    for _ in 0..3 {
        assert_eq!(script.init(None), Err(E::ConcurrentTransactions));
    }
    assert_eq!(script.mark().producer, producer(1, 1));
    assert_eq!(script.init(None), Ok(producer(1, 2)));
}

#[test]
fn scenario_12_a_commit_at_the_last_epoch_rotates_the_id() {
    let last = producer(1, LAST_EPOCH);
    let next = producer(2, 0);
    let mut script = Script::open_at(LAST_EPOCH);
    assert_eq!(script.end(last, true), Ok(next));
    script.fail_over();
    assert_eq!(script.end(last, true), Err(E::ConcurrentTransactions));
    assert_eq!(script.add(next, &[0]), Err(E::ConcurrentTransactions));
    assert_eq!(script.mark().producer, producer(1, i16::MAX));
    assert_eq!(
        (script.end(last, true), script.end(last, false)),
        (Ok(next), Err(E::InvalidTxnState))
    );
    assert_eq!(script.add(next, &[0]), Ok(next));
    assert_eq!(script.end(last, true), Err(E::ProducerFenced));
}

#[test]
fn scenario_12_a_time_out_or_fencing_at_the_last_epoch_rotates_the_id() {
    let last = producer(1, LAST_EPOCH);
    let next = producer(2, 0);
    let recoveries: [fn(&mut Script, Producer) -> _; 2] =
        [|script, last| script.end(last, false), |script, last| script.init(Some(last))];
    for recover in recoveries {
        let mut script = Script::open_at(LAST_EPOCH);
        script.advance(TIMEOUT_MS.into());
        assert_eq!(script.mark().producer, producer(1, i16::MAX));
        assert_eq!(script.add(producer(1, i16::MAX), &[0]), Err(E::ProducerFenced));
        assert_eq!((recover(&mut script, last), recover(&mut script, last)), (Ok(next), Ok(next)));
    }
    let mut script = Script::open_at(LAST_EPOCH);
    assert_eq!(script.init(None), Err(E::ConcurrentTransactions));
    assert_eq!(script.mark().producer, producer(1, i16::MAX));
    assert_eq!((script.init(None), script.init(Some(last))), (Ok(next), Err(E::ProducerFenced)));
    assert_eq!(Script::at(LAST_EPOCH).init(Some(last)), Ok(next));
}

#[test]
fn scenario_14_an_old_completion_leaves_the_new_state_alone() {
    let mut script = Script::open_at(0);
    let next = script.end(producer(1, 0), true).expect("decided");
    let old = script.markers.clone();
    script.fail_over();
    assert_eq!([script.mark()], old[..]);
    script.add(next, &[1]).expect("the next transaction");
    let before = script.stored();
    let records = script.log.len();
    script.send(Request::MarkersWritten(old[0].id.clone()));
    assert_eq!((script.stored(), script.log.len()), (before, records));
}

#[test]
fn scenario_16_the_time_out_runs_from_the_start_across_a_failover() {
    let mut script = Script::open_at(0);
    script.advance(40_000);
    script.add(producer(1, 0), &[1]).expect("added");
    script.fail_over();
    assert!(script.advance(19_999).is_empty());
    script.advance(1);
    let Completion { commit, bumps_epoch, partitions, .. } = script.mark();
    assert_eq!((commit, bumps_epoch, partitions), (false, true, vec![partition(0), partition(1)]));
    script.fail_over();
    assert_eq!(script.init(Some(producer(1, 0))), Ok(producer(1, 1)));
}

#[test]
fn scenario_27_many_ids_expire_in_bounded_batches() {
    let mut script = Script::with(Config { expiration_ms: 1_000, ..Config::default() });
    for number in 0..1_001 {
        script.id = number.to_string().into();
        script.init(None).expect("created");
    }
    script.add(producer(1_001, 0), &[0]).expect("an open transaction does not expire");
    assert_eq!(script.advance(1_000), [256, 256, 256, 232]);
    assert_eq!((script.shard.ids.len(), script.load().ids.len()), (1, 1));
    script.id = "0".into();
    assert_eq!(script.add(producer(1, 0), &[0]), Err(E::InvalidProducerIdMapping));
}

#[test]
fn an_id_outlives_a_wrong_clock_and_a_shorter_expiration_than_another_nodes() {
    let mut script = Script::with(Config { expiration_ms: 1_000, ..Config::default() });
    script.init(None).expect("created");
    script.now.time.0 += 5_000;
    script.fail_over();
    script.shard.expiration_ms_min = None;
    assert_eq!(script.advance(0), [0], "the clock is ahead");
    script.now.time.0 -= 5_000;
    script.shard.expiration_ms_min = Some(3_000);
    assert_eq!(script.advance(2_999), [0]);
    assert_eq!(script.advance(1), [1]);
    assert!(script.shard.ids.is_empty());
}

#[test]
fn ids_and_partitions_are_bounded() {
    let mut script =
        Script::with(Config { partitions_max: 3, bytes_max: 500, ..Config::default() });
    let first = script.init(None).expect("created");
    assert_eq!(script.add(first, &[0, 1, 2, 3]), Err(E::PolicyViolation));
    assert_eq!(script.add(first, &[100]), Err(E::UnknownTopicOrPartition));
    assert_eq!(script.add(first, &[0, 1, 2, 2]), Ok(first));
    assert_eq!(script.add(first, &[3]), Err(E::PolicyViolation));
    script.id = "second".into();
    let second = script.init(None).expect("created");
    script.id = "third".into();
    assert_eq!(script.init(None), Err(E::PolicyViolation));
    script.id = "second".into();
    assert_eq!(script.add(second, &[0]), Ok(second), "known ids go on");
}

#[test]
fn records_have_kafkas_layout() {
    let mut script = Script::open_at(3);
    script
        .call(Operation::End { producer: producer(1, 3), commit: true, bumps_epoch: false })
        .expect("decided");
    let time = script.now.time.0.to_be_bytes();
    let head = [&1i64.to_be_bytes()[..], &[0, 3], &TIMEOUT_MS.to_be_bytes(), &[2]].concat();
    let flexible =
        [&[0, 1][..], &head, &[2, 2, b't', 2, 0, 0, 0, 0, 0], &time, &time, &[0]].concat();
    let key = Bytes::from_static(&[0, 0, 0, 2, b'i', b'd']);
    assert_eq!(
        script.log.last(),
        Some(&EncodedRecord { key: key.clone(), value: Some(flexible.into()) })
    );

    let topics = [0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0];
    let mut old = [&[0, 0][..], &head, &topics, &time, &time].concat();
    let decoded = Record::decode(key.clone(), Some(old.clone().into())).expect("version 0");
    assert_eq!(decoded.and_then(|record| record.value), Some(script.stored()));
    old[16] = 8;
    assert!(Record::decode(key, Some(old.into())).is_err(), "there is no state 8");
}

impl Script {
    /// Why the operation is refused on this connection, if it is.
    fn late(&mut self, connection: &Connection, operation: &Operation) -> Option<LateRequest> {
        let id = self.id.clone();
        let operation = operation.clone();
        let sender = Some(connection.sender());
        match self.send(Request::Id { id, operation, fresh: None, sender }) {
            Some(Response::Late(why)) => Some(why),
            _ => None,
        }
    }
}

#[test]
fn after_a_failover_an_old_connection_ends_a_transaction_only_by_asking_twice() {
    let add = Operation::Add { producer: producer(1, 0), partitions: vec![partition(1)] };
    let end = Operation::End { producer: producer(1, 0), commit: false, bumps_epoch: false };
    let old = Connection::default();
    let mut script = Script::open_at(0);
    script.fail_over();
    assert_eq!(script.late(&old, &add), Some(LateRequest::Unproven));
    assert_eq!(script.late(&old, &end), Some(LateRequest::Unproven), "pipelined, and no retry");
    assert_eq!(script.stored().state, State::Ongoing);
    assert_eq!(script.late(&old, &end), None);
    assert_eq!(script.stored().state, State::PrepareAbort);

    let mut script = Script::open_at(0);
    script.fail_over();
    assert_eq!(script.late(&Connection::default(), &add), None);
    assert_eq!(script.late(&old, &end), Some(LateRequest::Superseded));
}

#[test]
fn a_clock_that_may_be_ahead_times_no_transaction_out() {
    let mut script = Script::open_at(0);
    let earliest = TimestampMs(script.now.time.0 + 1_000);
    script.now.time.0 += 86_400_000;
    for (earliest, left_ms) in [(None, TIMEOUT_MS), (Some(earliest), TIMEOUT_MS - 1_000)] {
        script.shard = script.load();
        script.shard.limit_ages(earliest);
        drop(script.shard.loaded(script.now, &OneTopic));
        let due_at_ms = Some(script.now.monotonic_ms + i64::from(left_ms));
        assert_eq!(script.shard.due_at_ms(), due_at_ms);
        script.now.monotonic_ms += 500;
        script.add(producer(1, 0), &[left_ms % 7 + 1]).expect("added");
        assert_eq!(script.shard.due_at_ms(), due_at_ms, "another partition changes nothing");
    }
}
