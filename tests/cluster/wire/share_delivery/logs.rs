//! Delivery while the log changes: retention, compaction, transactions and deletion.

use purlin_base::protocol::ErrorCode::UnknownTopicId;
use purlin_base::protocol::records::Compression;

use super::support::*;
use crate::common::msg;
use crate::harness::{Client, eventually};
use crate::transactions::session::{END_V2, Session};

#[test]
fn scenario_15_the_start_offset_follows_deleted_records() {
    let mut queue = Queue::new(&[("share.partition.max.record.locks", "100")]);
    queue.fill(3, 100);
    let (mut ann, mut bob) = (queue.member(), queue.member());
    assert_eq!(ann.fetch(500), [(0..100, 1)]);
    ann.ack(10..20, RELEASE);
    assert_eq!(bob.fetch(10), [(10..20, 2)]);
    bob.begin_fetch(20);
    queue.delete_records(150);
    assert_eq!(got(&bob.end_fetch()), [(150..170, 1)]);
    queue.expect_progress(150, 150);
    ann.ack(0..10, ACCEPT);
    ann.ack(20..100, RELEASE);
    queue.delete_records(300);
    queue.expect_progress(300, 0);
    bob.ack(150..170, ACCEPT);
    queue.fill(1, 1);
    assert_eq!(ann.fetch(9), [(300..301, 1)]);
}

#[test]
fn scenario_16_a_released_batch_that_compaction_removes_is_archived() {
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "100"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    for ordering in ["none", "key"] {
        let mut queue = Queue::of_topic(&compacted, &[("purlin.share.ordering", ordering)]);
        queue.produce(keyed(Compression::None, &["a", "b"]));
        let mut member = queue.member();
        assert_eq!(member.fetch(9), [(0..2, 1)]);
        member.ack(0..2, RELEASE);
        for keys in [["a", "c"], ["b", "c"], ["d", "e"]] {
            queue.produce(keyed(Compression::None, &keys));
        }
        eventually(|| {
            let records = records_in(&queue.client.fetch(&queue.topic, 0).records?);
            let first: Vec<i64> = records.iter().map(|it| it.0).filter(|at| *at < 4).collect();
            (first == [2]).then_some(())
        });
        // Only key order opens the batches. Otherwise the member reports offset 3 as a gap.
        let expected: Vec<i64> = (2..8).filter(|at| *at != 3 || ordering != "key").collect();
        // With key order, the successors of the removed records come once that is stored.
        let mut offsets = Vec::new();
        while offsets.len() < expected.len() {
            let got = member.fetch(9);
            assert!(!got.is_empty(), "only {offsets:?}");
            offsets.extend(got.into_iter().flat_map(|(offsets, _)| offsets));
        }
        offsets.sort_unstable();
        assert_eq!(offsets, expected);
        queue.expect_progress(2, expected.len() as i64);
        let types = [ACCEPT, GAP, ACCEPT, ACCEPT, ACCEPT, ACCEPT];
        assert_eq!(member.try_ack(&[acks(2..8, &types)]), OK);
        queue.expect_progress(8, 0);
    }
}

#[test]
fn scenario_17_read_committed_delivers_only_committed_records() {
    let (mut producer, topic) = Session::on(node().0, 600_000);
    let connect = || Client::connect(node().0);
    let mut queue =
        Queue::on(connect(), topic.clone(), &[("share.isolation.level", "read_committed")]);
    for commit in [false, true, false, true] {
        producer.begin(&topic, "job");
        producer.finish(END_V2, commit);
    }
    producer.begin(&topic, "open");
    queue.fill(1, 1);
    let mut member = queue.member();
    let request = member.fetch_request(9, LONG_MS);
    let response = member.call(&request);
    assert_eq!(got(&response), [(2..3, 1), (6..7, 1)]);
    let sent: Vec<i64> = records_in(&row_of(&response).records).iter().map(|it| it.0).collect();
    assert_eq!(sent, [2, 6]);
    assert_eq!(member.try_ack(&[acks(2..3, &[ACCEPT]), acks(6..7, &[ACCEPT])]), OK);
    assert_eq!(member.poll(9), []);

    member.begin_fetch(9);
    producer.finish(END_V2, false);
    assert_eq!(got(&member.end_fetch()), [(9..10, 1)]);
    member.ack(9..10, ACCEPT);
    assert_eq!(member.poll(9), []);
    queue.expect_progress(11, 0);

    let uncommitted = Queue::on(connect(), topic, &[]).member().fetch(9);
    assert_eq!(uncommitted, [(0..1, 1), (2..3, 1), (4..5, 1), (6..7, 1), (8..10, 1)]);
}

#[test]
fn scenario_19_a_recreated_topic_starts_afresh() {
    let mut queue = Queue::new(&[]);
    queue.fill(1, 3);
    let (mut ann, mut bob) = (queue.member(), queue.member());
    assert_eq!(ann.fetch(3), [(0..3, 1)]);
    ann.ack(1..2, ACCEPT);
    bob.begin_fetch(1);
    let name = queue.topic.name.clone();
    let delete = msg!(delete_topics::DeleteTopicsRequest {
        topic_names: vec![name.clone()],
        timeout_ms: 30_000
    });
    assert_eq!(queue.client.call(&delete, 5).responses[0].error_code, OK);
    assert_eq!(row_of(&bob.end_fetch()).error_code, UnknownTopicId);

    queue.topic = queue.client.create_named(&name, 1, &[]);
    assert_eq!(ann.try_ack(&[acks(0..1, &[ACCEPT])]), UnknownTopicId);
    queue.fill(1, 3);
    queue.configure(&[("share.auto.offset.reset", "earliest")]);
    let mut member = queue.member();
    let join = msg!(share_group_heartbeat::ShareGroupHeartbeatRequest {
        group_id: queue.group.clone(),
        member_id: member.id.clone(),
        subscribed_topic_names: Some(vec![name]),
    });
    let response = eventually(|| {
        queue.client.call(&join, 1);
        let request = member.fetch_request(9, LONG_MS);
        Some(member.call(&request)).filter(|response| row_of(response).error_code == OK)
    });
    assert_eq!(got(&response), [(0..3, 1)]);
}
