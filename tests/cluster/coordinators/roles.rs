//! A node that the metadata names for a role holds a request until it has taken that role.

use super::{
    GROUP, OK, TRANSACTION, call, commit, coordinator, find_request, init_request, settled, start,
};
use crate::common::cluster::Cluster;
use crate::common::direct::Direct;
use crate::common::msg;
use crate::common::wait::{LIMIT, eventually};
use crate::common::wire::create_request;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{LeaderEpoch, NodeId, PartitionIndex};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// How long a node holds requests, from when it begins to take the role.
const HOLD: Duration = Duration::from_secs(2);

/// Keeps node 1 from taking any role: it opens the new topic `t`, and finds a pipe there.
struct Stall {
    pipe: PathBuf,
    began: Instant,
    _creator: Direct,
}

impl Stall {
    fn begin(cluster: &mut Cluster) -> Self {
        let folder = cluster.node(1).data().join("logs/t-0");
        std::fs::create_dir_all(&folder).expect("a folder");
        let pipe = folder.join("partition.metadata");
        assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo").success());
        let mut request = create_request("t", -1, &[]);
        let broker_ids = vec![NodeId(1)];
        request.topics[0].replication_factor = -1;
        request.topics[0].assignments =
            vec![msg!(create_topics::CreatableReplicaAssignment { broker_ids })];
        let began = Instant::now();
        let mut creator = cluster.node(1).direct();
        creator.send(&request, 7).expect("sent");
        until_named(&mut cluster.node(1).direct(), "t");
        Self { pipe, began, _creator: creator }
    }

    fn end(&self) {
        drop(std::fs::File::options().write(true).open(&self.pipe).expect("the pipe"));
    }
}

fn until_named(node: &mut Direct, name: &str) {
    let request = msg!(metadata::MetadataRequest { topics: None });
    eventually(name, || {
        let mut topics = call(node, &request, 12).topics.into_iter();
        topics.find(|topic| topic.name.as_deref() == Some(name)).map(drop)
    })
}

type SendRequest = fn(&mut Direct) -> ErrorCode;

const REQUESTS: [(&str, SendRequest); 9] = [
    ("OffsetCommit", |node| commit(node, "g", 0, LeaderEpoch::NONE)),
    ("InitProducerId", |node| call(node, &init_request(), 4).error_code),
    ("ShareGroupHeartbeat", |node| {
        let request = msg!(share_group_heartbeat::ShareGroupHeartbeatRequest {
            group_id: "queue".into(),
            member_id: "m".into(),
            subscribed_topic_names: Some(vec!["absent".into()])
        });
        call(node, &request, 1).error_code
    }),
    ("Produce", |node| node.write("t", "one").err().unwrap_or(OK)),
    ("Fetch", |node| node.fetch("t", 0).error_code),
    ("ListOffsets", |node| {
        let partitions = vec![msg!(list_offsets::ListOffsetsPartition { timestamp: -2 })];
        let topics = vec![msg!(list_offsets::ListOffsetsTopic { name: "t".into(), partitions })];
        let request = msg!(list_offsets::ListOffsetsRequest { topics });
        call(node, &request, 7).topics[0].partitions[0].error_code
    }),
    ("OffsetForLeaderEpoch", |node| {
        let topics = vec![msg!(offset_for_leader_epoch::OffsetForLeaderTopic {
            topic: "t".into(),
            partitions: vec![Default::default()]
        })];
        let request = msg!(offset_for_leader_epoch::OffsetForLeaderEpochRequest { topics });
        call(node, &request, 4).topics[0].partitions[0].error_code
    }),
    ("DeleteRecords", |node| {
        let partitions = vec![Default::default()];
        let topics =
            vec![msg!(delete_records::DeleteRecordsTopic { name: "t".into(), partitions })];
        let request = msg!(delete_records::DeleteRecordsRequest { topics, timeout_ms: 30_000 });
        call(node, &request, 2).topics[0].partitions[0].error_code
    }),
    ("DescribeProducers", |node| {
        let partition_indexes = vec![PartitionIndex(0)];
        let topic = msg!(describe_producers::TopicRequest { name: "t".into(), partition_indexes });
        let request = msg!(describe_producers::DescribeProducersRequest { topics: vec![topic] });
        call(node, &request, 0).topics[0].partitions[0].error_code
    }),
];

