//! Transactions while coordinators, leaders and disks fail.

use bytes::Bytes;
use purlin_base::protocol::header::encode_request;
use purlin_base::protocol::messages::delete_topics::DeleteTopicsRequest;
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::protocol::{ErrorCode as E, Str};
use purlin_base::types::{NodeId, Offset, TopicId};

use super::session::{
    END_V1, END_V2, OK, PRODUCE_V1, PRODUCE_V2, Session, coordinator, settled, visible,
};
use crate::cluster::TestCluster;
use crate::harness::{
    Client, TestNode, Topic, batch, eventually, fresh_name, now, produce_request,
};

const STATE_TOPIC: &str = "__transaction_state";

/// The tagged field of DescribeCluster that carries a node's health report.
const REPORT_TAG: u32 = 10_000;

fn delete(client: &mut Client, topic: &str) {
    let request = DeleteTopicsRequest {
        topic_names: vec![topic.into()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    assert_eq!(client.call(&request, 4).responses[0].error_code, OK);
}

fn health(client: &mut Client) -> String {
    let mut request = DescribeClusterRequest::default();
    request.unknown_tagged_fields.push(REPORT_TAG, Bytes::new());
    let response = client.call(&request, 1);
    String::from_utf8_lossy(&response.unknown_tagged_fields.as_slice()[0].1).into_owned()
}

/// Leaves a commit in `PrepareCommit`: `blocked` refuses its marker until the coordinator's epoch
/// reaches `until_epoch`.
fn stall_commit(session: &mut Session, blocked: &Topic, until_epoch: i32) {
    assert_eq!(session.mark(blocked, until_epoch, 0), OK);
    session.begin(blocked, "stalled");
    assert_eq!(session.end(END_V2, true), OK);
}

#[test]
fn scenario_03_a_busy_coordinator_makes_producers_retry() {
    let (mut session, blocked) = Session::start();
    let topic = session.client.create("next", 1, &[]);
    stall_commit(&mut session, &blocked, i32::MAX);
    assert_eq!(session.write(&topic, PRODUCE_V1, 0, "next"), E::NotEnoughReplicas);
    assert_eq!(session.write(&topic, PRODUCE_V2, 0, "next"), E::ConcurrentTransactions);
    assert_eq!(session.fetch(&topic).high_watermark, Offset(0));
    delete(&mut session.client, &blocked.name);
    session.begin(&topic, "next");
}

#[test]
fn scenario_13_a_successor_resends_the_markers() {
    let mut node = TestNode::start(&[("transaction.state.log.num.partitions", "1")]);
    let (mut session, blocked) = Session::on(node.address(), 600_000);
    let done = session.client.create("done", 1, &[]);
    session.begin(&done, "marked twice");
    stall_commit(&mut session, &blocked, 1);
    eventually(|| (session.fetch(&done).last_stable_offset == Offset(2)).then_some(()));
    assert_eq!(session.describe().transaction_state, "PrepareCommit");
    assert!(session.read(&blocked).is_empty());

    node.restart();
    session.client = node.client();
    session.wait_for("CompleteCommit");
    assert_eq!(session.read(&blocked), ["stalled"]);
    assert_eq!(session.read(&done), ["marked twice"]);
    assert!(session.fetch(&done).last_stable_offset >= Offset(3), "the marker was sent again");
}

#[test]
fn scenario_16_a_transaction_survives_its_coordinator_and_leader() {
    let mut cluster = TestCluster::start();
    let topic = cluster.known_topic(1, "moved");
    let leader = cluster.leader_in_sync(1, &topic);
    let find =
        |cluster: &TestCluster, by, id: &Str| coordinator(&mut cluster.client(by), 1, id).node_id.0;
    // One id is coordinated by the leader, and one by another node.
    let mut sessions = [true, false].map(|is_local| {
        let wanted = |id: &Str| (find(&cluster, leader, id) == leader) == is_local;
        let id = eventually(|| Some(Str::from(fresh_name("id"))).filter(wanted));
        let session = Session::new(cluster.client(find(&cluster, leader, &id)), id, 600_000);
        session
            .through(cluster.client(leader))
            .begin(&topic, if is_local { "kept" } else { "dropped" });
        session
    });
    let state = Topic { name: STATE_TOPIC.into(), id: TopicId::ZERO };
    let partitions = cluster.metadata(leader, &state).topics.remove(0).partitions;
    assert!(partitions.iter().all(|partition| partition.replica_nodes.len() == 3));

    cluster.stop(leader);
    let survivor = leader % 3 + 1;
    for (session, commit) in sessions.iter_mut().zip([true, false]) {
        eventually(|| {
            let found = Some(find(&cluster, survivor, &session.id)).filter(|id| *id != leader)?;
            session.client = cluster.client(found);
            (session.describe().transaction_state == "Ongoing").then_some(())
        });
        session.finish(END_V2, commit);
    }
    // Followers serve read_committed too.
    for node in (1..=3).filter(|node| *node != leader) {
        assert_ne!(cluster.partition(node, &topic).leader_id, NodeId(leader));
        eventually(|| {
            let row = sessions[0].through(cluster.client(node)).fetch(&topic);
            (row.last_stable_offset >= Offset(4)).then_some(())
        });
        assert_eq!(visible(&mut cluster.client(node), &topic, true), ["kept"]);
    }
}

#[test]
fn scenario_17_a_marker_skips_a_deleted_topic() {
    let (mut session, topic) = Session::start();
    let doomed = session.client.create("doomed", 1, &[]);
    session.begin(&topic, "kept");
    session.begin(&doomed, "deleted");
    delete(&mut session.client, &doomed.name);
    session.finish(END_V2, true);
    assert_eq!(session.read(&topic), ["kept"]);
}

#[test]
fn scenario_17_and_21_a_failed_abort_index_write_is_retried_and_reuses_no_offset() {
    let mut node = TestNode::start(&[]);
    let (mut session, topic) = Session::on(node.address(), 600_000);
    session.begin(&topic, "aborted");
    let obstacle = node.partition_dir(&topic).join("00000000000000000000.txnindex");
    std::fs::create_dir(&obstacle).expect("a directory in place of the index");
    assert_eq!(session.end(END_V2, false), OK);
    eventually(|| (session.fetch(&topic).error_code != OK).then_some(()));
    assert_ne!(session.client.produce(&topic, batch(&["refused"])).error_code, OK);
    assert_eq!(session.describe().transaction_state, "PrepareAbort");

    std::fs::remove_dir(&obstacle).expect("removed");
    node.restart_after_failure();
    session.client = node.client();
    session.wait_for("CompleteAbort");
    let end = session.fetch(&topic).high_watermark;
    assert!(end >= Offset(2));
    assert_eq!(session.client.produce(&topic, batch(&["next"])).base_offset, end);
    assert_eq!(session.read(&topic), ["next"]);
}

#[test]
fn scenario_03_without_its_coordinator_a_transaction_hangs_and_health_names_it() {
    let node = TestNode::start(&[("transaction.max.timeout.ms", "1000")]);
    let (mut session, topic) = Session::on(node.address(), 1000);
    let other = session.client.create("other", 1, &[]);
    // The marker is refused, so the time-out cannot end the transaction.
    assert_eq!(session.mark(&topic, i32::MAX, 0), OK);
    assert!(!health(&mut session.client).contains("transaction_hanging"));
    session.begin(&topic, "hanging");
    delete(&mut session.client, STATE_TOPIC);
    assert_eq!(session.write(&other, PRODUCE_V1, 0, "unverified"), E::NotEnoughReplicas);

    let named = format!("{}-0 from offset 1 (producer {})", topic.name, session.producer.0);
    eventually(|| health(&mut session.client).contains(&named).then_some(()));
    eventually(|| health(&mut session.client).contains("transaction_hanging").then_some(()));
    assert_eq!(session.mark(&topic, i32::MAX, 0), OK);
    assert!(!health(&mut session.client).contains("transaction_hanging"));
    assert_eq!(session.fetch(&topic).last_stable_offset, Offset(3));
}

#[test]
fn a_malformed_record_fails_the_load_and_an_unknown_type_does_not() {
    let mut node = TestNode::start(&[("transaction.state.log.num.partitions", "1")]);
    let (mut session, _) = Session::on(node.address(), 600_000);
    let mut plant = |session: &mut Session, key: &[u8]| {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(now(), Some(key), Some(&[0, 1, 9]), &[]);
        let state = Topic { name: STATE_TOPIC.into(), id: TopicId::ZERO };
        let request = produce_request(&state, Some(builder.build()), -1);
        session
            .client
            .send_raw(&encode_request(&request, 9, 1, Some(&"__admin_client".into())).concat());
        let response = session.client.receive::<ProduceRequest>(9).1;
        assert_eq!(response.responses[0].partition_responses[0].error_code, OK);
        node.restart();
        session.client = node.client();
    };
    plant(&mut session, &[0, 99, 0, 1, b'x']);
    assert_eq!(settled(|| session.end(END_V1, true)), E::InvalidTxnState);

    plant(&mut session, &[0, 0, 0, 1, b'x']);
    let named = "__transaction_state-0 (malformed record at offset 2";
    eventually(|| health(&mut session.client).contains(named).then_some(()));
    eventually(|| health(&mut session.client).contains("coordinator_load_failed").then_some(()));
    assert_eq!(session.end(END_V1, true), E::CoordinatorLoadInProgress);
}

#[test]
fn a_lost_or_altered_abort_index_is_rebuilt() {
    let mut node = TestNode::start(&[("transaction.state.log.num.partitions", "1")]);
    let (mut session, topic) = Session::on(node.address(), 600_000);
    for (value, commit) in [("kept", true), ("aborted", false)] {
        session.begin(&topic, value);
        session.finish(END_V2, commit);
    }
    let index = node.partition_dir(&topic).join("00000000000000000000.txnindex");
    let intact = std::fs::read(&index).expect("an index");
    // The entry stays well-formed, but starts at the committed record.
    let mut altered = intact.clone();
    altered[17] = 0;
    for content in [None, Some(Vec::new()), Some(altered)] {
        node.restart_around(|| match content {
            Some(bytes) => std::fs::write(&index, bytes).expect("written"),
            None => std::fs::remove_file(&index).expect("removed"),
        });
        session.client = node.client();
        eventually(|| (session.fetch(&topic).last_stable_offset == Offset(4)).then_some(()));
        assert_eq!(session.read(&topic), ["kept"]);
        assert_eq!(std::fs::read(&index).expect("an index"), intact);
    }
}
