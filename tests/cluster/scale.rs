//! More partitions than file descriptors, and other costs of many partitions.

use crate::common::cluster::Cluster;
use crate::common::direct::{self, Direct, PRODUCE_VERSION};
use crate::common::scale::{TIMEOUT, connect, creation, outnumber_descriptors, write_all};
use purlin_base::protocol::messages::create_topics::CreatableReplicaAssignment;
use purlin_base::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use purlin_base::protocol::messages::produce::PartitionProduceData;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, PartitionIndex};
use rustix::process::Signal;
use std::fs;
use std::time::Duration;

#[test]
#[ignore = "tests/tier long"]
fn partitions_outnumber_descriptors() {
    outnumber_descriptors(450, 400, 200);
}

#[test]
#[ignore = "tests/tier long"]
fn truncating_many_logs_does_not_rewrite_the_checkpoints_for_each() {
    const PARTITIONS: i32 = 100;
    let mut cluster = Cluster::start(3);
    let assignment = |index| CreatableReplicaAssignment {
        partition_index: PartitionIndex(index),
        broker_ids: vec![NodeId(2), NodeId(3)],
        ..Default::default()
    };
    // A long name makes the checkpoints stand out among the node's writes.
    let topic = "t".repeat(200);
    let mut request = creation(&[(&topic, -1)], false);
    request.topics[0].assignments = (0..PARTITIONS).map(assignment).collect();
    let mut leader = [connect(cluster.node(2))];
    leader[0].call(&request, 7).expect("a response");
    write_all(&mut leader, &topic, PARTITIONS, "key", "committed");

    cluster.node(3).signal(Signal::STOP);
    let mut request = direct::produce(&topic, 0, "uncommitted", 10_000);
    let row = request.topic_data[0].partition_data.remove(0);
    let row = |index| PartitionProduceData { index: PartitionIndex(index), ..row.clone() };
    request.topic_data[0].partition_data = (0..PARTITIONS).map(row).collect();
    request.acks = 1;
    // The follower's pending fetch may still receive the first.
    for _ in 0..3 {
        leader[0].call(&request, PRODUCE_VERSION).expect("a response");
        std::thread::sleep(Duration::from_millis(50));
    }
    cluster.node(2).kill_nine();
    cluster.node(3).signal(Signal::CONT);
    cluster.wait_until("node 2 does not lead", TIMEOUT, |view| {
        view.values().all(|one| one.leader != Some(2))
    });
    cluster.restart(2);
    cluster.wait_in_sync(TIMEOUT);
    let io = fs::read_to_string(format!("/proc/{}/io", cluster.node(2).pid())).expect("it runs");
    let written = io.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<u64>().ok());
    // One set of checkpoints has about 85 KB.
    assert!(written.expect("a count") < 4_000_000, "{written:?} bytes");
}

#[test]
#[ignore = "tests/tier long"]
fn creating_a_topic_does_not_wait_for_a_log_that_cannot_open() {
    let cluster = Cluster::start(1);
    let node = &cluster.nodes()[0];
    let obstacle = node.data().join("logs/t-1");
    fs::write(&obstacle, "not a directory").expect("written");
    // The request allows ten minutes.
    let mut client = Direct::connect(node.bootstrap(), Duration::from_secs(20)).expect("listens");
    let created = client.call(&creation(&[("t", 3)], false), 7).expect("a prompt response");
    assert_eq!(created.topics[0].error_code, ErrorCode::None);
    cluster.wait_for_output(&["cluster", "health"], "t-1");
    fs::remove_file(obstacle).expect("removed");
    write_all(&mut [client], "t", 3, "key", "value");
}

#[test]
#[ignore = "tests/tier long"]
fn a_topic_beyond_a_partition_limit_is_refused_on_first_use() {
    let cluster = Cluster::start_with(1, &["--set", "num.partitions=60000"]);
    let mut client = connect(&cluster.nodes()[0]);
    let topic = MetadataRequestTopic { name: Some(Str::from("auto")), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let topics = client.call(&request, 4).expect("a response").topics;
    assert_eq!(topics[0].error_code, ErrorCode::PolicyViolation);
}
