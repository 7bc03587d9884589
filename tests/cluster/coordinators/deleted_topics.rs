//! A commit with a leader epoch of a deleted topic is stored as it was sent, or refused.

use super::{GROUP, OK, Producer, commit, committed, coordinator, settled, start};
use crate::common::cluster::Cluster;
use crate::common::direct::Direct;
use crate::common::scratch;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::LeaderEpoch;

/// The epoch of the second topic of a name. Epoch 0 would prove nothing.
const OLD: LeaderEpoch = LeaderEpoch(1);

fn with_old_topic() -> (Cluster, Direct) {
    let mut cluster = start(1);
    cluster.output("topic create t -p 1");
    cluster.output("topic delete t --yes");
    cluster.fill_with("t", &[1], &"record\n".repeat(100));
    let mut node = cluster.node(1).direct();
    coordinator(&mut node, GROUP);
    (cluster, node)
}

#[test]
#[ignore = "tests/tier long"]
fn saved_offsets_hold_in_a_restored_topic_up_to_its_end() {
    let (cluster, mut node) = with_old_topic();
    let backup = scratch("backup-");
    cluster.output(&format!("cluster backup {}", backup.path().display()));
    cluster.output("topic delete t --yes");
    cluster.output(&format!("cluster restore {} -t t", backup.path().display()));
    for (offset, expected) in
        [(90, (OK, 90)), (100, (OK, 100)), (101, (ErrorCode::FencedLeaderEpoch, 100))]
    {
        let code = settled(|| commit(&mut node, "g", offset, OLD));
        assert_eq!((code, committed(&mut node, "g", 0)), expected);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_position_in_a_deleted_topic_is_refused_and_its_group_skips_nothing() {
    let (mut cluster, mut node) = with_old_topic();
    cluster.output("topic delete t --yes");
    cluster.output("topic create t -p 1");
    let mut producer = Producer::new(&mut cluster, 3);
    let commits = [(90, OLD, 0), (7, OLD.next(), 7), (90, OLD, 7), (90, LeaderEpoch::NONE, 90)];
    for (offset, epoch, stored) in commits {
        let expected = |refusal| (if offset == stored { OK } else { refusal }, stored);
        let code = settled(|| commit(&mut node, "plain", offset, epoch));
        assert_eq!(
            (code, committed(&mut node, "plain", 0)),
            expected(ErrorCode::FencedLeaderEpoch)
        );

        producer.add_group();
        let code = settled(|| producer.send_once(&mut node, 0, offset, epoch));
        producer.end(code.is_ok());
        assert_eq!((code, committed(&mut node, "g", 0)), expected(ErrorCode::IllegalGeneration));
    }
}
