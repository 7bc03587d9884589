//! One share-partition through the changes and crashes of its leaders, on three nodes.

use purlin_base::protocol::ErrorCode::{
    CoordinatorNotAvailable, MessageTooLarge, NotLeaderOrFollower,
};
use purlin_base::protocol::records::{BatchBuilder, Compression, Header};
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_node::RunningNode;

use super::dead_letters::{COPY, ENABLED, TOPIC_NAME, expect_blocked, letters, sources};
use super::support::*;
use crate::common::msg;
use crate::harness::{Client, Topic, create_request, eventually, fetch_request, fresh_name, now};

struct Nodes {
    running: Vec<Option<RunningNode>>,
    _dirs: Vec<tempfile::TempDir>,
}

impl Nodes {
    fn start() -> Self {
        let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().expect("a directory")).collect();
        let settings = [
            ("offsets.topic.num.partitions", "1"),
            ("share.coordinator.state.topic.num.partitions", "1"),
            ("auto.leader.rebalance.enable", "false"),
        ];
        let mut running: Vec<Option<RunningNode>> = Vec::new();
        for dir in &dirs {
            let node = start(dir.path(), running.first().and_then(Option::as_ref), &settings);
            running.push(Some(node));
        }
        let nodes = Self { running, _dirs: dirs };
        let topic_name = "__cluster_metadata".into();
        let partitions = vec![Default::default()];
        let topics = vec![msg!(describe_quorum::TopicData { topic_name, partitions })];
        let request = msg!(describe_quorum::DescribeQuorumRequest { topics });
        eventually(|| {
            let response = nodes.client(1).call(&request, 0);
            (response.topics.first()?.partitions[0].current_voters.len() == 3).then_some(())
        });
        nodes
    }

    fn node(&self, id: usize) -> &RunningNode {
        self.running[id - 1].as_ref().expect("running")
    }

    fn client(&self, id: usize) -> Client {
        Client::connect(self.node(id).kafka_address())
    }

    fn crash(&mut self, id: usize) {
        self.running[id - 1].take().expect("running").abandon();
    }

    fn topic(&self, stem: &str, replicas: [i32; 3], configs: &[(&str, &str)]) -> Topic {
        let mut request = create_request(&fresh_name(stem), -1, configs);
        let broker_ids = replicas.map(NodeId).to_vec();
        request.topics[0].replication_factor = -1;
        request.topics[0].assignments =
            vec![msg!(create_topics::CreatableReplicaAssignment { broker_ids })];
        let row = self.client(1).call(&request, 7).topics.remove(0);
        assert_eq!(row.error_code, OK, "{row:?}");
        Topic { name: row.name, id: row.topic_id }
    }

    /// Makes the first of `replicas` the leader.
    fn elect(&self, topic: &Topic, replicas: [i32; 3]) {
        let (name, timeout_ms) = (topic.name.clone(), 30_000);
        let partitions = vec![msg!(alter_partition_reassignments::ReassignablePartition {
            replicas: Some(replicas.map(NodeId).to_vec())
        })];
        let topics =
            vec![msg!(alter_partition_reassignments::ReassignableTopic { name, partitions })];
        let reassign = msg!(alter_partition_reassignments::AlterPartitionReassignmentsRequest {
            topics,
            timeout_ms
        });
        assert_eq!(self.client(1).call(&reassign, 0).responses[0].partitions[0].error_code, OK);
        let topic_partitions = Some(vec![msg!(elect_leaders::TopicPartitions {
            topic: topic.name.clone(),
            partitions: vec![PartitionIndex(0)],
        })]);
        let elect = msg!(elect_leaders::ElectLeadersRequest { topic_partitions, timeout_ms });
        eventually(|| {
            self.client(1).call(&elect, 2);
            self.leads(replicas[0] as usize, topic).then_some(())
        });
    }

    /// Followers do not serve this version of Fetch.
    fn leads(&self, id: usize, topic: &Topic) -> bool {
        let response = self.client(id).call(&fetch_request(topic, 0), 10);
        response.responses[0].partitions[0].error_code == OK
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.running.drain(..).flatten().for_each(RunningNode::abandon);
    }
}

/// Fetches from a node once it leads.
fn first_fetch(member: &mut Member, records: i32) -> Got {
    eventually(|| {
        let request = member.fetch_request(records, LONG_MS);
        let response = member.call(&request);
        (row_of(&response).error_code == OK).then(|| got(&response))
    })
}

