//! A consumer with a rack reads from a follower only while that keeps up.

use crate::common::cluster::Cluster;
use crate::common::direct::Direct;
use crate::common::wait::eventually;
use crate::common::wire::{Topic, fetch_request, row_of};
use crate::common::{Node, NodeLocation, scratch};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::{FetchRequest, PartitionData};
use purlin_base::types::{NodeId, TopicId};

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);
const VERSION: i16 = 12;
const RATE: &str = "follower.replication.throttled.rate";

/// A fetch from the follower's rack that does not wait.
fn near(offset: i64) -> FetchRequest {
    let topic = Topic { name: "t".into(), id: TopicId::ZERO };
    FetchRequest { rack_id: "b".into(), max_wait_ms: 0, ..fetch_request(&topic, offset) }
}

fn send_request(connection: &mut Direct, request: &FetchRequest) -> PartitionData {
    row_of(&connection.call(request, VERSION).expect("a response"))
}

fn has_records(row: &PartitionData) -> bool {
    row.records.as_ref().is_some_and(|records| !records.is_empty())
}

#[track_caller]
fn assert_sent_back(row: &PartitionData) {
    assert_eq!((row.error_code, row.preferred_read_replica), (ErrorCode::None, LEADER));
    assert!(!has_records(row));
}

/// Waits until the leader offers the follower, and that serves. Returns the connection with the offer.
fn wait_for_offer(cluster: &mut Cluster) -> Direct {
    let mut follower = cluster.node(2).direct();
    eventually("the follower serves", || {
        has_records(&send_request(&mut follower, &near(0))).then_some(())
    });
    let mut leader = cluster.node(1).direct();
    eventually("an offer", || {
        (send_request(&mut leader, &near(0)).preferred_read_replica == FOLLOWER).then_some(())
    });
    leader
}

#[test]
#[ignore = "tests/tier long"]
fn a_follower_in_maintenance_or_out_of_sync_sends_its_consumers_to_the_leader() {
    let folder = scratch("nearby-");
    let first = Cluster::start(1);
    let seed = first.nodes()[0].ready().rpc.clone();
    let location = NodeLocation::loopback(&folder.path().join("2"));
    let rack = vec!["--rack".to_owned(), "b".to_owned()];
    let mut cluster = first.with(Node::at(location).flags(rack).start(&["join", "--seed", &seed]));
    cluster.fill("t", &[1, 2]);

    // The leader cannot know why a consumer has come back, so it serves it.
    let mut returned = wait_for_offer(&mut cluster);
    assert!(has_records(&send_request(&mut returned, &near(0))));

    // An idle partition keeps its consumer. The long poll continues a session, and names nothing.
    let mut parked = cluster.node(2).direct();
    let opening = FetchRequest { session_epoch: 0, ..near(3) };
    let opened = parked.call(&opening, VERSION).expect("a response");
    let idle = row_of(&opened);
    assert_eq!((idle.error_code, idle.preferred_read_replica), (ErrorCode::None, NodeId::NONE));
    let poll = FetchRequest {
        session_id: opened.session_id,
        session_epoch: 1,
        topics: Vec::new(),
        min_bytes: 1,
        max_wait_ms: 300_000,
        ..near(3)
    };
    parked.send(&poll, VERSION).expect("sent");
    cluster.output("node maintenance 2");
    assert_sent_back(&row_of(&parked.receive::<FetchRequest>(VERSION).expect("the poll ends")));
    assert!(
        has_records(&send_request(&mut cluster.node(1).direct(), &near(0))),
        "nothing is offered"
    );
    assert!(has_records(&parked.fetch("t", 0)), "a consumer without a rack misses nothing");
    cluster.output("node maintenance 2 --undo");
    wait_for_offer(&mut cluster);

    // At this rate, the follower runs but stays out of the ISR, as it does with a full disk.
    cluster.output(&format!("cluster config set {RATE}=1000"));
    assert!(cluster.node(2).terminate().success());
    let mut writer = cluster.node(1).direct();
    let value = "x".repeat(500_000);
    for _ in 0..24 {
        eventually("a write", || writer.write("t", &value).ok());
    }
    cluster.restart(2);
    let mut behind = cluster.node(2).direct();
    let debugging = FetchRequest { replica_id: NodeId(-2), rack_id: "".into(), ..near(0) };
    eventually("the replica is open", || {
        has_records(&send_request(&mut behind, &debugging)).then_some(())
    });
    assert_sent_back(&send_request(&mut behind, &near(0)));
    assert_eq!(behind.fetch("t", 0).error_code, ErrorCode::NotLeaderOrFollower);
    assert!(
        has_records(&send_request(&mut cluster.node(1).direct(), &near(0))),
        "nothing is offered"
    );
    cluster.output(&format!("cluster config unset {RATE}"));
    wait_for_offer(&mut cluster);
}
