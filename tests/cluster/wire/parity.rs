//! Error codes and versions that were confirmed against Kafka 4.4.

use crate::cluster::TestCluster;
use crate::compat::await_coordinator;
use crate::harness::{
    Client, TestNode, batch, eventually, fetch_request, patched, produce_request, row_of,
};
use purlin_base::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use purlin_base::protocol::messages::delete_groups::DeleteGroupsRequest;
use purlin_base::protocol::messages::delete_topics::DeleteTopicsRequest;
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::protocol::messages::fetch::FetchRequest;
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};
use purlin_base::protocol::messages::leave_group::{LeaveGroupRequest, LeavingMember};
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, PartitionIndex};

fn join_as_consumer(client: &mut Client, group: &str) {
    await_coordinator(client, group);
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "member".into(),
        instance_id: Some("instance".into()),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(Vec::new()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(client.call(&request, 1).error_code, ErrorCode::None);
}

fn delete_group(client: &mut Client, group: &str) -> ErrorCode {
    let request = DeleteGroupsRequest { groups_names: vec![group.into()], ..Default::default() };
    client.call(&request, 2).results[0].error_code
}

/// The response to a flexible request without a client id, after its correlation id.
fn call_raw(client: &mut Client, key: u8, version: u8, body: &[u8]) -> Vec<u8> {
    let frame = [&[0, key, 0, version, 0, 0, 0, 7, 0xff, 0xff, 0], body].concat();
    client.send_raw(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat());
    client.receive_frame().expect("a response")[4..].to_vec()
}

#[test]
fn an_operator_removes_a_member_of_the_consumer_protocol() {
    let mut client = Client::shared();
    join_as_consumer(&mut client, "removed");
    assert_eq!(delete_group(&mut client, "removed"), ErrorCode::NonEmptyGroup);
    let member = LeavingMember { group_instance_id: Some("instance".into()), ..Default::default() };
    let leave = LeaveGroupRequest {
        group_id: "removed".into(),
        members: vec![member],
        ..Default::default()
    };
    assert_eq!(client.call(&leave, 5).members[0].error_code, ErrorCode::None);
    assert_eq!(delete_group(&mut client, "removed"), ErrorCode::None);
}

#[test]
fn a_classic_member_cannot_join_a_consumer_group_without_migration() {
    let node = TestNode::start(&[("group.consumer.migration.policy", "disabled")]);
    let mut client = node.client();
    join_as_consumer(&mut client, "g");
    let metadata = b"\0\0\0\0\0\0\xff\xff\xff\xff"[..].into();
    let request = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupProtocol { name: "range".into(), metadata, ..Default::default() }],
        ..Default::default()
    };
    assert_eq!(client.call(&request, 3).error_code, ErrorCode::InconsistentGroupProtocol);
}

#[test]
fn delete_groups_version_3_explains_that_the_empty_name_is_not_found() {
    let mut client = Client::shared();
    eventually(|| {
        await_coordinator(&mut client, "any");
        (delete_group(&mut client, "") == ErrorCode::GroupIdNotFound).then_some(())
    });
    let message = ErrorCode::GroupIdNotFound.message().as_bytes();
    let expected =
        [&[0, 0, 0, 0, 0, 2, 1, 0, 69, message.len() as u8 + 1], message, &[0, 0]].concat();
    assert_eq!(call_raw(&mut client, 42, 3, &[2, 1, 0]), expected);
}

#[test]
fn api_versions_5_checks_the_cluster_and_the_node() {
    let mut client = Client::shared();
    let cluster = client.call(&DescribeClusterRequest::default(), 0).cluster_id;
    for (cluster, node, code) in [
        (None, -1, 0),
        (Some(&*cluster), 1, 0),
        (Some(&*cluster), 2, 129),
        (Some("other"), 1, 129),
        (Some(&*cluster), -1, 42),
        (None, 1_i32, 42),
    ] {
        let text = cluster.map_or(vec![0], |id| [&[id.len() as u8 + 1], id.as_bytes()].concat());
        let body = [&[2, b'a', 2, b'1'], &text[..], &node.to_be_bytes(), &[0]].concat();
        assert_eq!(call_raw(&mut client, 18, 5, &body)[..2], [0, code], "{cluster:?} {node}");
        if code == 129 {
            assert!(client.is_closed(), "{cluster:?} {node}");
            client = Client::shared();
        }
    }
}