/// Has the node create a coordinator's topic. A second connection then gets the node named.
fn name_coordinator(cluster: &mut Cluster, key_type: i8, topic: &str) -> Direct {
    let mut first = cluster.node(1).direct();
    first.send(&find_request(key_type), 2).expect("sent");
    let mut second = cluster.node(1).direct();
    until_named(&mut second, topic);
    assert_eq!(coordinator(&mut second, key_type), 1);
    first
}

#[test]
#[ignore = "tests/tier long"]
fn a_named_node_serves_the_requests_that_come_before_it_has_taken_the_role() {
    let mut cluster = start(1);
    let stall = Stall::begin(&mut cluster);
    let _groups = name_coordinator(&mut cluster, GROUP, "__consumer_offsets");
    let _transactions = name_coordinator(&mut cluster, TRANSACTION, "__transaction_state");
    let began = stall.began;
    let querying = REQUESTS.map(|(api, send_request)| {
        let mut node = cluster.node(1).direct();
        std::thread::spawn(move || (api, send_request(&mut node), began.elapsed()))
    });
    std::thread::sleep(HOLD / 10);
    stall.end();
    let mut responses = querying.map(|thread| thread.join().expect("a response")).to_vec();
    println!("{responses:?}");
    // On a starved machine the hold may run out.
    responses.retain(|(_, code, after)| code.is_err() && !(*after >= HOLD && code.is_retriable()));
    assert_eq!(responses, []);
}

#[test]
#[ignore = "tests/tier long"]
fn a_hold_ends_and_a_coordinator_then_says_that_it_is_loading() {
    let mut cluster = start(1);
    let stall = Stall::begin(&mut cluster);
    let _groups = name_coordinator(&mut cluster, GROUP, "__consumer_offsets");
    let mut node = cluster.node(1).direct();
    let began = Instant::now();
    for _ in 0..20 {
        let code = commit(&mut node, "g", 0, LeaderEpoch::NONE);
        assert_eq!(code, ErrorCode::CoordinatorLoadInProgress);
    }
    assert!(began.elapsed() < 10 * HOLD, "the holds add up");
    stall.end();
    assert_eq!(settled(|| commit(&mut node, "g", 0, LeaderEpoch::NONE)), OK);
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_is_behind_holds_nothing_for_the_roles_of_others_or_those_that_it_has() {
    // A hold would last until `HOLD` in every attempt, which a starved machine does not.
    let is_prompt = |_| {
        let mut cluster = start(2);
        cluster.fill_with("own", &[1, 2], "");
        cluster.fill_with("other", &[2, 1], "");
        cluster.wait_in_sync(LIMIT);
        let stall = Stall::begin(&mut cluster);
        let mut node = cluster.node(1).direct();
        let responses = (node.write("other", "one"), node.fetch("own", 0).error_code);
        responses == (Err(ErrorCode::NotLeaderOrFollower), OK) && stall.began.elapsed() < HOLD
    };
    assert!((0..5).any(is_prompt));
}

/// The controller applies a change half a round trip before the other node.
#[test]
#[ignore = "tests/tier long"]
fn a_coordinator_that_another_node_names_knows_of_its_role() {
    const FIND_WAIT: Duration = Duration::from_millis(250);
    let (mut cluster, links) =
        Cluster::builder(2).args(&["--set=offsets.topic.num.partitions=2"]).start_linked();
    cluster.fill_with("t", &[1, 2], "");
    let [mut first, mut second, mut named] = [1, 1, 2].map(|id| cluster.node(id).direct());
    links.set_round_trip(FIND_WAIT / 2);
    let began = Instant::now();
    first.send(&find_request(GROUP), 2).expect("sent");
    until_named(&mut second, "__consumer_offsets");
    let coordinator_keys = vec!["a".into(), "b".into()];
    let request = msg!(find_coordinator::FindCoordinatorRequest { coordinator_keys });
    let requested_at = Instant::now();
    let found = call(&mut second, &request, 4).coordinators;
    let has_given_up = requested_at.elapsed() >= FIND_WAIT;
    let group = found.iter().find(|row| row.node_id == NodeId(2)).expect("each node leads a shard");
    let code = commit(&mut named, &group.key, 0, LeaderEpoch::NONE);
    assert!(code.is_ok() || has_given_up || began.elapsed() >= HOLD, "{code}");
}
