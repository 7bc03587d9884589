//! The limits on share-partitions and on their stored state, and the findings that report them.

use purlin::node::RunningNode;
use purlin::protocol::ErrorCode::UnknownServerError;
use purlin::protocol::messages::alter_share_group_offsets::AlterSharePartition;
use purlin::types::{Offset, PartitionIndex};

use super::support::*;
use crate::harness::{Client, eventually};

const ONE_SHARD: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "1"), ("share.coordinator.state.topic.num.partitions", "1")];

fn reports(node: &RunningNode, finding: &str) -> bool {
    http_get(node.admin_address(), "/healthz").contains(finding)
}

#[test]
fn health_reports_a_node_that_refuses_more_share_partitions() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(dir.path(), None, &ONE_SHARD);
    let connect = || Client::connect(node.kafka_address());
    let topic = connect().create("jobs", 200, &[]);
    let row = |index| AlterSharePartition {
        partition_index: PartitionIndex(index),
        ..Default::default()
    };
    assert!(!reports(&node, "share_partitions_exhausted"));
    let mut groups_names = Vec::new();
    for _ in 0..100 {
        let mut queue = Queue::on(connect(), topic.clone(), &[]);
        queue.reset((1..200).map(row).collect());
        groups_names.push(queue.group);
    }
    eventually(|| {
        std::thread::sleep(std::time::Duration::from_millis(250));
        reports(&node, "share_partitions_exhausted").then_some(())
    });
    let mut queue = Queue::on(connect(), topic, &[]);
    queue.fill(1, 1);
    let mut member = queue.member_on(connect());
    let request = member.fetch_request(1, 0);
    let refused = row_of(&member.call(&request));
    assert_eq!(refused.error_code, UnknownServerError);
    assert!(refused.error_message.expect("a message").contains("20000 share-partitions"));

    connect().call(&msg!(delete_groups::DeleteGroupsRequest { groups_names }), 2);
    eventually(|| (!reports(&node, "share_partitions_exhausted")).then_some(()));
    assert_eq!(member.fetch(1), [(0..1, 1)]);
    node.abandon();
}

#[test]
fn health_reports_state_that_cannot_be_stored() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(dir.path(), None, &ONE_SHARD);
    let connect = || Client::connect(node.kafka_address());
    let mut queue = Queue::on(connect(), connect().create("jobs", 1, &[]), &[]);
    queue.fill(1, 2);
    // As many ranges as a share-partition may have, in the way that a restore stores them.
    let mut full = AlterSharePartition::default();
    full.finished.resize_with(32_768, Default::default);
    for (at, range) in (10..).step_by(2).zip(&mut full.finished) {
        (range.first_offset, range.last_offset) = (Offset(at), Offset(at));
    }
    queue.reset(vec![full]);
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
