//! The limit on stored share state, and the finding that reports it.

use purlin_base::protocol::ErrorCode::UnknownServerError;
use purlin_base::protocol::messages::alter_share_group_offsets::AlterSharePartition;
use purlin_base::types::Offset;

use super::support::*;
use crate::harness::{Client, eventually};

#[test]
fn health_reports_state_that_cannot_be_stored() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(dir.path(), None, &ONE_SHARD);
    let connect = || Client::connect(node.kafka_address());
    let mut queue = Queue::on(connect(), connect().create("jobs", 1, &[]), &[]);
    queue.fill(1, 2);
    // As many ranges as a share-partition may have, in the way that a restore stores them.
    for first in (10..).step_by(200_000).take(32) {
        let mut part = AlterSharePartition::default();
        part.unknown_tagged_fields.push(10_401, Default::default());
        part.finished.resize_with(100_000, Default::default);
        for (at, range) in (first..).step_by(2).zip(&mut part.finished) {
            (range.first_offset, range.last_offset) = (Offset(at), Offset(at));
        }
        queue.reset(vec![part]);
    }
    let mut member = queue.member_on(connect());
    assert_eq!(member.fetch(9), [(0..2, 1)]);
    assert!(!reports(&node, "share_state_full"));
    assert_eq!(member.try_ack(&[acks(1..2, &[ACCEPT])]), UnknownServerError);
    eventually(|| reports(&node, "share_state_full").then_some(()));
    // A change that adds no range still succeeds.
    member.ack(0..2, ACCEPT);
    queue.expect_progress(2, 0);
    node.abandon();
}
