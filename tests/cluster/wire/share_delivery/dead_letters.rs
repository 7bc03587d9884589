//! Dead letters on one node.

use bytes::Bytes;
use purlin_base::protocol::records::{BatchBuilder, BatchIter, Compression, Header, Record};

use super::support::*;
use crate::harness::{Client, TestNode, Topic, eventually, fresh_name, now};

pub(super) const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
pub(super) const ENABLED: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");
pub(super) const COPY: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");

/// All records of partition 0.
pub(super) fn letters(client: &mut Client, topic: &Topic) -> Vec<Record> {
    let mut all = Vec::new();
    loop {
        let row = client.fetch(topic, all.len() as i64);
        assert_eq!(row.error_code, OK);
        let more = records_in(&row.records.unwrap_or_default());
        if more.is_empty() {
            return all;
        }
        all.extend(more.into_iter().map(|(_, record)| record));
    }
}

fn headers(letter: &Record) -> Vec<String> {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let line =
        |it: &Header| format!("{}={}", text(&it.key), text(it.value.as_ref().expect("a value")));
    letter.headers.iter().map(line).collect()
}

/// The offsets that the letters stand for.
pub(super) fn sources(letters: &[Record]) -> Vec<i64> {
    let offset = |line: &String| line.strip_prefix("__dlq.errors.offset=")?.parse().ok();
    letters.iter().map(|it| headers(it).iter().find_map(offset).expect("an offset")).collect()
}

/// Waits until health names the group, with this reason.
pub(super) fn expect_blocked(admin: std::net::SocketAddr, queue: &Queue, reason: &str) {
    let entry = format!("group {} on {}-0 (", queue.group, queue.topic.name);
    eventually(|| {
        let health = http_get(admin, "/healthz");
        let why = health.split_once(&entry)?.1.split(')').next()?;
        (why.contains(reason) && health.contains("dead_letters_blocked")).then_some(())
    });
}

#[test]
fn rejected_and_exhausted_records_become_letters_with_kafkas_headers() {
    let dead = Client::connect(node().0).create("dlq.jobs", 1, &[ENABLED]);
    let mut queue = Queue::new(&[(TOPIC_NAME, &dead.name), ("share.delivery.count.limit", "2")]);
    let mut builder = BatchBuilder::new(Compression::Lz4);
    let own = [("trace", "7"), ("__dlq.errors.offset", "99")]
        .map(|(key, value)| Header { key: key.into(), value: Some(value.into()) });
    (0..4).for_each(|_| _ = builder.append(now(), Some(b"key"), Some(b"value"), &own));
    queue.produce(builder.build());
    let mut member = queue.member();
    assert_eq!(member.fetch(9), [(0..4, 1)]);
    assert_eq!(member.try_ack(&[acks(0..4, &[REJECT, GAP, ACCEPT, RELEASE])]), OK);
    queue.expect_progress(3, 1);
    queue.configure(&[COPY, SHORT_LOCK]);
    assert_eq!(member.fetch(9), [(3..4, 2)]);
    queue.expect_progress(4, 0);

    let [bare, copy] = &letters(&mut queue.client, &dead)[..] else { panic!("two letters") };
    let expected = |offset, count, message| {
        [
            format!("topic={}", queue.topic.name),
            "partition=0".to_owned(),
            format!("offset={offset}"),
            format!("group={}", queue.group),
            format!("delivery.count={count}"),
            format!("message=Offset {message}."),
            format!("topic.id={}", queue.topic.id),
        ]
        .map(|line| format!("__dlq.errors.{line}"))
    };
    assert_eq!((&bare.key, &bare.value), (&None, &None));
    assert_eq!(headers(bare), expected(0, 1, "rejected by client"));
    assert_eq!((&copy.key, &copy.value), (&Some("key".into()), &Some("value".into())));
    assert_eq!(headers(copy)[0], "trace=7");
    assert_eq!(headers(copy)[1..], expected(3, 2, "delivery count exceeded the threshold"));
    queue.expect_metric(node().1, "dead_letters_total", 2);
}

