//! Pipelined batches of an idempotent producer around a retriable error.

use super::super::rejected::{ProducerBatch, RejectedBatches, Topic};
use super::*;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::ErrorCode::*;
use purlin_base::types::mutant::Mutant;

struct Pipeline(Fixture, RejectedBatches);

fn sent(sequence: i32) -> ProducerBatch {
    let batch = batch(Some((7, sequence)), &["v"]);
    ProducerBatch::of(
        &Topic::Id(TopicId([1; 16])),
        PartitionIndex(0),
        &purlin_base::protocol::records::BatchHeader::parse(&batch).unwrap(),
    )
    .unwrap()
}

impl Pipeline {
    /// The batches before `sequence` are stored, and that one has failed with `code`.
    fn after(sequence: i32, code: ErrorCode) -> Self {
        let this = Self(Fixture::led(), RejectedBatches::default());
        (0..sequence).for_each(|earlier| assert!(this.send(earlier).is_ok()));
        assert_eq!(this.1.failed(&sent(sequence), code), code);
        this
    }

    fn append(&self, sequence: i32) -> Option<i64> {
        Some(
            self.0
                .partition
                .append(batch(Some((7, sequence)), &["v"]), Acks::All)
                .ok()?
                .base_offset
                .0,
        )
    }

    fn send(&self, sequence: i32) -> Result<i64, ErrorCode> {
        let sent = sent(sequence);
        let offset = self.1.admits(&sent, &self.0.partition).then(|| self.append(sequence));
        offset
            .flatten()
            .inspect(|_| self.1.appended(&sent))
            .ok_or_else(|| self.1.failed(&sent, OutOfOrderSequenceNumber))
    }
}

#[test]
fn batches_behind_a_rejected_one_wait_for_its_retry() {
    for (code, behind) in [
        (KafkaStorageError, KafkaStorageError),
        (NotLeaderOrFollower, NotLeaderOrFollower),
        (UnknownTopicId, NotEnoughReplicas),
        (RequestTimedOut, NotEnoughReplicas),
    ] {
        for first in [0, 3] {
            let pipeline = Pipeline::after(first, code);
            (first + 1..30).for_each(|later| assert_eq!(pipeline.send(later), Err(behind)));
            (first..30).for_each(|retry| assert_eq!(pipeline.send(retry), Ok(retry.into())));
            assert_eq!(pipeline.send(31), Err(OutOfOrderSequenceNumber));
        }
    }

    Mutant::RejectionForgotten.with(|| {
        let pipeline = Pipeline::after(0, KafkaStorageError);
        assert_eq!(
            [1, 0].map(|sequence| pipeline.send(sequence)),
            [Ok(0), Err(OutOfOrderSequenceNumber)]
        );
    });
}

#[test]
fn a_producer_that_drops_the_rejected_batch_is_not_held_for_ever() {
    let pipeline = Pipeline::after(0, KafkaStorageError);
    let mut rounds = (0..20).flat_map(|_| 1..=4);
    assert_eq!(rounds.find(|sequence| pipeline.send(*sequence).is_ok()), Some(1));
    let pipeline = Pipeline::after(0, KafkaStorageError);
    assert_eq!((1..200).find(|sequence| pipeline.send(*sequence).is_ok()), Some(101));
    assert_eq!(Pipeline::after(1, MessageTooLarge).send(2), Err(OutOfOrderSequenceNumber));
}

#[test]
fn a_batch_that_another_leader_took_holds_nothing_back() {
    let pipeline = Pipeline::after(0, NotLeaderOrFollower);
    assert_eq!((pipeline.append(0), pipeline.send(1)), (Some(0), Ok(1)));
}
