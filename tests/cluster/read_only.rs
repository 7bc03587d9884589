//! Reads without a quorum.

use crate::common::cluster::{Cluster, metric};
use crate::common::commands::{finish, purlin_at};
use crate::common::direct::Direct;
use crate::common::shell::{Guard, Output};
use crate::common::survivor::RECORDS;
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, send_signal, try_http_get};
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use purlin_base::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition,
};
use purlin_base::protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, Offset};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

const WARNING: &str = "newer records may exist";

fn run(node: &Node, line: &str) -> Output {
    finish(&mut purlin_at(node.bootstrap(), &line.split(' ').collect::<Vec<_>>()))
}

fn json_of(node: &Node, line: &str) -> Value {
    serde_json::from_slice(&run(node, &format!("{line} -o json")).stdout).expect("JSON")
}

/// Checks the output of `consume --exit-at-end`, and returns whether it warned.
#[track_caller]
fn consume(node: &Node, arguments: &str, expected: &str) -> bool {
    let output = run(node, &format!("consume {arguments} --exit-at-end"));
    assert_eq!((output.code, &*output.text()), (0, expected), "{}", output.all());
    output.all().contains(WARNING)
}

fn partition(connection: &mut Direct, topic: &str) -> MetadataResponsePartition {
    let request = MetadataRequest { topics: None, ..Default::default() };
    let topics = connection.call(&request, 12).expect("a response").topics;
    let found = topics.iter().find(|one| one.name.as_deref() == Some(topic));
    found.expect("the topic is known").partitions[0].clone()
}

fn list_offset(connection: &mut Direct, topic: &str, timestamp: i64) -> (ErrorCode, Offset) {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topic = ListOffsetsTopic { name: Str::from(topic), partitions, ..Default::default() };
    let request =
        ListOffsetsRequest { replica_id: NodeId::NONE, topics: vec![topic], ..Default::default() };
    let row = connection.call(&request, 7).expect("a response").topics[0].partitions[0].clone();
    (row.error_code, row.offset)
}

/// Waits until the newest high watermarks of `count` partitions are in the node's file.
fn wait_for_recorded(node: &Node, count: usize, offset: i64) {
    eventually("recorded high watermarks", || {
        let bytes = std::fs::read(node.data().join("logs/high-watermarks")).ok()?;
        let rows =
            bytes.as_chunks::<36>().0.iter().filter(|row| row[20..28] == offset.to_le_bytes());
        (rows.count() == count).then_some(())
    });
}