#[test]
fn a_fetch_session_tells_a_deleted_topic_from_a_recreated_one() {
    let mut client = Client::shared();
    let topic = client.create("session", 1, &[]);
    let full = FetchRequest { session_epoch: 0, ..fetch_request(&topic, 0) };
    let ignored = vec![purlin_base::protocol::messages::fetch::ForgottenTopic {
        topic_id: full.topics[0].topic_id,
        partitions: vec![PartitionIndex(0)],
        ..Default::default()
    }];
    let opening = FetchRequest { forgotten_topics_data: ignored, ..full.clone() };
    let session_id = client.call(&opening, 13).session_id;
    let next = |session_epoch| FetchRequest {
        session_id,
        session_epoch,
        topics: Vec::new(),
        ..full.clone()
    };
    let delete = DeleteTopicsRequest {
        topic_names: vec![topic.name.clone()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    assert_eq!(client.call(&delete, 5).responses[0].error_code, ErrorCode::None);
    assert_eq!(row_of(&client.call(&next(1), 13)).error_code, ErrorCode::UnknownTopicOrPartition);
    client.create_named(&topic.name, 1, &[]);
    assert_eq!(row_of(&client.call(&next(2), 13)).error_code, ErrorCode::InconsistentTopicId);
    assert_eq!(row_of(&client.call(&full, 13)).error_code, ErrorCode::UnknownTopicId);
}

#[test]
fn an_internal_topic_cannot_be_added_to_a_transaction() {
    let mut client = Client::shared();
    await_coordinator(&mut client, "any");
    let topics =
        [client.create("added", 1, &[]).name, Str::from("__consumer_offsets")].map(|name| {
            AddPartitionsToTxnTopic {
                name,
                partitions: vec![PartitionIndex(0)],
                ..Default::default()
            }
        });
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "internal".into(),
        v3_and_below_topics: topics.into(),
        ..Default::default()
    };
    let topics = client.call(&request, 3).results_by_topic_v3_and_below;
    let codes: Vec<_> =
        topics.iter().map(|it| it.results_by_partition[0].partition_error_code).collect();
    assert_eq!(codes, [ErrorCode::OperationNotAttempted, ErrorCode::TopicAuthorizationFailed]);
}

#[test]
fn a_follower_lists_its_offsets_for_the_debugging_replica_id() {
    let cluster = TestCluster::start();
    let topic = cluster.known_topic(1, "debugging");
    let leader = cluster.leader_in_sync(1, &topic);
    eventually(|| {
        cluster.client(leader).produce(&topic, batch(&["a", "b"])).error_code.is_ok().then_some(())
    });
    let list = |node, replica_id, timestamp| {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics =
            vec![ListOffsetsTopic { name: topic.name.clone(), partitions, ..Default::default() }];
        let request =
            ListOffsetsRequest { replica_id: NodeId(replica_id), topics, ..Default::default() };
        let row = cluster.client(node).call(&request, 7).topics.remove(0).partitions.remove(0);
        (row.error_code, row.offset.0)
    };
    let follower = leader % 3 + 1;
    assert_eq!(list(follower, -1, -1).0, ErrorCode::NotLeaderOrFollower);
    assert_eq!(list(follower, -2, -1), list(leader, -1, -1));
    assert_eq!(list(follower, -2, -2), (ErrorCode::None, 0));
}

#[test]
fn a_restore_request_creates_a_bounded_number_of_segments() {
    let node = TestNode::start(&[]);
    let mut client = node.client();
    let topic = client.create("restored", 1, &[("purlin.restore", "snapshot")]);
    // Each batch spans the offsets of a whole segment.
    let wide = patched(&batch(&["a"]), 23, &(i32::MAX - 1).to_be_bytes());
    let mut restore = |count: i64| {
        let at =
            |index: i64| [&(index * i64::from(i32::MAX)).to_be_bytes()[..], &wide[8..]].concat();
        let records: Vec<u8> = (0..count).flat_map(at).collect();
        let mut request = produce_request(&topic, Some(records.into()), -1);
        request.unknown_tagged_fields.push(10_001, "snapshot".into());
        client.call(&request, 13).responses[0].partition_responses[0].error_code
    };
    assert_eq!(restore(2_000), ErrorCode::RecordListTooLarge);
    assert_eq!(restore(16), ErrorCode::None);
    let files = std::fs::read_dir(node.partition_dir(&topic)).expect("the partition").count();
    assert!(files < 100, "{files} files");
}
