//! Names and records that a principal may not see stay hidden on indirect paths too.

use std::collections::BTreeSet;
use std::fmt::Debug;

use purlin_base::protocol::Request;
use purlin_base::protocol::messages::fetch::FetchRequest;
use purlin_base::types::{PartitionIndex, TopicId};

use super::*;
use crate::common::msg;
use crate::harness::{Topic, batch, create_request, fetch_request, produce_request, row_of};

const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

/// Repeats a request until a coordinator that is loading has answered without an error.
fn until_ok<R: Request<Response: Debug>>(
    client: &mut Client,
    request: &R,
    version: i16,
) -> R::Response {
    eventually(|| {
        Some(client.call(request, version)).filter(|it| !format!("{it:?}").contains("Coordinator"))
    })
}

/// The super user's response has both texts, and the user's only the first.
fn hides<R: Request<Response: Debug>>(
    user: &mut User,
    request: &R,
    version: i16,
    [shown, hidden]: [&str; 2],
) {
    let all = format!("{:?}", until_ok(&mut user.admin, request, version));
    assert!(all.contains(shown) && all.contains(hidden), "{all}");
    let own = format!("{:?}", until_ok(&mut user.client, request, version));
    assert!(own.contains(shown) && !own.contains(hidden), "{own}");
}

#[test]
fn listings_omit_what_a_principal_may_not_describe() {
    let mut user = User::new();
    let names = ["shown", "hidden"].map(|stem| fresh_name(stem) + "-x");
    let pair = [&*names[0], &*names[1]];
    let topics = pair.map(|name| user.admin.create_named(name, 1, &[]));
    user.add(ALLOW, &[TOPIC, GROUP, TRANSACTION].map(|kind| (DESCRIBE, kind, pair[0])));
    for name in pair {
        let committed = pair.map(|topic| {
            msg!(offset_commit::OffsetCommitTopic {
                name: topic.into(),
                partitions: vec![Default::default()]
            })
        });
        let commit = msg!(offset_commit::OffsetCommitRequest {
            group_id: name.into(),
            topics: committed.to_vec()
        });
        until_ok(&mut user.admin, &commit, 8);
        let init = msg!(init_producer_id::InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: 600_000,
        });
        let producer = until_ok(&mut user.admin, &init, 4);
        let added = pair.map(|topic| {
            msg!(add_partitions_to_txn::AddPartitionsToTxnTopic {
                name: topic.into(),
                partitions: vec![PartitionIndex(0)]
            })
        });
        let add = msg!(add_partitions_to_txn::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: name.into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: added.to_vec(),
        });
        until_ok(&mut user.admin, &add, 3);
    }

    hides(&mut user, &msg!(metadata::MetadataRequest {}), 12, pair);
    hides(&mut user, &msg!(metadata::MetadataRequest { topics: Some(Vec::new()) }), 0, pair);
    hides(&mut user, &msg!(describe_topic_partitions::DescribeTopicPartitionsRequest {}), 0, pair);
    hides(&mut user, &msg!(list_groups::ListGroupsRequest {}), 5, pair);
    hides(&mut user, &msg!(list_transactions::ListTransactionsRequest {}), 2, pair);
    let transactional_ids = vec![pair[0].into()];
    hides(
        &mut user,
        &msg!(describe_transactions::DescribeTransactionsRequest { transactional_ids }),
        0,
        pair,
    );
    let offsets = msg!(offset_fetch::OffsetFetchRequest {
        group_id: pair[0].into(),
        groups: vec![msg!(offset_fetch::OffsetFetchGroup { group_id: pair[0].into() })],
    });
    hides(&mut user, &offsets, 7, pair);
    hides(&mut user, &offsets, 9, pair);
    let ids = topics.each_ref().map(|topic| format!("{:?}", topic.id));
    hides(&mut user, &offsets, 10, [&ids[0], &ids[1]]);
    let by_id =
        topics.iter().map(|topic| msg!(metadata::MetadataRequestTopic { topic_id: topic.id }));
    hides(&mut user, &msg!(metadata::MetadataRequest { topics: Some(by_id.collect()) }), 12, pair);

    // A cursor would name the next topic.
    let page = msg!(describe_topic_partitions::DescribeTopicPartitionsRequest {
        response_partition_limit: 1
    });
    assert_eq!(user.client.call(&page, 0).next_cursor, None);
}

