//! librdkafka consumers that begin to read just after their coordinator has moved. They are no
//! members, so no heartbeat tells them of the move first.

use crate::common::brokers::{Brokers, TIMEOUT};
use crate::common::cluster::Cluster;
use crate::common::load::{Load, Plan, Start};
use crate::common::wait::Wait;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::message::Message as _;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::time::Duration;

const TOPIC: &str = "orders";
const COMMITTED: i64 = 3;

fn list(partitions: &[i32], offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for partition in partitions {
        list.add_partition_offset(TOPIC, *partition, offset).expect("a partition");
    }
    list
}

/// A consumer that has committed both partitions, and so is connected to its coordinator.
fn consumer(bootstrap: &str, group: &str) -> BaseConsumer {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", group);
    config.set("enable.auto.commit", "false").set("auto.offset.reset", "earliest");
    let consumer: BaseConsumer = config.create().expect("librdkafka takes the settings");
    let offsets = list(&[0, 1], Offset::Offset(COMMITTED));
    Wait::up_to(TIMEOUT).until("a commit", || consumer.commit(&offsets, CommitMode::Sync).is_ok());
    consumer
}

/// The offset of the first record of each partition, and the errors that came meanwhile.
fn first_records(consumer: &BaseConsumer) -> (Vec<i64>, Vec<String>) {
    let (mut first, mut errors) = (BTreeMap::new(), Vec::new());
    let deadline = Wait::up_to(TIMEOUT).start();
    while first.len() < 2 {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(record)) => _ = first.entry(record.partition()).or_insert(record.offset()),
            Some(Err(error)) => errors.push(error.to_string()),
            None => deadline.pause(|| format!("only read {first:?}; errors: {errors:?}")),
        }
    }
    (first.into_values().collect(), errors)
}

pub fn librdkafka_reads_on_when_it_asks_a_former_coordinator_for_offsets() {
    let cluster = Cluster::start_with(2, &["--set=offsets.topic.num.partitions=1"]);
    cluster.create_topic(TOPIC, 2, 1, &[]);
    let load = Load::start(&cluster.bootstrap(), Plan::new(TOPIC, 2), Start::now());
    load.wait_for_more(20, TIMEOUT);
    drop(load.stop());
    let [plain, growing] = ["plain", "growing"].map(|group| consumer(&cluster.bootstrap(), group));

    let (site, groups) = (Brokers::Purlin(cluster), ["plain".to_owned()]);
    let Brokers::Purlin(cluster) = &site else { unreachable!() };
    let former = site.coordinator(&groups);
    let next = 3 - former;
    cluster.output(&format!("partition reassign __consumer_offsets:0 --to {next},{former}"));
    Wait::up_to(TIMEOUT).until("the move", || {
        // Fails until the new leader is in sync.
        let _ = cluster.command(&["partition", "elect", "__consumer_offsets:0"]);
        site.coordinator(&groups) == next
    });

    plain.assign(&list(&[0, 1], Offset::Stored)).expect("assigned");
    assert_eq!(first_records(&plain), (vec![COMMITTED; 2], Vec::new()));
    // The assignment changes while its offsets are being fetched. librdkafka then reports the error.
    for partition in [0, 1] {
        growing.incremental_assign(&list(&[partition], Offset::Stored)).expect("assigned");
    }
    assert_eq!(first_records(&growing).0, [COMMITTED; 2]);
}