#[test]
fn a_record_waits_until_the_topic_can_take_its_letter() {
    let name = fresh_name("dlq.late");
    let mut queue = Queue::new(&[(TOPIC_NAME, &name), COPY]);
    queue.fill(2, 1);
    let mut member = queue.member();
    assert_eq!(member.fetch(9), [(0..2, 1)]);
    member.ack(0..2, REJECT);
    expect_blocked(node().1, &queue, "does not exist");
    let dead = queue.client.create_named(&name, 1, &[]);
    expect_blocked(node().1, &queue, "needs errors.deadletterqueue.group.enable=true");
    queue.expect_progress(0, 2);
    queue.expect_metric(node().1, "dead_letters_waiting", 2);
    assert_eq!(member.poll(9), []);

    queue.delete_records(1);
    configure(&mut queue.client, 2, &name, &[ENABLED]);
    queue.expect_progress(2, 0);
    let letters = letters(&mut queue.client, &dead);
    assert_eq!(sources(&letters), [0, 1]);
    assert_eq!([&letters[0].value, &letters[1].value], [&None, &Some("job".into())]);
    let entry = format!("group {} ", queue.group);
    eventually(|| (!http_get(node().1, "/healthz").contains(&entry)).then_some(()));
}

#[test]
fn health_says_why_a_compacted_topic_refuses_a_letter() {
    let compacted = [ENABLED, ("cleanup.policy", "compact")];
    let dead = Client::connect(node().0).create("dlq.compacted", 1, &compacted);
    let mut queue = Queue::new(&[(TOPIC_NAME, &dead.name)]);
    queue.fill(1, 1);
    let mut member = queue.member();
    assert_eq!(member.fetch(9), [(0..1, 1)]);
    member.ack(0..1, REJECT);
    expect_blocked(node().1, &queue, "a record of a compacted topic needs a key");
    configure(&mut queue.client, 2, &dead.name, &[("cleanup.policy", "delete")]);
    queue.expect_progress(1, 0);
}

#[test]
fn scenario_22_letters_are_split_to_fit_and_an_oversized_one_is_compressed() {
    let limit = ("max.message.bytes", "20000");
    let dead = Client::connect(node().0).create("dlq.small", 1, &[ENABLED, limit]);
    let mut queue = Queue::new(&[(TOPIC_NAME, &dead.name), COPY]);
    let mut builder = BatchBuilder::new(Compression::Zstd);
    for at in 0..30 {
        builder.append(now(), None, Some(&vec![0; if at == 7 { 4_000_000 } else { 5_000 }]), &[]);
    }
    queue.produce(builder.build());
    let mut member = queue.member();
    assert_eq!(member.fetch(99), [(0..30, 1)]);
    member.ack(0..30, REJECT);
    queue.expect_progress(30, 0);
    let batches = queue.client.fetch(&dead, 0).records.expect("records");
    assert_eq!(BatchIter::new(&batches).count(), 12, "three letters fit a batch");
    let expected: Vec<i64> = (0..30).collect();
    assert_eq!(sources(&letters(&mut queue.client, &dead)), expected);
}

#[test]
fn the_topic_is_created_if_the_cluster_allows_that() {
    let node = TestNode::start(&[
        ("errors.deadletterqueue.auto.create.topics.enable", "true"),
        ("num.partitions", "1"),
    ]);
    let topic = node.client().create("jobs", 1, &[]);
    let mut queue = Queue::on(node.client(), topic, &[(TOPIC_NAME, "dlq.new")]);
    queue.fill(1, 1);
    let mut member = queue.member_on(node.client());
    assert_eq!(member.fetch(1), [(0..1, 1)]);
    member.ack(0..1, REJECT);
    queue.expect_progress(1, 0);
    let dead = Topic { name: "dlq.new".into(), id: purlin_base::types::TopicId::ZERO };
    assert_eq!(sources(&letters(&mut queue.client, &dead)), [0]);
}