#[test]
fn a_denied_topic_looks_the_same_whether_or_not_it_exists() {
    let mut user = User::new();
    let name = Str::from(fresh_name("maybe"));
    let topic = Topic { name: name.clone(), id: TopicId::ZERO };
    let responses = |client: &mut Client| {
        let topics = Some(vec![msg!(metadata::MetadataRequestTopic { name: Some(name.clone()) })]);
        let topic_names = vec![name.clone()];
        format!(
            "{:?}",
            (
                client.call(&msg!(metadata::MetadataRequest { topics }), 12).topics,
                client.call(&produce_request(&topic, Some(batch(&["a"])), -1), 9),
                client.call(&fetch_request(&topic, 0), 11),
                client.call(&create_request(&name, 1, &[]), 7),
                client.call(&msg!(delete_topics::DeleteTopicsRequest { topic_names }), 5),
            )
        )
    };
    let missing = responses(&mut user.client);
    assert_eq!(missing.matches("TopicAuthorizationFailed").count(), 5, "{missing}");
    user.admin.create_named(&name, 1, &[]);
    assert_eq!(responses(&mut user.client), missing);
    assert_eq!(
        user.admin.fetch(&topic, 0).high_watermark.0,
        0,
        "it was neither written nor deleted"
    );
}

#[test]
fn a_name_that_no_topic_can_have_is_denied_like_any_other() {
    let mut user = User::new();
    for name in ["", "a/b"] {
        let topic = Topic { name: name.into(), id: TopicId::ZERO };
        let code =
            |client: &mut Client| row_of(&client.call(&fetch_request(&topic, 0), 11)).error_code;
        assert_eq!(code(&mut user.client), DENIED);
        assert_eq!(code(&mut user.admin), ErrorCode::UnknownTopicOrPartition);
    }
}

