//! Pipelined batches of an idempotent producer around a full disk.

use super::*;
use crate::types::mutant::Planted;

/// A partition that has rejected sequence 0 of a producer, and has free space again.
fn after_a_rejection() -> impl Fn(i32) -> Result<i64, Error> {
    let fixture = Fixture::led();
    let disk = fixture.disk.clone();
    let send = move |sequence| {
        let appended = fixture.partition.append(batch(Some((7, sequence)), &["v"]), Acks::All);
        appended.map(|done| done.base_offset.0)
    };
    disk.set_capacity(1);
    assert!(is_full(&send(0)));
    disk.set_capacity(1 << 40);
    send
}

fn is_full(result: &Result<i64, Error>) -> bool {
    matches!(result, Err(Error::Append(AppendError::DiskFull(_))))
}

#[test]
fn batches_behind_a_rejected_one_wait_for_its_retry() {
    let send = after_a_rejection();
    assert!(is_full(&send(1)) && is_full(&send(2)));
    assert_eq!([0, 1, 2].map(|sequence| send(sequence).unwrap()), [0, 1, 2]);

    Planted::RejectionForgotten.with(|| {
        let send = after_a_rejection();
        assert_eq!(send(1).unwrap(), 0);
        assert!(matches!(send(0), Err(Error::Append(AppendError::OutOfOrderSequence(_)))));
    });
}

#[test]
fn a_producer_that_drops_the_rejected_batch_is_not_held_for_ever() {
    let send = after_a_rejection();
    assert!((0..20).any(|_| send(1).is_ok()));
}
