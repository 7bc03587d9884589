//! A letter whose write was never confirmed, through a crash and whatever happens to its topic.

use std::net::SocketAddr;

use purlin_base::protocol::ErrorCode::{OffsetOutOfRange, RequestTimedOut};
use purlin_base::protocol::records::{BatchBuilder, Compression, Header};

use super::dead_letters::{COPY, ENABLED, TOPIC_NAME, letters, sources};
use super::support::*;
use super::tiered::{TIERED, TieredNode, wait_until_remote};
use crate::common::msg;
use crate::harness::{Client, Topic, eventually, now};

/// Records in the dead-letter topic: the letter, and enough others to close its segment.
const WRITTEN: i64 = 10;

/// Offsets 0 and 1 are in Archiving, and the letter for 1 is in the topic.
struct Case {
    queue: Queue,
    dead: Topic,
    /// Has the same configs and records, but no group waits for it.
    twin: Topic,
}

impl Case {
    fn new(mut client: Client, admin: SocketAddr, configs: &[(&str, &str)]) -> Self {
        let usual = [ENABLED, ("max.message.bytes", "100"), ("segment.bytes", "4096")];
        let configs = [&usual[..], configs].concat();
        let [dead, twin] = ["dlq.jobs", "dlq.twin"].map(|stem| client.create(stem, 1, &configs));
        let topic = client.create("jobs", 1, &[]);
        let mut queue = Queue::on(client, topic, &[(TOPIC_NAME, &dead.name), COPY]);
        queue.produce(sized(2_000, &[]));
        queue.produce(sized(1, &[]));
        let connection = Client::connect(queue.coordinator());
        let mut member = queue.member_on(connection);
        assert_eq!(member.fetch(9), [(0..2, 1)]);
        // The refused letter keeps the mark in the store.
        member.ack(0..1, REJECT);
        expect_blocked(admin, &queue, "max.message.bytes");
        configure(&mut queue.client, 2, &dead.name, &[(ENABLED.0, "false")]);
        expect_blocked(admin, &queue, ENABLED.0);
        member.ack(1..2, REJECT);

        let (group, topic) = (queue.group.as_str(), queue.topic.name.as_str());
        let headers = [("group", group), ("topic", topic), ("partition", "0"), ("offset", "1")]
            .map(|(key, value)| Header {
                key: format!("__dlq.errors.{key}").into(),
                value: Some(value.to_owned().into()),
            });
        for topic in [&dead, &twin] {
            configure(&mut queue.client, 2, &topic.name, &[("max.message.bytes", "1500")]);
            for at in 0..WRITTEN {
                let batch = sized(1_000, if at == 0 { &headers } else { &[] });
                eventually(|| {
                    (queue.client.produce(topic, batch.clone()).error_code == OK).then_some(())
                });
            }
        }
        Self { queue, dead, twin }
    }

    /// How many letters the topic has got, once both records are finished.
    fn added(&mut self) -> i64 {
        self.queue.expect_progress(2, 0);
        offset_at(&mut self.queue.client, &self.dead, -1) - WRITTEN
    }
}

/// Asks the console, because health names only the first few groups.
fn expect_blocked(admin: SocketAddr, queue: &Queue, reason: &str) {
    let path = format!("/api/v1/share-group?id={}", queue.group);
    eventually(|| http_get(admin, &path).contains(reason).then_some(()));
}

fn sized(bytes: usize, headers: &[Header]) -> bytes::Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(now(), Some(b"key"), Some(&vec![0; bytes]), headers);
    batch.build()
}

fn wait_until_first_is_gone(client: &mut Client, topic: &Topic) {
    eventually(|| {
        let row = client.fetch(topic, 0);
        let first = records_in(&row.records.unwrap_or_default()).first().map(|it| it.0);
        (row.error_code == OffsetOutOfRange || first > Some(0)).then_some(())
    });
}

#[test]
#[ignore = "tests/tier long"]
fn an_unconfirmed_letter_is_not_repeated_whatever_happens_to_its_topic() {
    let site = TieredNode::start();
    let case = |configs: &[(&str, &str)]| Case::new(site.client(), site.admin(), configs);
    let mut expiring = [
        case(&[("retention.bytes", "1")]),
        case(&[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")]),
        case(&[TIERED[0], TIERED[1], ("retention.bytes", "1")]),
    ];
    let mut others = [case(&[]), case(&TIERED), case(&[("compression.type", "zstd")])];
    let mut replaced = case(&[]);

    let mut client = site.client();
    expiring.iter().for_each(|case| wait_until_first_is_gone(&mut client, &case.twin));
    let deletion = delete_records(&mut client, &others[0].dead, WRITTEN, 0);
    assert_eq!(delete_records(&mut client, &others[0].twin, WRITTEN, 30_000), OK);
    wait_until_remote(&mut client, &others[1].dead, 1);
    // Without its flag, the topic is known by its name.
    let resources = vec![msg!(alter_configs::AlterConfigsResource {
        resource_type: 2,
        resource_name: replaced.dead.name.clone(),
    })];
    let cleared = client.call(&msg!(alter_configs::AlterConfigsRequest { resources }), 2);
    assert_eq!(cleared.responses[0].error_code, OK);
    let without_flag = delete_records(&mut client, &replaced.dead, WRITTEN, 0);

    let site = site.crash_and_restart();
    let mut client = site.client();
    let other = client.create("dlq.other", 1, &[ENABLED]);
    replaced.queue.client = site.client();
    replaced.queue.configure(&[(TOPIC_NAME, &other.name)]);
    for case in expiring.iter_mut().chain(&mut others) {
        case.queue.client = site.client();
        configure(&mut client, 2, &case.dead.name, &[ENABLED, ("max.message.bytes", "4000")]);
    }
    let added: Vec<i64> = expiring.iter_mut().chain(&mut others).map(Case::added).collect();
    assert_eq!((added, replaced.added()), (vec![1; 6], 0));
    assert_eq!(sources(&letters(&mut client, &other)), [0]);
    assert_eq!([deletion, without_flag], [RequestTimedOut; 2]);

    assert_eq!(delete_records(&mut client, &others[0].dead, WRITTEN + 1, 30_000), OK);
    expiring.iter().for_each(|case| wait_until_first_is_gone(&mut client, &case.dead));
    site.stop();
}