#[test]
fn a_refused_deletion_says_what_describe_would_show() {
    let mut user = User::new();
    let [shown, hidden] = ["shown", "hidden"].map(|stem| user.admin.create(stem, 1, &[]));
    let missing = Str::from(fresh_name("missing"));
    user.add(ALLOW, &[(DESCRIBE, TOPIC, &shown.name), (DESCRIBE, TOPIC, &missing)]);
    let mut delete = |name, topic_id| {
        let topics = vec![msg!(delete_topics::DeleteTopicState { name, topic_id })];
        let row = user
            .client
            .call(&msg!(delete_topics::DeleteTopicsRequest { topics }), 6)
            .responses
            .remove(0);
        (row.error_code, row.name)
    };
    assert_eq!(delete(Some(missing), TopicId::ZERO).0, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(delete(Some(shown.name.clone()), TopicId::ZERO).0, DENIED);
    assert_eq!(delete(None, shown.id), (DENIED, Some(shown.name)));
    assert_eq!(delete(None, hidden.id), (DENIED, None));
}

#[test]
fn a_deletion_by_both_name_and_id_is_invalid_for_any_user() {
    let mut user = User::new();
    let topic = user.admin.create("both", 1, &[]);
    for topic_id in [topic.id, TopicId([7; 16])] {
        let name = Some(topic.name.clone());
        let topics = vec![msg!(delete_topics::DeleteTopicState { name, topic_id })];
        let rows =
            user.client.call(&msg!(delete_topics::DeleteTopicsRequest { topics }), 6).responses;
        assert_eq!(rows[0].error_code, ErrorCode::InvalidRequest);
    }
    assert_eq!(user.admin.fetch(&topic, 0).error_code, OK);
}

#[test]
fn one_request_serves_its_allowed_topics_and_reports_the_callers_rights() {
    let mut user = User::new();
    let [open, closed] = ["open", "closed"].map(|stem| user.admin.create(stem, 1, &[]));
    user.add(ALLOW, &[(WRITE, TOPIC, &open.name), (CREATE, CLUSTER, CLUSTER_NAME)]);
    let [mut both, second] =
        [&closed, &open].map(|it| produce_request(it, Some(batch(&["a"])), -1));
    both.topic_data.extend(second.topic_data);
    let rows = user.client.call(&both, 13).responses;
    assert_eq!([0, 1].map(|at| rows[at].partition_responses[0].error_code), [DENIED, OK]);
    assert_eq!([&closed, &open].map(|topic| user.admin.fetch(topic, 0).high_watermark.0), [0, 1]);
    user.client.producer_id();

    let request = msg!(metadata::MetadataRequest {
        include_topic_authorized_operations: true,
        include_cluster_authorized_operations: true,
    });
    let response = user.client.call(&request, 9);
    assert_eq!(response.topics[0].topic_authorized_operations, 1 << WRITE | 1 << DESCRIBE);
    assert_eq!(response.cluster_authorized_operations, 1 << CREATE);
    let created = &user.client.call(&create_request(&fresh_name("blind"), 1, &[]), 7).topics[0];
    assert_eq!((created.error_code, created.topic_config_error_code), (OK, DENIED));
    assert_eq!(created.configs, Some(Vec::new()));
}

#[test]
fn a_revocation_reaches_fetch_sessions_and_waiting_fetches() {
    let mut user = User::new();
    let topic = user.admin.create("revoked", 1, &[]);
    user.add(ALLOW, &[(READ, TOPIC, &topic.name)]);
    let opened =
        user.client.call(&FetchRequest { session_epoch: 0, ..fetch_request(&topic, 0) }, 13);
    assert_eq!(row_of(&opened).error_code, OK);
    let next = |session_epoch, max_wait_ms| FetchRequest {
        session_id: opened.session_id,
        session_epoch,
        max_wait_ms,
        min_bytes: 1,
        ..Default::default()
    };
    let stolen = user.admin.call(&next(1, 0), 13);
    assert_eq!(stolen.error_code, ErrorCode::FetchSessionIdNotFound);
    assert_eq!(user.client.call(&next(1, 0), 13).responses, []);

    user.client.send(&next(2, 30_000), 13);
    user.revoke_all();
    user.admin.produce(&topic, batch(&["secret"]));
    for response in [user.client.receive::<FetchRequest>(13).1, user.client.call(&next(3, 0), 13)] {
        let row = row_of(&response);
        assert_eq!((row.error_code, row.high_watermark.0), (DENIED, -1));
        assert_eq!(row.records.unwrap_or_default(), "");
    }

    user.add(ALLOW, &[(READ, TOPIC, &topic.name)]);
    assert_ne!(row_of(&user.client.call(&next(4, 0), 13)).records.unwrap_or_default(), "");
}

#[test]
fn a_connection_that_has_written_gains_no_other_right_and_loses_a_revoked_one() {
    let mut user = User::new();
    let [topic, other] = ["written", "other"].map(|name| user.admin.create(name, 1, &[]));
    user.add(ALLOW, &[(WRITE, TOPIC, &topic.name)]);
    assert_eq!(user.client.produce(&topic, batch(&["a"])).error_code, OK);
    assert_eq!(row_of(&user.client.call(&fetch_request(&topic, 0), 13)).error_code, DENIED);
    assert_eq!(user.client.produce(&other, batch(&["b"])).error_code, DENIED);
    assert_eq!(user.client.produce(&topic, batch(&["c"])).error_code, OK);
    user.revoke_all();
    assert_eq!(user.client.produce(&topic, batch(&["d"])).error_code, DENIED);
}

#[test]
fn a_regular_expression_follows_the_topics_that_its_member_may_describe() {
    let mut user = User::new();
    let stem = fresh_name("regex");
    let [a, b] = ["a", "b"].map(|end| user.admin.create_named(&format!("{stem}.{end}"), 1, &[]));
    user.add(ALLOW, &[(READ, GROUP, &stem), (READ, TOPIC, &a.name)]);
    let mut heartbeat = msg!(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
        group_id: stem.as_str().into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some(format!("{stem}[.].*").into()),
        topic_partitions: Some(Vec::new()),
    });
    let describe = msg!(consumer_group_describe::ConsumerGroupDescribeRequest {
        group_ids: vec![stem.as_str().into()]
    });
    let mut settles_at = |user: &mut User, topics: &[&Topic]| {
        let expected: BTreeSet<TopicId> = topics.iter().map(|topic| topic.id).collect();
        eventually(|| {
            let response = until_ok(&mut user.client, &heartbeat, 1);
            assert_eq!(response.error_code, OK, "{response:?}");
            let assigned = response.assignment.expect("a full heartbeat").topic_partitions;
            let ids: BTreeSet<TopicId> = assigned.iter().map(|topic| topic.topic_id).collect();
            assert!(ids.is_subset(&expected), "{assigned:?}");
            heartbeat.member_epoch = response.member_epoch;
            heartbeat.topic_partitions = Some(assigned);
            // The coordinator's own target must lack the hidden topics too.
            let group = user.admin.call(&describe, 1).groups.remove(0);
            let target = &group.members[0].target_assignment.topic_partitions;
            (ids == expected && target.len() == topics.len()).then_some(())
        });
    };
    settles_at(&mut user, &[&a]);
    user.add(ALLOW, &[(READ, TOPIC, &b.name)]);
    settles_at(&mut user, &[&a, &b]);
    user.add(DENY, &[(DESCRIBE, TOPIC, &a.name)]);
    settles_at(&mut user, &[&b]);

    let mut observer = User::new();
    observer.add(ALLOW, &[(DESCRIBE, GROUP, &stem)]);
    let group = observer.client.call(&describe, 1).groups.remove(0);
    assert_eq!((group.error_code, group.members), (DENIED, Vec::new()));
}