fn terminate(process: &mut Guard) {
    send_signal(process.0.id(), Signal::TERM);
    let status = eventually("the exit", || process.0.try_wait().expect("a child"));
    assert!(status.success(), "{status}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_survivor_of_three_serves_what_it_holds_and_says_so() {
    let mut cluster = Cluster::start(3);
    let topics =
        [("led", &[3, 1][..]), ("lost", &[1, 2]), ("followed", &[2, 3]), ("all", &[1, 2, 3])];
    for (topic, replicas) in topics {
        cluster.fill(topic, replicas);
    }
    cluster.output("consume all --group billing --exit-at-end");
    cluster.wait_in_sync(LIMIT);
    let mut established = cluster.node(3).direct();
    let epoch = partition(&mut established, "led").leader_epoch;
    cluster.kill_together(&[1, 2]);
    let node = &*cluster.node(3);
    // Started before read-only mode begins.
    consume(node, "followed", RECORDS);
    node.wait_for_metric("purlin_read_only", 1);
    for topic in ["led", "followed", "all"] {
        assert!(consume(node, topic, RECORDS), "no warning for {topic}");
        assert_eq!(node.direct().write(topic, "x"), Err(ErrorCode::NotLeaderOrFollower));
    }
    assert_eq!(established.write("led", "x"), Err(ErrorCode::NotLeaderOrFollower));
    let refusal = run(node, "topic delete-records all --before 1").all();
    assert!(refusal.contains("no records were deleted: that needs a controller"), "{refusal}");
    consume(node, "all --offset -1", "three\n");
    consume(node, "all --offset 1 --isolation-level read_uncommitted", "two\nthree\n");
    consume(node, "all --offset @0", RECORDS);

    let mut client = node.direct();
    let offered = partition(&mut client, "led");
    assert_eq!((offered.leader_id, offered.leader_epoch), (NodeId(3), epoch));
    assert_ne!(partition(&mut client, "lost").leader_id, NodeId(3));
    assert_eq!(list_offset(&mut client, "led", -2), (ErrorCode::None, Offset(0)));
    assert_eq!(client.fetch("led", 3).error_code, ErrorCode::None, "the end can be found");
    for timestamp in [-1, i64::MAX] {
        let (code, _) = list_offset(&mut node.direct(), "led", timestamp);
        assert_eq!(code, ErrorCode::OffsetNotAvailable, "{timestamp}");
    }
    let partitions = vec![OffsetForLeaderPartition { leader_epoch: epoch, ..Default::default() }];
    let topic = OffsetForLeaderTopic { topic: Str::from("led"), partitions, ..Default::default() };
    let request = OffsetForLeaderEpochRequest { topics: vec![topic], ..Default::default() };
    let ended = client.call(&request, 4).expect("a response").topics[0].partitions[0].clone();
    assert_eq!((ended.error_code, ended.end_offset), (ErrorCode::None, Offset(i64::MAX)));
    for group in ["billing", "a", "b", "c"] {
        let request = FindCoordinatorRequest { key: Str::from(group), ..Default::default() };
        assert_ne!(client.call(&request, 3).expect("a response").node_id, NodeId(3));
    }
    // A client beyond the end is referred to the other replica, and may come back.
    assert_eq!(client.fetch("led", 4).error_code, ErrorCode::NotLeaderOrFollower);
    assert_eq!(partition(&mut client, "led").leader_id, NodeId(1));
    assert_eq!(partition(&mut node.direct(), "led").leader_id, NodeId(3), "others are not");
    eventually("the referral's end", || {
        (partition(&mut client, "led").leader_id == NodeId(3)).then_some(())
    });

    let admin = &node.ready().admin;
    assert_eq!(metric(admin, "purlin_ready"), Some(0));
    assert_eq!(metric(admin, "purlin_brokers_alive"), Some(1));
    let nodes = eventually("the state in node list", || {
        Some(json_of(node, "node list")).filter(|nodes| nodes[2]["state"] == "read-only")
    });
    let column = |key: &str| -> Value { (0..3).map(|row| nodes[row][key].clone()).collect() };
    assert!(!column("state").to_string().contains("active"), "{nodes}");
    assert_eq!(column("controller"), json!([false, false, false]));
    let health = json_of(node, "cluster health");
    assert_eq!((&health["status"], &health["controller"]), (&json!("impaired"), &Value::Null));
    let lists =
        |key: &str, name: &str| health[key].as_array().expect("a list").contains(&json!(name));
    assert!(lists("read_only", "followed-0") && lists("leader_unreachable", "lost-0"), "{health}");
    assert!(health["works"][1].as_str().expect("text").contains("acks=all: 0 of"), "{health}");

    std::thread::scope(|scope| {
        for node in &mut cluster.nodes_mut()[..2] {
            scope.spawn(|| node.restart());
        }
    });
    cluster.wait_in_sync(LIMIT);
    cluster.node(3).wait_for_metric("purlin_ready", 1);
    cluster.produce("led", "four\n");
    assert!(!consume(cluster.node(3), "led", &format!("{RECORDS}four\n")));
}

#[test]
#[ignore = "tests/tier long"]
fn a_new_client_is_not_sent_to_a_frozen_leader() {
    // The long session leaves seconds between the first doubt and read-only mode.
    let mut cluster = Cluster::start_with(2, &["--set", "broker.session.timeout.ms=2000"]);
    cluster.fill("t", &[1, 2]);
    cluster.node(1).signal(Signal::STOP);
    let node = &*cluster.node(2);
    eventually("a client that connects before read-only mode, and gets the survivor", || {
        let mut client = node.direct();
        let was_read_only = metric(&node.ready().admin, "purlin_read_only") == Some(1);
        let leader = partition(&mut client, "t").leader_id;
        assert!(!was_read_only, "every client before read-only mode was sent to the frozen node");
        (leader == NodeId(2)).then_some(())
    });
    assert!(consume(node, "t", RECORDS));
}

/// The majority may have a new leader after one session, and read-only mode starts after two.
#[test]
#[ignore = "tests/tier long"]
fn a_leader_whose_session_may_have_ended_withholds_its_latest_offset() {
    let mut cluster = Cluster::start_with(3, &["--set", "broker.session.timeout.ms=2000"]);
    cluster.fill("t", &[1, 2, 3]);
    let mut client = cluster.node(1).direct();
    assert_eq!(list_offset(&mut client, "t", -1), (ErrorCode::None, Offset(3)));
    cluster.kill_together(&[2, 3]);
    std::thread::sleep(Duration::from_secs(2));
    let (code, _) = list_offset(&mut client, "t", -1);
    assert!(code.is_retriable(), "{code:?}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_stopping_node_ends_its_handover_when_the_quorum_is_lost() {
    let mut cluster = Cluster::start(3);
    cluster.fill("t", &[1, 2, 3]);
    cluster.kill_together(&[2, 3]);
    let node = cluster.node(1);
    assert!(node.terminate().success());
    let log = node.log();
    assert!(log.contains("stopped cleanly") && !log.contains("did not take over"), "{log}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_restarts_alone_serves_reads_and_waits_for_its_quorum() {
    let mut cluster = Cluster::start(3);
    cluster.fill("led", &[3, 1]);
    cluster.fill("followed", &[2, 1, 3]);
    wait_for_recorded(cluster.node(3), 2, 3);
    cluster.kill_together(&[1, 2, 3]);
    let node = &*cluster.node(3);
    let admin = node.ready().admin.clone();

    let mut process = node.spawn_again(&["--set", "purlin.reads.without.quorum.enable=false"]);
    let first = eventually("the admin port", || try_http_get(&admin, "/readyz").ok());
    assert!(first.0 == 503 && first.1.starts_with("starting: "), "{first:?}");
    node.wait_for_metric("purlin_health_finding{code=\"no_controller\"}", 1);
    node.wait_for_code("not_serving");
    assert_eq!(node.admin_get("/livez").0, 200);
    assert!(node.admin_get("/readyz").1.contains("waiting for the quorum"));
    eventually("the voters' names", || {
        node.admin_get("/readyz").1.contains("voters (node 1, node 2, node 3)").then_some(())
    });
    let mut client = Direct::connect(node.bootstrap(), Duration::from_millis(500)).expect("bound");
    assert!(client.call(&MetadataRequest::default(), 12).is_err(), "reads are turned off");
    terminate(&mut process);

    // Stopping in read-only mode loses nothing that the next start needs.
    process = node.spawn_again(&[]);
    node.wait_for_metric("purlin_read_only", 1);
    node.wait_for_code("read_only");
    assert!(consume(node, "led", RECORDS));
    terminate(&mut process);
    process = node.spawn_again(&[]);
    node.wait_for_metric("purlin_read_only", 1);
    assert!(consume(node, "led followed", &RECORDS.repeat(2)));
    assert_eq!(node.admin_get("/readyz").0, 503);

    std::thread::scope(|scope| {
        for node in &mut cluster.nodes_mut()[..2] {
            scope.spawn(|| node.restart());
        }
    });
    cluster.wait_healthy();
    for topic in ["led", "followed"] {
        cluster.produce(topic, "four\n");
        assert!(!consume(cluster.node(3), topic, &format!("{RECORDS}four\n")));
    }
    terminate(&mut process);
}

#[test]
#[ignore = "tests/tier long"]
fn either_node_of_two_serves_reads_before_and_after_a_restart() {
    let both = |survivor: i32, lost: i32| {
        let mut cluster = Cluster::start(2);
        cluster.fill("led", &[survivor, lost]);
        cluster.fill("followed", &[lost, survivor]);
        wait_for_recorded(cluster.node(survivor), 2, 3);
        cluster.kill_together(&[lost]);
        let node = cluster.node(survivor);
        consume(node, "led followed", &RECORDS.repeat(2));
        node.kill_nine();
        let _process = node.spawn_again(&[]);
        // The voter has its quorum, but its election waits for the other replica.
        node.wait_for_metric(if survivor == 1 { "purlin_ready" } else { "purlin_read_only" }, 1);
        assert!(consume(node, "led followed", &RECORDS.repeat(2)));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| both(1, 2));
        both(2, 1);
    });
}

#[test]
#[ignore = "tests/tier long"]
fn clients_leave_an_isolated_node_for_the_majority() {
    // Node 1 is the only voter of two nodes, so cutting the link leaves the majority with it.
    // A longer session keeps a busy machine from fencing it.
    let (mut cluster, links) =
        Cluster::builder(2).args(&["--set", "broker.session.timeout.ms=3000"]).start_linked();
    cluster.fill("t", &[2, 1]);
    cluster.output("topic alter t --config min.insync.replicas=1");
    cluster.wait_in_sync(LIMIT);
    links.set_round_trip(LIMIT * 10);
    cluster.node(2).wait_for_metric("purlin_read_only", 1);
    let majority = cluster.node(1).bootstrap().to_owned();
    cluster.wait_until_at(&majority, "a new leader", LIMIT, |view| {
        view.values().all(|partition| partition.isr == [1])
    });
    let mut writer = cluster.node(1).direct();
    eventually("a write on the majority", || writer.write("t", "four").ok());

    let node = &*cluster.node(2);
    // The search for the majority has a time limit, which a busy machine may miss.
    let read = eventually("a read without a warning", || {
        let read = run(node, "consume t --exit-at-end");
        (read.success && !read.all().contains(WARNING)).then_some(read)
    });
    // A write that was retried may be there twice.
    assert!(read.text().starts_with(&format!("{RECORDS}four\n")), "{}", read.all());
    let mut client = node.direct();
    let at_end = client.fetch("t", 3);
    assert_eq!((at_end.error_code, at_end.high_watermark), (ErrorCode::None, Offset(3)));
    let code = eventually("a referral", || {
        Some(client.fetch("t", 3).error_code).filter(|code| code.is_err())
    });
    assert_eq!(code, ErrorCode::NotLeaderOrFollower);
    assert_eq!(partition(&mut client, "t").leader_id, NodeId(1));
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_restarts_alone_does_not_vouch_for_its_metadata() {
    let mut cluster = Cluster::start(2);
    cluster.fill("t", &[2, 1]);
    cluster.kill_together(&[1, 2]);
    let node = &*cluster.node(2);
    let _restarted = node.spawn_again(&[]);
    node.wait_for_metric("purlin_read_only", 1);
    let name = Some("newer".into());
    let topics = Some(vec![MetadataRequestTopic { name, ..Default::default() }]);
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let response = node.direct().call(&request, 12).expect("a response");
    assert_eq!(response.topics[0].error_code, ErrorCode::LeaderNotAvailable);
    let described = run(node, "topic describe t");
    assert!(described.all().contains("may be outdated"), "{}", described.all());
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_with_outdated_metadata_gives_no_backup() {
    let mut cluster = Cluster::start(3);
    cluster.node(3).terminate();
    cluster.fill_with("t", &[1, 2], "kept\n");
    cluster.kill_together(&[1, 2]);
    let _running = cluster.node(3).spawn_again(&[]);
    eventually("read-only mode", || (run(cluster.node(3), "topic list").code == 0).then_some(()));
    let folder = crate::common::scratch("backup-");
    let target = folder.path().join("backup");
    let output =
        run(cluster.node(3), &format!("cluster backup {} --retry-timeout 1", target.display()));
    assert!(output.code == 1 && output.all().contains("no quorum"), "{}", output.all());
}
