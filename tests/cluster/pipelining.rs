//! Idempotent producers that keep running while leaders and clusters change.

use crate::common::Node;
use crate::common::cluster::Cluster;
use crate::common::direct::{self, Direct};
use crate::common::wait::eventually;
use crate::recovery::{restore, snapshot};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};

fn send(node: &mut Direct, topic: &str, id: ProducerId, sequence: i32) -> Result<i64, ErrorCode> {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(TimestampMs(crate::common::now_ms()), None, Some(b"value"), &[]);
    batch.set_producer(id, ProducerEpoch(0), Sequence(sequence));
    let mut request = direct::produce(topic, 0, "", 30_000);
    request.topic_data[0].partition_data[0].records = Some(batch.build());
    node.send(&request, direct::PRODUCE_VERSION).expect("sent");
    node.receive_produced().expect("a response")
}

fn new_producer(node: &Node) -> ProducerId {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let response = node.direct().call(&request, 2).expect("a response");
    assert_eq!(response.error_code, ErrorCode::None);
    response.producer_id
}

/// Node 2 rejects the batch `first`, and then comes to lead: as a follower, and as a new replica.
fn becomes_leader_after(first: i32) {
    let mut cluster = Cluster::start(2);
    let id = new_producer(cluster.node(1));
    for (topic, replicas) in [("follows", &[1, 2][..]), ("arrives", &[1])] {
        cluster.fill_with(topic, replicas, "before\n");
        let [mut old, mut new] = [1, 2].map(|node| cluster.node(node).direct());
        (0..first).for_each(|sequence| assert!(send(&mut old, topic, id, sequence).is_ok()));
        assert!(send(&mut new, topic, id, first).is_err_and(ErrorCode::is_retriable));
        cluster.output(&format!("partition reassign {topic}:0 --to 2"));
        let last = eventually("the new leader", || new.write(topic, "between").ok());
        for later in first + 1..first + 3 {
            let result = send(&mut new, topic, id, later);
            assert!(result.is_err_and(ErrorCode::is_retriable), "{topic}: {result:?}");
        }
        for (sequence, offset) in (first..first + 3).zip(last + 1..) {
            assert_eq!(send(&mut new, topic, id, sequence), Ok(offset));
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_new_leader_gives_a_pipelining_producer_no_reason_to_change_its_epoch() {
    becomes_leader_after(2);
}

// CI has this in `batches_behind_a_rejected_one_wait_for_its_retry` and
// `a_new_leader_gives_a_pipelining_producer_no_reason_to_change_its_epoch`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_new_leader_takes_a_new_producers_batches_in_order() {
    becomes_leader_after(0);
}

/// librdkafka can write to a new leader before it has queued what the old one rejected.
#[test]
#[ignore = "tests/tier long"]
fn a_new_leader_waits_for_a_batch_that_only_the_old_one_saw() {
    let mut cluster = Cluster::start(2);
    let id = new_producer(cluster.node(1));
    cluster.fill_with("t", &[1, 2], "before\n");
    let [mut old, mut new] = [1, 2].map(|node| cluster.node(node).direct());
    let out_of_order = Err(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!([0, 2].map(|sequence| send(&mut old, "t", id, sequence)), [Ok(1), out_of_order]);
    cluster.output("node drain 1");
    let last = eventually("the new leader", || new.write("t", "between").ok());
    let mut write = |sequence| send(&mut new, "t", id, sequence).map(|offset| offset - last);
    assert_eq!(
        [1, 3, 2, 3].map(&mut write),
        [Ok(1), Err(ErrorCode::NotEnoughReplicas), Ok(2), Ok(3)]
    );
    assert!((0..20).any(|_| write(5) == out_of_order), "a real gap is reported in the end");
    assert_eq!([4, 5].map(&mut write), [Ok(4), Ok(5)]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_new_leader_waits_for_a_first_batch_that_only_the_old_one_saw() {
    let mut cluster = Cluster::start(2);
    let [young, expired] = [(); 2].map(|()| new_producer(cluster.node(1)));
    cluster.fill_with("t", &[1, 2], "before\n");
    let mut new = cluster.node(2).direct();
    cluster.output("node drain 1");
    let last = eventually("the new leader", || new.write("t", "between").ok());
    let mut write = |id, sequence| send(&mut new, "t", id, sequence).map(|offset| offset - last);
    let held = Err(ErrorCode::NotEnoughReplicas);
    assert_eq!([1, 0, 1].map(|sequence| write(young, sequence)), [held, Ok(1), Ok(2)]);
    assert_eq!([7; 3].map(|sequence| write(expired, sequence)), [held, held, Ok(3)]);
}

/// A node without a quorum presents itself as the leader, and rejects what it is then sent.
#[test]
#[ignore = "tests/tier long"]
fn a_leader_waits_for_a_batch_that_an_isolated_node_may_have_rejected() {
    let mut cluster = Cluster::start(3);
    let id = new_producer(cluster.node(1));
    cluster.fill_with("t", &[1, 2, 3], "before\n");
    let mut leader = cluster.node(1).direct();
    cluster.node(3).kill_nine();
    assert_eq!(send(&mut leader, "t", id, 0), Ok(1));
    let written = [2, 1, 2].map(|sequence| send(&mut leader, "t", id, sequence));
    assert_eq!(written, [Err(ErrorCode::NotEnoughReplicas), Ok(2), Ok(3)]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_producer_that_outlives_its_cluster_is_no_duplicate_of_a_new_one() {
    let of_another_cluster = new_producer(&Node::init(&[]));
    let mut cluster = Cluster::start(1);
    cluster.fill_with("t", &[1], "before\n");
    let node = cluster.node(1);
    assert_eq!(send(&mut node.direct(), "t", of_another_cluster, 0), Ok(1));

    node.terminate();
    let copy = snapshot(node);
    node.restart();
    let survivor = new_producer(node);
    node.terminate();
    restore(&copy, node.data());
    node.restart();
    let offsets = [new_producer(node), survivor].map(|id| send(&mut node.direct(), "t", id, 0));
    assert_eq!(offsets, [Ok(2), Ok(3)]);
}
