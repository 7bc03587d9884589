//! Somebody who asks for a group's committed offsets all along, with librdkafka.

use super::brokers::TIMEOUT;
use super::journal::Poll;
use crate::common::load::Watch;
use crate::common::now_ms;
use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Time between two questions.
const PAUSE: Duration = Duration::from_millis(200);

struct Quiet;

impl ClientContext for Quiet {
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}
    fn error(&self, _: KafkaError, _: &str) {}
}

impl ConsumerContext for Quiet {}

/// Asks until it is stopped, and gives all answers.
pub fn watch(bootstrap: &str, group: &str, topic: &str, partitions: i32) -> Watch<Vec<Poll>> {
    let poller = OffsetPoller::new(bootstrap, group, topic, partitions);
    Watch::start(move |stop| {
        let mut polls = Vec::new();
        while !stop.load(Ordering::SeqCst) {
            // Errors tell of a coordinator that is gone; the next question finds another.
            polls.extend(poller.query());
            std::thread::sleep(PAUSE);
        }
        polls
    })
}

/// Waits until the group has committed just these offsets, one for each partition, if any.
pub fn committed(
    bootstrap: &str,
    group: &str,
    topic: &str,
    offsets: &[Option<i64>],
    report: impl Fn() -> String,
) {
    let poller =
        OffsetPoller::new(bootstrap, group, topic, i32::try_from(offsets.len()).expect("few"));
    let wanted = (0..).zip(offsets).filter_map(|(partition, offset)| Some((partition, (*offset)?)));
    let wanted: BTreeMap<i32, i64> = wanted.collect();
    let started = Instant::now();
    loop {
        let poll = poller.query();
        if poll.as_ref().is_some_and(|poll| poll.offsets == wanted) {
            return;
        }
        assert!(
            started.elapsed() < TIMEOUT,
            "{group} has committed {poll:?}, not {wanted:?}\n{}",
            report()
        );
        std::thread::sleep(PAUSE);
    }
}

struct OffsetPoller {
    consumer: BaseConsumer<Quiet>,
    list: TopicPartitionList,
}

impl OffsetPoller {
    fn new(bootstrap: &str, group: &str, topic: &str, partitions: i32) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("group.id", group);
        config.set("reconnect.backoff.ms", "20").set("reconnect.backoff.max.ms", "200");
        let consumer = config.create_with_context(Quiet).expect("a consumer");
        let mut list = TopicPartitionList::new();
        for partition in 0..partitions {
            list.add_partition(topic, partition);
        }
        Self { consumer, list }
    }

    fn query(&self) -> Option<Poll> {
        let requested_ms = now_ms();
        let limit = Duration::from_secs(5);
        let response = self.consumer.committed_offsets(self.list.clone(), limit).ok()?;
        let mut offsets = BTreeMap::new();
        for topic_partition in response.elements() {
            topic_partition.error().ok()?;
            if let Offset::Offset(offset) = topic_partition.offset() {
                offsets.insert(topic_partition.partition(), offset);
            }
        }
        Some(Poll { requested_ms, offsets })
    }
}
