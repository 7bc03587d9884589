//! Behaviour confirmed against Kafka 4.4. `tests/interop/clients/conformance/differential` compares the two live.

use crate::harness::{
    Client, TestNode, Topic, batch, batch_with, eventually, fresh_name, idempotent, now,
    produce_request,
};
use bytes::Bytes;
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use purlin_base::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use purlin_base::protocol::messages::describe_groups::DescribeGroupsRequest;
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};
use purlin_base::protocol::messages::list_config_resources::ListConfigResourcesRequest;
use purlin_base::protocol::records::{
    BatchBuilder, BatchHeader, BatchIter, Compression, Record, decode_records,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence};
use std::time::{Duration, Instant};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// The value and source of a config.
fn describe(client: &mut Client, kind: i8, name: &str, key: &str) -> (String, i8) {
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: Str::from(name),
        configuration_keys: Some(vec![Str::from(key)]),
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let result = client.call(&request, 4).results.remove(0);
    let [row] = &result.configs[..] else { panic!("one config: {result:?}") };
    (row.value.as_deref().expect("a value").to_owned(), row.config_source)
}

/// Sets a config, or deletes it if there is no value.
fn alter(client: &mut Client, kind: i8, name: &str, key: &str, value: Option<&str>) -> ErrorCode {
    let config = AlterableConfig {
        name: Str::from(key),
        config_operation: i8::from(value.is_none()),
        value: value.map(Str::from),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: kind,
        resource_name: Str::from(name),
        configs: vec![config],
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    client.call(&request, 1).responses[0].error_code
}

fn listed(client: &mut Client, kind: i8) -> Vec<String> {
    let request = ListConfigResourcesRequest { resource_types: vec![kind], ..Default::default() };
    let resources = client.call(&request, 1).config_resources;
    resources.iter().map(|resource| resource.resource_name.to_string()).collect()
}

fn headers(client: &mut Client, topic: &Topic, offset: i64) -> Vec<BatchHeader> {
    let records = client.fetch(topic, offset).records.unwrap_or_default();
    BatchIter::new(&records).map(|batch| batch.expect("a whole batch").0).collect()
}

pub(crate) fn await_coordinator(client: &mut Client, group: &str) {
    let find = FindCoordinatorRequest { key: Str::from(group), ..Default::default() };
    let describe = DescribeGroupsRequest { groups: vec![Str::from(group)], ..Default::default() };
    eventually(|| (client.call(&find, 3).error_code == ErrorCode::None).then_some(()));
    eventually(|| {
        (client.call(&describe, 5).groups[0].error_code == ErrorCode::None).then_some(())
    });
}

/// A full heartbeat of a member that subscribes only by regex and owns nothing.
fn heartbeat(client: &mut Client, name: &str, epoch: i32) -> ConsumerGroupHeartbeatResponse {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: Str::from(name),
        member_id: Str::from("member"),
        member_epoch: epoch,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some(Str::from(name)),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let response = client.call(&request, 1);
    assert_eq!(response.error_code, ErrorCode::None, "{response:?}");
    response
}

#[test]
fn a_regex_member_that_repeats_a_full_heartbeat_gets_its_assignment_again() {
    let mut client = Client::shared();
    let name = client.create("regex", 1, &[]).name;
    await_coordinator(&mut client, &name);
    let mut epoch = 0;
    let assignment = eventually(|| {
        let response = heartbeat(&mut client, &name, epoch);
        epoch = response.member_epoch;
        response.assignment.filter(|assignment| !assignment.topic_partitions.is_empty())
    });
    assert_eq!(heartbeat(&mut client, &name, epoch).assignment, Some(assignment));
}

#[test]
fn consumers_get_no_run_of_empty_batches_after_compaction() {
    let node = TestNode::start(&[("log.cleaner.backoff.ms", "50")]);
    let mut client = node.client();
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "300"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let topic = client.create("empty", 1, &configs);
    let produce = |client: &mut Client, key: char, id: ProducerId, sequence| {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(id, ProducerEpoch(0), Sequence(sequence));
        for number in 0..10 {
            builder.append(now(), Some(format!("{key}{number}").as_bytes()), Some(b"value"), &[]);
        }
        assert_eq!(client.produce(&topic, builder.build()).error_code, ErrorCode::None);
    };
    let id = client.producer_id();
    produce(&mut client, 'a', id, 0);
    (1..9).for_each(|number| produce(&mut client, 'k', id, number * 10));
    // Kafka keeps the last batch of each of these producers, without records.
    for key in ['k', 'k', 'k', 'k', 'z'] {
        let id = client.producer_id();
        produce(&mut client, key, id, 0);
    }
    let batches = eventually(|| {
        let mut batches: Vec<BatchHeader> = Vec::new();
        while let next @ ..140 = batches.last().map_or(0, |last| last.next_offset().0) {
            batches.extend(headers(&mut client, &topic, next));
        }
        (batches.iter().map(|header| header.record_count).sum::<i32>() == 30).then_some(batches)
    });
    let bases: Vec<i64> = batches.iter().map(|header| header.base_offset.0).collect();
    assert_eq!(bases, [0, 120, 130]);
}

#[test]
fn topic_configs_of_kafka_4_4_are_known() {
    let mut client = Client::shared();
    let configs = [
        ("retention.ms", "1234"),
        ("max.decompressed.message.bytes", "5000"),
        ("errors.deadletterqueue.group.enable", "true"),
        ("remote.copy.lag.ms", "10"),
        ("remote.copy.lag.bytes", "20"),
        ("internal.segment.bytes", "100"),
    ];
    let topic = client.create("known", 1, &configs);
    for (key, value) in configs {
        assert_eq!(describe(&mut client, TOPIC, &topic.name, key), (value.to_owned(), 1));
    }
    let oversized = client.produce(&topic, batch(&[&"x".repeat(100)]));
    assert_eq!(oversized.error_code, ErrorCode::RecordListTooLarge);
}

#[test]
fn group_and_client_metrics_configs_apply_and_survive_a_restart() {
    let mut node = TestNode::start(&[]);
    let mut client = node.client();
    let key = "consumer.heartbeat.interval.ms";
    assert_eq!(describe(&mut client, GROUP, "g", key), ("5000".to_owned(), 5));
    assert_eq!(alter(&mut client, GROUP, "g", key, Some("7000")), ErrorCode::None);
    assert_eq!(alter(&mut client, GROUP, "g", key, Some("15001")), ErrorCode::InvalidConfig);
    assert_eq!(alter(&mut client, GROUP, "g", "unknown", Some("1")), ErrorCode::InvalidConfig);
    assert_eq!(alter(&mut client, CLIENT_METRICS, "m", "metrics", Some("*")), ErrorCode::None);
    let too_often = alter(&mut client, CLIENT_METRICS, "m", "interval.ms", Some("1"));
    assert_eq!(too_often, ErrorCode::InvalidRequest);

    node.restart();
    let mut client = node.client();
    assert_eq!(describe(&mut client, GROUP, "g", key), ("7000".to_owned(), 8));
    assert_eq!(describe(&mut client, CLIENT_METRICS, "m", "metrics"), ("*".to_owned(), 7));
    assert_eq!([listed(&mut client, GROUP), listed(&mut client, CLIENT_METRICS)], [["g"], ["m"]]);
    for (group, interval_ms) in [("g", 7_000), ("other", 5_000)] {
        await_coordinator(&mut client, group);
        assert_eq!(heartbeat(&mut client, group, 0).heartbeat_interval_ms, interval_ms);
    }
    assert_eq!(alter(&mut client, GROUP, "g", key, None), ErrorCode::None);
    assert_eq!(heartbeat(&mut client, "g", 0).heartbeat_interval_ms, 5_000);
    assert!(listed(&mut client, GROUP).is_empty());
}

#[test]
fn a_group_session_timeout_removes_a_silent_member() {
    let node = TestNode::start(&[
        ("group.consumer.min.session.timeout.ms", "100"),
        ("group.consumer.session.timeout.ms", "600000"),
        ("group.consumer.heartbeat.interval.ms", "50"),
    ]);
    let mut client = node.client();
    let set = alter(&mut client, GROUP, "g", "consumer.session.timeout.ms", Some("200"));
    assert_eq!(set, ErrorCode::None);
    await_coordinator(&mut client, "g");
    heartbeat(&mut client, "g", 0);
    let request =
        purlin_base::protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest {
            group_ids: vec![Str::from("g")],
            ..Default::default()
        };
    eventually(|| (&*client.call(&request, 1).groups[0].group_state == "Empty").then_some(()));
}

#[test]
fn loggers_are_described_and_altered() {
    let mut client = Client::shared();
    let broker = listed(&mut client, LOGGER).remove(0);
    assert_eq!(alter(&mut client, LOGGER, &broker, "purlin", Some("DEBUG")), ErrorCode::None);
    assert_eq!(describe(&mut client, LOGGER, &broker, "purlin::log"), ("DEBUG".to_owned(), 6));
    assert_eq!(alter(&mut client, LOGGER, &broker, "purlin", None), ErrorCode::None);
    assert_ne!(describe(&mut client, LOGGER, &broker, "purlin::log").0, "DEBUG");
    for (key, level, code) in [
        ("purlin", Some("LOUD"), ErrorCode::InvalidConfig),
        ("unknown", Some("INFO"), ErrorCode::InvalidConfig),
        ("root", None, ErrorCode::InvalidRequest),
    ] {
        assert_eq!(alter(&mut client, LOGGER, &broker, key, level), code);
    }
}

/// kafka-go assigns once, after its join returns, so the join must outlast the topic's creation.
#[test]
fn the_first_join_waits_for_a_missing_topic_on_one_node() {
    let mut client = Client::shared();
    let name = fresh_name("late");
    await_coordinator(&mut client, &name);
    let length = (name.len() as u16).to_be_bytes();
    let subscription = [&[0, 0, 0, 0, 0, 1], &length[..], name.as_bytes(), &[0xff; 4]].concat();
    let request = JoinGroupRequest {
        group_id: Str::from(name.as_str()),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: Str::from("consumer"),
        protocols: vec![JoinGroupProtocol {
            name: Str::from("range"),
            metadata: Bytes::from(subscription),
            ..Default::default()
        }],
        ..Default::default()
    };
    let started = Instant::now();
    assert_eq!(client.call(&request, 2).error_code, ErrorCode::None);
    assert!(started.elapsed() >= Duration::from_millis(2_900), "{:?}", started.elapsed());
}

#[test]
fn broker_configs_show_the_value_in_force() {
    let node = TestNode::start(&[("fetch.max.bytes", "2000000000")]);
    let mut client = node.client();
    let broker = listed(&mut client, BROKER).remove(0);
    let value = |client: &mut Client, key| describe(client, BROKER, &broker, key).0;
    for (key, expected) in [
        ("group.initial.rebalance.delay.ms", "0"),
        ("max.connections.per.ip", "8000"),
        ("offsets.topic.num.partitions", "10"),
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.num.partitions", "10"),
        ("fetch.max.bytes", "57671680"),
        ("group.max.size", "10000"),
    ] {
        assert_eq!(value(&mut client, key), expected, "{key}");
    }
    assert!(value(&mut client, "max.connections").parse::<usize>().expect("a number") <= 10_000);
    for key in ["max.connections", "max.connections.per.ip"] {
        assert_eq!(alter(&mut client, BROKER, "", key, Some("1")), ErrorCode::None);
        assert_eq!(value(&mut client, key), "1");
        assert!(node.client().is_closed(), "{key} applies without a restart");
        assert_eq!(alter(&mut client, BROKER, "", key, None), ErrorCode::None);
    }
    assert_eq!(listed(&mut node.client(), BROKER), [broker.as_str()]);
}

#[test]
fn tools_find_a_recent_kafka_whose_tokens_are_disabled() {
    let node = TestNode::start(&[]);
    let mut client = node.client();
    let broker = listed(&mut client, BROKER).remove(0);
    assert_eq!(
        describe(&mut client, BROKER, &broker, "inter.broker.protocol.version").0,
        "3.9-IV0"
    );
    let created =
        client.call(&crate::common::msg!(delegation_tokens::CreateDelegationTokenRequest {}), 3);
    assert_eq!(created.error_code, ErrorCode::DelegationTokenRequestNotAllowed);
    assert_eq!((&*created.principal_type, &*created.principal_name), ("User", "ANONYMOUS"));
}

#[test]
fn an_address_has_its_own_connection_limit_and_new_connections_have_a_rate() {
    const OVERRIDES: &str = "max.connections.per.ip.overrides";
    let node = TestNode::start(&[]);
    let mut client = node.client();
    let mut set = |key, value| alter(&mut client, BROKER, "", key, value);
    let is_served = || !listed(&mut node.client(), BROKER).is_empty();
    assert_eq!(set(OVERRIDES, Some("localhost:1")), ErrorCode::InvalidRequest);
    assert_eq!(set(OVERRIDES, Some("127.0.0.1:1")), ErrorCode::None);
    assert!(node.client().is_closed());
    assert_eq!(set(OVERRIDES, Some("127.0.0.2:1")), ErrorCode::None);
    assert!(is_served(), "the limit of another address");
    assert_eq!(set(OVERRIDES, Some("127.0.0.1:100")), ErrorCode::None);
    assert_eq!(set("max.connections.per.ip", Some("1")), ErrorCode::None);
    assert!(is_served(), "an override can raise the limit");

    assert_eq!(set("max.connection.creation.rate", Some("10")), ErrorCode::None);
    let began = Instant::now();
    assert!((0..16).all(|_| is_served()));
    assert!(began.elapsed() >= Duration::from_millis(500), "{:?}", began.elapsed());
}

#[test]
fn a_changed_assignment_interval_of_the_brokers_is_the_default_of_groups() {
    let node = TestNode::start(&[]);
    let mut client = node.client();
    for key in ["share.assignment.interval.ms", "streams.assignment.interval.ms"] {
        let of_broker = format!("group.{key}");
        assert_eq!(alter(&mut client, BROKER, "", &of_broker, Some("250")), ErrorCode::None);
        assert_eq!(describe(&mut client, GROUP, "g", key).0, "250");
    }
}

const CODECS: [(&str, Compression); 5] = [
    ("uncompressed", Compression::None),
    ("gzip", Compression::Gzip),
    ("snappy", Compression::Snappy),
    ("lz4", Compression::Lz4),
    ("zstd", Compression::Zstd),
];

#[test]
fn batches_are_stored_in_the_topics_codec() {
    let mut client = Client::shared();
    let text = "compressible ".repeat(100);
    let records = |batch: &Bytes| -> Vec<Record> {
        decode_records(batch, 1 << 20).and_then(Iterator::collect).expect("whole records")
    };
    let targets = CODECS.map(|(name, codec)| (name, Some(codec)));
    for (name, target) in targets.into_iter().chain([("producer", None)]) {
        let topic = client.create("codec", 1, &[("compression.type", name)]);
        for (_, source) in CODECS {
            let sent = batch_with(source, &[&text, "second"]);
            let offset = client.produce(&topic, sent.clone()).base_offset;
            let stored = client.fetch(&topic, offset.0).records.expect("a batch");
            let header = BatchHeader::parse_checked(&stored).expect("a valid batch");
            assert_eq!(header.compression(), Ok(target.unwrap_or(source)), "{source:?} to {name}");
            assert_eq!(records(&stored), records(&sent));
            if target.is_none_or(|target| target == source) {
                assert_eq!(stored[16..], sent[16..], "stored as sent");
            }
        }
    }
}

#[test]
fn recompression_keeps_the_checks_on_a_batch() {
    let mut client = Client::shared();
    let configs = [
        ("compression.type", "zstd"),
        ("max.message.bytes", "1000"),
        ("max.decompressed.message.bytes", "200"),
    ];
    let topic = client.create("checks", 1, &configs);
    let id = client.producer_id();
    for _ in 0..2 {
        assert_eq!(client.produce(&topic, idempotent(id, 0, 0, 3)).base_offset.0, 0);
    }
    let mut corrupt = batch(&["value"]).to_vec();
    corrupt[20] ^= 1;
    for (batch, code) in [
        (Bytes::from(corrupt), ErrorCode::CorruptMessage),
        (batch(&[&"x".repeat(2_000)]), ErrorCode::MessageTooLarge),
        (batch_with(Compression::Zstd, &[&"x".repeat(300)]), ErrorCode::InvalidRecord),
        (batch_with(Compression::Gzip, &[&"x".repeat(300)]), ErrorCode::InvalidRecord),
    ] {
        assert_eq!(client.produce(&topic, batch).error_code, code);
    }
    let plain = client.create("plain", 1, &[("compression.type", "uncompressed"), configs[1]]);
    let expands = batch_with(Compression::Gzip, &[&"x".repeat(2_000)]);
    assert_eq!(client.produce(&plain, expands).error_code, ErrorCode::MessageTooLarge);
}

#[test]
fn recompressed_batches_keep_their_order_when_the_producer_leaves_at_once() {
    let mut client = Client::shared();
    let topic = client.create("leaves", 1, &[("compression.type", "gzip")]);
    let mut producer = Client::shared();
    for count in 1..=20 {
        producer.send(&produce_request(&topic, Some(batch(&vec!["value"; count])), 0), 9);
    }
    drop(producer);
    let stored = eventually(|| Some(headers(&mut client, &topic, 0)).filter(|all| all.len() == 20));
    assert!(stored.iter().map(|header| header.record_count).eq(1..=20));
}