/// Scenarios 8, 9, 10 and 21 share a cluster.
#[test]
fn scenario_09_10_21_08_accepts_and_dead_letters_survive_their_leaders() {
    let mut nodes = Nodes::start();
    let topic = nodes.topic("jobs", [2, 3, 1], &[]);
    let dead = nodes.topic("dlq.jobs", [1, 2, 3], &[ENABLED, ("max.message.bytes", "1000")]);
    let mut queue = Queue { client: nodes.client(1), group: "workers".into(), topic };
    queue.configure(&[(TOPIC_NAME, &dead.name), COPY]);
    queue.client = Client::connect(queue.coordinator());
    queue.seek(0);
    let mut batch = BatchBuilder::new(Compression::None);
    for _ in 0..12 {
        batch.append(now(), None, Some(&[0; 9]), &[]);
    }
    eventually(|| nodes.leads(2, &queue.topic).then_some(()));
    assert_eq!(nodes.client(2).produce(&queue.topic, batch.build()).error_code, OK);

    // 9: a deposed leader refuses acknowledgements, and names its successor.
    let mut ann = queue.member_on(nodes.client(2));
    assert_eq!(first_fetch(&mut ann, 10), [(0..10, 1)]);
    assert_eq!(ann.try_ack(&[acks(2..4, &[ACCEPT]), acks(8..9, &[RELEASE])]), OK);
    nodes.elect(&queue.topic, [3, 2, 1]);

    // 10: the new leader fills the holes of the batch.
    let [mut bob, mut cat] = [(); 2].map(|()| queue.member_on(nodes.client(3)));
    assert_eq!(first_fetch(&mut bob, 3), [(0..2, 1), (4..5, 1)]);
    assert_eq!(cat.fetch(5), [(5..8, 1), (8..9, 2), (9..10, 1)]);
    let late = ann.ack_request(&[acks(0..2, &[ACCEPT])]);
    assert_eq!(ann.send(&late).error_code, NotLeaderOrFollower);
    eventually(|| {
        let late = ann.ack_request(&[acks(0..2, &[ACCEPT])]);
        (ann.send(&late).current_leader.leader_id == NodeId(3)).then_some(())
    });

    // 21: offset 5 stays in Archiving, because its letter is refused. The letter for 6 is
    // written. The one for 7 is put there by the test, like a write whose response was lost.
    bob.ack(0..2, ACCEPT);
    cat.ack(6..7, REJECT);
    queue.expect_metric(nodes.node(3).admin_address(), "dead_letters_total", 1);
    // The partition's leader applies a limit a moment after the metadata has it.
    let limit = |bytes, is_refused| {
        configure(&mut nodes.client(1), 2, &dead.name, &[("max.message.bytes", bytes)]);
        // It is malformed, so it is never stored.
        let probe = crate::harness::patched(&keyed(Compression::None, &[""; 20]), 57, &[0; 4]);
        eventually(|| {
            ((nodes.client(1).produce(&dead, probe.clone()).error_code == MessageTooLarge)
                == is_refused)
                .then_some(())
        });
    };
    limit("100", true);
    cat.ack(5..6, REJECT);
    expect_blocked(nodes.node(3).admin_address(), &queue, "max.message.bytes");
    configure(&mut nodes.client(3), 2, &dead.name, &[(ENABLED.0, "false")]);
    expect_blocked(nodes.node(3).admin_address(), &queue, ENABLED.0);
    cat.ack(7..8, REJECT);
    limit("1000", false);
    let mut letter = letters(&mut nodes.client(1), &dead).remove(0);
    let is_offset = |header: &&mut Header| header.key == "__dlq.errors.offset";
    letter.headers.iter_mut().find(is_offset).expect("an offset").value = Some("7".into());
    let mut unconfirmed = BatchBuilder::new(Compression::None);
    unconfirmed.append(now(), None, None, &letter.headers);
    assert_eq!(nodes.client(1).produce(&dead, unconfirmed.build()).error_code, OK);
    bob.ack(4..5, ACCEPT);
    nodes.crash(3);

    // No member is connected to the new leader.
    let admin = nodes.node(2).admin_address();
    expect_blocked(admin, &queue, ENABLED.0);
    configure(&mut nodes.client(2), 2, &dead.name, &[ENABLED, ("max.message.bytes", "9000")]);
    queue.expect_metric(admin, "dead_letters_total", 2);
    assert_eq!(sources(&letters(&mut nodes.client(1), &dead)), [6, 7, 5]);

    // 9: no confirmed accept returns.
    let mut dan = queue.member_on(nodes.client(2));
    assert_eq!(first_fetch(&mut dan, 99), [(8..9, 2), (9..12, 1)]);

    // 8: without a majority the state cannot be written, and the records stay locked.
    nodes.crash(1);
    assert_eq!(dan.try_ack(&[acks(8..12, &[ACCEPT])]), CoordinatorNotAvailable);
    queue.expect_metric(admin, "in_flight_records", 4);
}
