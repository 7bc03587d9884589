//! The transaction after an abort takes all of its own offsets, and none of the aborted one's.

use super::{GROUP, OK, Producer, committed, coordinator, settled, start};
use crate::common::cluster::Cluster;
use crate::common::direct::Direct;
use crate::common::wait::LIMIT;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::LeaderEpoch;

impl Producer {
    fn send(&mut self, node: &mut Direct, partition: i32, offset: i64) -> ErrorCode {
        self.add_group();
        settled(|| self.send_once(node, partition, offset, LeaderEpoch::NONE))
    }

    /// Aborts a transaction that has offsets, and opens the next.
    fn abort_with_offsets(&mut self, node: &mut Direct) {
        assert_eq!(self.send(node, 0, 1), OK);
        self.end(false);
        self.add_group();
    }
}

/// Connects to the group's coordinator, which is first moved to the other node if `moves`.
fn connect(cluster: &mut Cluster, moves: bool) -> Direct {
    let mut id = coordinator(&mut cluster.node(1).direct(), GROUP);
    if moves {
        cluster.wait_in_sync(LIMIT);
        cluster.output(&format!("partition reassign __consumer_offsets:0 --to {},{id}", 3 - id));
        cluster.elect_preferred(LIMIT);
        id = 3 - id;
    }
    cluster.node(id).direct()
}

#[test]
#[ignore = "tests/tier long"]
fn two_commits_after_an_abort_survive_a_move_or_a_reconnect_and_a_late_one_does_not() {
    let mut cluster = start(2);
    cluster.create_topic("t", 2, 2, &[]);
    let mut producer = Producer::new(&mut cluster, 3);
    let mut node = connect(&mut cluster, false);
    for (moves, offset) in [(true, 10), (false, 20)] {
        producer.abort_with_offsets(&mut node);
        assert_eq!(producer.send(&mut node, 0, offset), OK);
        node = connect(&mut cluster, moves);
        assert_eq!(producer.send(&mut node, 1, offset), OK);
        producer.end(true);
        assert_eq!([0, 1].map(|partition| committed(&mut node, "g", partition)), [offset; 2]);

        // Nobody reads the response to a late request, so nobody repeats it.
        producer.abort_with_offsets(&mut node);
        let late = producer.send_once(&mut node, 0, 99, LeaderEpoch::NONE);
        assert_eq!(late, ErrorCode::CoordinatorLoadInProgress);
        node = connect(&mut cluster, moves);
        assert_eq!(producer.send(&mut node, 1, offset + 1), OK);
        producer.end(true);
        let stored = [0, 1].map(|partition| committed(&mut node, "g", partition));
        assert_eq!(stored, [offset, offset + 1]);
    }
    producer.add_group();
    let next = producer.send_once(&mut node, 0, 30, LeaderEpoch::NONE);
    assert_eq!(next, OK, "a commit costs the next transaction no retry");
}

/// KafkaJS passes a request for a retry to the application.
#[test]
#[ignore = "tests/tier long"]
fn a_client_that_repeats_nothing_cannot_commit_a_late_offset() {
    let mut cluster = start(1);
    cluster.create_topic("t", 2, 1, &[]);
    let mut producer = Producer::new(&mut cluster, 1);
    let mut old = connect(&mut cluster, false);
    producer.abort_with_offsets(&mut old);
    assert_eq!(producer.send_once(&mut old, 0, 99, LeaderEpoch::NONE), OK);
    let mut new = connect(&mut cluster, false);
    assert_eq!(producer.send(&mut new, 1, 10), ErrorCode::IllegalGeneration);
}
