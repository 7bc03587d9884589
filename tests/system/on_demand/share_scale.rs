//! A node at its limit of share-partitions, which takes a minute. `tests/tier scale` runs it.

use purlin_base::protocol::ErrorCode::UnknownServerError;
use purlin_base::protocol::messages::alter_share_group_offsets::AlterSharePartition;
use purlin_base::types::PartitionIndex;

use crate::common::msg;
use crate::common::share::*;
use crate::common::wire::{Client, eventually};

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
