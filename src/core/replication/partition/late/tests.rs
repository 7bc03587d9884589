//! The rules for writes, with connections that are numbers.

use super::LateRequest::*;
use super::*;
use crate::partition::late::writers::{TXN_WRITER_IDLE_MS, TXN_WRITERS_MAX};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence};

const PRODUCER: (ProducerId, ProducerEpoch) = (ProducerId(7), ProducerEpoch(1));
const ABORTED: LastTransaction = LastTransaction::Aborted { has_batches: true };
const OPEN: LastTransaction = LastTransaction::Open { opening: None };
/// The first write had sequence 3, and followed an abort.
const SUSPECT: LastTransaction = LastTransaction::Open { opening: Some(Sequence(3)) };
/// The contents of that write.
const STORED: u64 = 1;

fn write(opened: u64, sequence: Option<i32>) -> Write {
    let sender = Sender { opened: Moment(opened), confirmed: Moment(opened) };
    Write { sender, sequence: sequence.map(Sequence) }
}

impl TxnWriters {
    fn batch(
        &mut self,
        opened: u64,
        sequence: i32,
        contents: u64,
        last_transaction: LastTransaction,
    ) -> Result<(), LateRequest> {
        self.check(
            PRODUCER,
            write(opened, Some(sequence)),
            last_transaction,
            || contents != STORED,
            0,
        )
    }

    fn offsets(
        &mut self,
        opened: u64,
        contents: u64,
        last_transaction: LastTransaction,
    ) -> Result<(), LateRequest> {
        self.check(PRODUCER, write(opened, None), last_transaction, || contents != STORED, 0)
    }
}

#[test]
fn a_newer_connection_supersedes_an_older_one_within_an_epoch() {
    let mut writers = TxnWriters::default();
    assert_eq!(writers.batch(2, 0, 0, LastTransaction::Nothing), Ok(()));
    assert_eq!(writers.batch(1, 1, 0, OPEN), Err(Superseded));
    assert!(writers.is_superseded(PRODUCER, write(1, None).sender));
    assert_eq!(writers.batch(2, 1, 0, OPEN), Ok(()));
    for other in [(ProducerId(8), PRODUCER.1), (PRODUCER.0, ProducerEpoch(2))] {
        assert_eq!(
            writers.check(other, write(1, Some(0)), LastTransaction::Nothing, || true, 0),
            Ok(())
        );
    }
}

#[test]
fn ordinary_aborts_reconnects_and_leader_changes_cost_no_retry() {
    let mut writers = TxnWriters::since(Moment(5));
    assert_eq!(writers.batch(1, 3, 3, LastTransaction::Committed), Ok(()));
    assert_eq!(writers.batch(1, 4, 4, ABORTED), Ok(()));
    assert_eq!(writers.batch(6, 4, 4, OPEN), Ok(()), "a retry");
    assert_eq!(writers.batch(6, 5, 5, ABORTED), Ok(()));
    assert_eq!(writers.batch(7, 6, 6, OPEN), Ok(()), "the next batch");
}

#[test]
fn after_a_missing_write_an_old_connection_must_go_back_to_be_heard() {
    let mut writers = TxnWriters::default();
    writers.note_missing_write(PRODUCER, Moment(5), 0);
    for pipelined in 3..8 {
        assert_eq!(writers.batch(1, pipelined, 0, ABORTED), Err(Unproven));
    }
    assert_eq!(writers.batch(2, 3, 0, ABORTED), Err(Unproven), "a copy on the next connection");
    assert_eq!(writers.batch(2, 3, 0, ABORTED), Ok(()));

    writers.note_missing_write(PRODUCER, Moment(6), 0);
    let sender = Sender { opened: Moment(2), confirmed: Moment(7) };
    let confirmed = Write { sender, ..write(2, Some(4)) };
    assert_eq!(writers.check(PRODUCER, confirmed, ABORTED, || true, 0), Ok(()));
}

#[test]
fn a_new_leader_doubts_old_connections_where_sequences_do_not_help() {
    let led = || TxnWriters::since(Moment(5));
    assert_eq!(led().batch(1, 3, 0, ABORTED), Err(Unproven));
    assert_eq!(led().offsets(1, 0, LastTransaction::Committed), Err(Unproven));
    assert_eq!(led().offsets(1, 0, OPEN), Err(Unproven));
    assert_eq!(led().offsets(1, 0, LastTransaction::Nothing), Ok(()));
    assert_eq!(led().offsets(6, 0, ABORTED), Ok(()));
}

#[test]
fn sequences_restart_after_an_abort_only_when_the_batch_is_repeated() {
    let mut writers = TxnWriters::default();
    assert_eq!(writers.batch(9, 0, 0, ABORTED), Err(Unproven));
    assert_eq!(writers.batch(9, 0, 0, ABORTED), Ok(()));
}

#[test]
fn the_producers_own_write_contradicts_a_late_one_that_opened_its_transaction() {
    let mut batches = TxnWriters::default();
    let mut offsets = TxnWriters::default();
    assert_eq!((batches.batch(1, 3, 1, ABORTED), offsets.offsets(1, 1, ABORTED)), (Ok(()), Ok(())));
    assert_eq!(offsets.offsets(1, 2, SUSPECT), Ok(()), "a second commit");
    for _retry in 0..2 {
        assert_eq!(batches.batch(2, 3, 2, SUSPECT), Err(Contradicted));
        assert_eq!(offsets.offsets(2, 3, SUSPECT), Err(Contradicted));
    }
    assert_eq!(batches.batch(2, 4, 2, ABORTED), Ok(()), "the next transaction");
}

#[test]
fn a_new_leader_tells_the_producers_own_write_from_a_retry() {
    let led = || TxnWriters::since(Moment(5));
    assert_eq!(led().batch(6, 3, 2, SUSPECT), Err(Contradicted));
    assert_eq!(led().batch(6, 3, STORED, SUSPECT), Ok(()));
    assert_eq!(led().batch(6, 4, 2, SUSPECT), Ok(()), "the next batch");
    assert_eq!(led().offsets(6, 2, SUSPECT), Err(Contradicted));
    assert_eq!(led().offsets(6, 2, OPEN), Ok(()), "no abort came before");
    let mut writers = led();
    assert_eq!([STORED, 2].map(|contents| writers.offsets(6, contents, SUSPECT)), [Ok(()), Ok(())]);
}

#[test]
fn producers_are_bounded_and_idle_ones_dropped() {
    let mut writers = TxnWriters::default();
    let mut add = |id: usize, now_ms| {
        let producer = (ProducerId(id as i64), PRODUCER.1);
        let result =
            writers.check(producer, write(1, Some(0)), LastTransaction::Nothing, || true, now_ms);
        assert_eq!(result, Ok(()));
        writers.count()
    };
    assert!((0..2 * TXN_WRITERS_MAX).all(|id| add(id, 0) <= TXN_WRITERS_MAX));
    assert_eq!(add(usize::MAX, TXN_WRITER_IDLE_MS + 1), 1);
}
