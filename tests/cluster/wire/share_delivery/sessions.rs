//! Share sessions, and where a group starts.

use std::time::{Duration, Instant};

use purlin_base::protocol::ErrorCode::{
    InvalidRequest, InvalidShareSessionEpoch, ShareSessionLimitReached, ShareSessionNotFound,
    UnknownTopicOrPartition,
};
use purlin_base::protocol::messages::share_acknowledge::ShareAcknowledgeRequest;
use purlin_base::protocol::messages::share_fetch::ShareFetchRequest;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::{PartitionIndex, TimestampMs};

use super::support::*;
use crate::common::msg;
use crate::harness::{Client, TestNode, eventually, fresh_name, now};

#[test]
fn scenario_06_requests_outside_their_session_are_refused() {
    let limits = [("group.share.max.share.sessions", "2"), ("group.share.max.size", "2")];
    let node = TestNode::start(&limits);
    let topic = node.client().create("jobs", 1, &[]);
    let queue = Queue::on(node.client(), topic, &[]);
    let mut member = queue.member_on(node.client());
    let (fetch, ack) = (member.fetch_request(1, 0), member.ack_request(&[]));
    let mut codes = |epoch| {
        let fetch = ShareFetchRequest { share_session_epoch: epoch, ..fetch.clone() };
        let ack = ShareAcknowledgeRequest { share_session_epoch: epoch, ..ack.clone() };
        [member.client.call(&fetch, 2).error_code, member.client.call(&ack, 2).error_code]
    };
    assert_eq!(codes(1), [ShareSessionNotFound; 2]);
    assert_eq!(codes(-1), [ShareSessionNotFound; 2]);
    assert_eq!(codes(0), [OK, InvalidShareSessionEpoch]);
    assert_eq!(codes(2), [InvalidShareSessionEpoch; 2]);
    assert_eq!(codes(1), [OK, InvalidShareSessionEpoch]);

    let mut with_acks = fetch.clone();
    with_acks.topics[0].partitions[0].acknowledgement_batches = vec![acks(0..1, &[ACCEPT])];
    let long_id = ShareFetchRequest { member_id: Some("m".repeat(37).into()), ..fetch.clone() };
    let no_group = ShareFetchRequest { group_id: None, ..fetch.clone() };
    for request in [with_acks, long_id, no_group] {
        assert_eq!(member.call(&request).error_code, InvalidRequest, "{request:?}");
    }

    let [mut second, mut third] = [(); 2].map(|()| queue.member_on(node.client()));
    assert_eq!(second.poll(1), []);
    let (open, began) = (third.fetch_request(1, 200), Instant::now());
    assert_eq!(third.call(&open).error_code, ShareSessionLimitReached);
    assert!(began.elapsed() >= Duration::from_millis(200));
    assert_eq!(member.call(&fetch).error_code, OK, "a session can be replaced at the limit");
    drop(second);
    eventually(|| (third.call(&open).error_code == OK).then_some(()));
}

#[test]
fn scenario_07_a_session_ends_with_the_connection_that_opened_it() {
    let mut queue = Queue::new(&[("purlin.share.retry.backoff.ms", "200000")]);
    queue.fill(1, 2);
    let (mut ann, mut bob) = (queue.member(), queue.member());
    assert_eq!(ann.fetch(2), [(0..2, 1)]);
    ann.begin_fetch(1);
    drop(ann);
    assert_eq!(bob.fetch(2), [(0..2, 2)]);

    // The end of another member's session shows when the node has seen the old connection close.
    queue.fill(1, 1);
    let mut bystander =
        queue.member_on(std::mem::replace(&mut bob.client, Client::connect(node().0)));
    assert_eq!(bystander.fetch(1), [(2..3, 1)]);
    bob.epoch = 0;
    assert_eq!(bob.poll(9), []);
    drop(bystander);
    assert_eq!(bob.fetch(9), [(2..3, 2)]);
    bob.ack(0..1, ACCEPT);

    bob.epoch = -1;
    bob.ack(1..2, ACCEPT);
    assert_eq!(queue.member().poll(9), [(2..3, 3)], "closing releases the rest");
    queue.expect_progress(2, 1);
}

#[test]
fn a_forgotten_partition_is_not_fetched_but_can_be_acknowledged() {
    let mut queue = Queue::new(&[]);
    queue.fill(1, 3);
    let mut member = queue.member();
    assert_eq!(member.fetch(1), [(0..1, 1)]);
    let request = ShareFetchRequest { topics: Vec::new(), ..member.fetch_request(1, 0) };
    assert_eq!(got(&member.call(&request)), [(1..2, 1)], "the session remembers the partition");
    let mut request = ShareFetchRequest { topics: Vec::new(), ..member.fetch_request(1, 0) };
    let (topic_id, partitions) = (queue.topic.id, vec![PartitionIndex(0)]);
    request.forgotten_topics_data =
        vec![msg!(share_fetch::ShareForgottenTopic { topic_id, partitions })];
    assert_eq!(got(&member.call(&request)), []);
    member.ack(0..2, ACCEPT);
    queue.expect_progress(2, 1);
}

#[test]
fn a_new_group_starts_where_its_setting_says_and_follows_a_reset() {
    let mut queue = Queue::new(&[]);
    for age_ms in [7_200_000, 0] {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(TimestampMs(now().0 - age_ms), None, Some(b"job"), &[]);
        queue.produce(builder.build());
    }
    let mut member = queue.member();
    assert_eq!(member.fetch(9), [(0..2, 1)]);
    member.ack(0..2, ACCEPT);
    queue.seek(1);
    assert_eq!(queue.member().poll(9), [(1..2, 1)]);

    for (reset, start) in [("earliest", 0), ("by_duration:PT1H", 1), ("latest", 2)] {
        queue.group = fresh_name("workers").into();
        queue.configure(&[("share.auto.offset.reset", reset)]);
        let mut member = queue.member();
        let request = member.fetch_request(9, 0);
        assert_eq!(row_of(&member.call(&request)).error_code, UnknownTopicOrPartition);
        let join = msg!(share_group_heartbeat::ShareGroupHeartbeatRequest {
            group_id: queue.group.clone(),
            member_id: member.id.clone(),
            subscribed_topic_names: Some(vec![queue.topic.name.clone()]),
        });
        let row = eventually(|| {
            queue.client.call(&join, 1);
            let request = member.fetch_request(9, 0);
            Some(row_of(&member.call(&request))).filter(|row| row.error_code == OK)
        });
        let first = row.acquired_records.first().map_or(2, |it| it.first_offset.0);
        assert_eq!(first, start, "{reset}");
        queue.expect_progress(start, 2 - start);
    }
}
