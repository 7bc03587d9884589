//! A topic is deleted and created again under running librdkafka clients.

use crate::common::cluster::Cluster;
use crate::common::wait::{LIMIT, eventually};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::Message as _;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::time::{Duration, Instant};

const OLD: usize = 50;
const NEW: usize = 60;

fn config(cluster: &Cluster) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.bootstrap()).set("log_level", "0");
    config
}

fn member(cluster: &Cluster, group: &str, reset: &str) -> BaseConsumer {
    let mut config = config(cluster);
    config.set("group.id", group).set("auto.offset.reset", reset);
    let consumer: BaseConsumer =
        config.set("enable.auto.commit", "false").create().expect("a consumer");
    consumer.subscribe(&["t"]).expect("subscribed");
    consumer
}

fn values(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}-{number}")).collect()
}

fn write(producer: &BaseProducer, values: &[String]) {
    for value in values {
        producer.send(BaseRecord::<(), str>::to("t").payload(value)).expect("queued");
    }
    producer.flush(LIMIT).expect("the producer goes on");
}

fn read(consumer: &BaseConsumer, count: usize) -> Vec<String> {
    let (mut read, began) = (Vec::new(), Instant::now());
    while read.len() < count && began.elapsed() < LIMIT {
        if let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
            read.push(String::from_utf8_lossy(message.payload().expect("a value")).into_owned());
        }
    }
    read
}

/// Commits a position that has a leader epoch of the deleted topic.
fn expect_refusal(consumer: &BaseConsumer, position: &TopicPartitionList) {
    eventually("the refusal", || {
        let error = consumer.commit(position, CommitMode::Sync).expect_err("it is not stored");
        (error.rdkafka_error_code() == Some(RDKafkaErrorCode::IllegalGeneration)).then_some(())
    });
}

#[test]
fn librdkafka_goes_on_in_a_recreated_topic_and_a_restarted_group_skips_nothing() {
    let mut cluster = Cluster::start_with(2, &["--set=group.initial.rebalance.delay.ms=0"]);
    cluster.fill_with("t", &[2, 1], "");
    cluster.node(2).terminate();
    cluster.restart(2);
    cluster.wait_in_sync(LIMIT);
    cluster.elect_preferred(LIMIT);

    let producer: BaseProducer = config(&cluster).create().expect("a producer");
    let [running, restarted] = ["running", "restarted"].map(|it| member(&cluster, it, "earliest"));
    let (old, new) = (values("old", OLD), values("new", NEW));
    write(&producer, &old);
    assert_eq!([read(&running, OLD), read(&restarted, OLD)], [old.clone(), old]);
    let position = restarted.position().expect("a position");
    assert_eq!(position.elements()[0].offset(), Offset::Offset(OLD as i64));

    cluster.output("topic delete t --yes");
    cluster.fill_with("t", &[1, 2], "");
    expect_refusal(&restarted, &position);
    // The consumer cannot end while a list refers to its partitions.
    drop((position, restarted));
    write(&producer, &new);
    assert_eq!(read(&running, NEW), new);
    assert_eq!(read(&member(&cluster, "restarted", "latest"), NEW), new);
}
