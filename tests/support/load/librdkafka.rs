//! librdkafka as the client of a load.

use super::{
    Client, Id, Plan, READ_STALL_LIMIT, Reading, Shared, Watch, note, send_by_plan, value_of, whole,
};
use crate::wait::Wait;
use rdkafka::admin::AdminClient;
use rdkafka::client::{ClientContext, DefaultClientContext};
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::producer::{
    BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer,
};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub(super) const CLIENT: Client = Client { produce, follow, read_all };

/// A librdkafka client for administration that tells nobody of refused connections.
pub fn quiet_admin(bootstrap: &str) -> AdminClient<DefaultClientContext> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("log_level", "0");
    config.set("reconnect.backoff.max.ms", "200").set("socket.timeout.ms", "3000");
    config.create().expect("an admin client")
}

struct Deliveries(Arc<Shared>);

impl ClientContext for Deliveries {
    // Refused connections are what these tests make, not news.
    fn log(&self, _: rdkafka::config::RDKafkaLogLevel, _: &str, _: &str) {}
    fn error(&self, _: KafkaError, _: &str) {}
}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<usize>;

    fn delivery(&self, result: &DeliveryResult<'_>, index: Self::DeliveryOpaque) {
        let offset = result.as_ref().map(|message| message.offset());
        self.0.resolve(*index, offset.map_err(|(error, _)| error.to_string()));
    }
}

/// librdkafka's settings: idempotent, `acks=all`, otherwise its defaults, but for reconnecting: a
/// client that waits for ten seconds before it tries a broker again measures itself.
pub fn producer_config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("enable.idempotence", "true")
        .set("acks", "all")
        .set("message.timeout.ms", "120000")
        .set("reconnect.backoff.ms", "20")
        .set("reconnect.backoff.max.ms", "200")
        .set("log_level", "0");
    config
}

fn produce(bootstrap: &str, shared: &Arc<Shared>, plan: &Plan) {
    let mut config = producer_config(bootstrap);
    for (key, value) in &plan.settings {
        config.set(key, value);
    }
    let producer: ThreadedProducer<Deliveries> =
        config.create_with_context(Deliveries(Arc::clone(shared))).expect("a producer");
    send_by_plan(shared, plan, |partition, id, index| {
        hand_over(&producer, plan, partition, id, index, shared);
    });
    if shared.abandon.load(Ordering::SeqCst) {
        return;
    }
    // What is open after that is "unknown" in the history.
    let _ = producer.flush(Duration::from_secs(60));
    if let Some((error, text)) = producer.client().fatal_error() {
        panic!("librdkafka's producer gave up for good: {error:?}: {text}");
    }
}

fn hand_over(
    producer: &ThreadedProducer<Deliveries>,
    plan: &Plan,
    partition: i32,
    id: Id,
    index: usize,
    shared: &Shared,
) {
    let value = value_of(id, plan.value_bytes);
    let mut record = BaseRecord::<(), str, _>::with_opaque_to(&plan.topic, Box::new(index))
        .partition(partition)
        .payload(value.as_str());
    loop {
        match producer.send(record) {
            Ok(()) => return,
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), back))
                if !shared.stop.load(Ordering::SeqCst) =>
            {
                record = back;
                std::thread::sleep(Duration::from_millis(2));
            }
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                // The load has ended before this record, its last, was sent.
                whole(&shared.sent).truncate(index);
                return;
            }
            Err((error, _)) => panic!("librdkafka refuses record {id}: {error}"),
        }
    }
}

struct Quiet;

impl ClientContext for Quiet {
    fn log(&self, _: rdkafka::config::RDKafkaLogLevel, _: &str, _: &str) {}
    fn error(&self, _: KafkaError, _: &str) {}
}

impl ConsumerContext for Quiet {}

fn consumer(bootstrap: &str, topic: &str, partitions: i32) -> BaseConsumer<Quiet> {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error")
        .set("reconnect.backoff.ms", "20")
        .set("reconnect.backoff.max.ms", "200")
        .set("fetch.wait.max.ms", "100")
        .set("log_level", "0");
    let consumer: BaseConsumer<Quiet> = config.create_with_context(Quiet).expect("a consumer");
    let mut list = TopicPartitionList::new();
    for partition in 0..partitions {
        list.add_partition_offset(topic, partition, Offset::Offset(0)).expect("a partition");
    }
    consumer.assign(&list).expect("assigned");
    consumer
}

fn take(reading: &mut Reading, message: &rdkafka::message::BorrowedMessage<'_>) {
    let value = message.payload().expect("a value");
    note(reading, message.partition(), message.offset(), value);
}

/// Everything in a topic, from offset 0 to the high watermarks of now.
///
/// # Panics
/// When it stands still for long.
pub fn read_all(bootstrap: &str, topic: &str, partitions: i32) -> Reading {
    let consumer = consumer(bootstrap, topic, partitions);
    let mut reading = Reading { reader: "the end".to_owned(), ..Reading::default() };
    let mut open = std::collections::BTreeMap::new();
    for partition in 0..partitions {
        let high = high_watermark(&consumer, topic, partition);
        if high > 0 {
            open.insert(partition, high);
        }
    }
    let mut last = Instant::now();
    while !open.is_empty() {
        assert!(last.elapsed() < READ_STALL_LIMIT, "reading stands still; still open: {open:?}");
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(200)) else { continue };
        last = Instant::now();
        take(&mut reading, &message);
        if open.get(&message.partition()).is_some_and(|end| message.offset() + 1 >= *end) {
            open.remove(&message.partition());
        }
    }
    // Beyond the end that was known at first: those are no fault, but not needed either.
    reading
}

fn high_watermark(consumer: &BaseConsumer<Quiet>, topic: &str, partition: i32) -> i64 {
    let deadline = Wait::up_to(READ_STALL_LIMIT).every_ms(50).start();
    loop {
        match consumer.fetch_watermarks(topic, partition, Duration::from_secs(5)) {
            Ok((low, high)) => {
                assert_eq!(low, 0, "nothing was deleted");
                return high;
            }
            Err(error) => {
                deadline.pause(|| format!("{topic}-{partition}: {error}"));
            }
        }
    }
}

/// Reads a topic along, from its beginning.
pub fn follow(bootstrap: &str, topic: &str, partitions: i32) -> Watch<Reading> {
    let consumer = consumer(bootstrap, topic, partitions);
    Watch::start(move |stop| {
        let mut reading = Reading { reader: "the follower".to_owned(), ..Reading::default() };
        while !stop.load(Ordering::SeqCst) {
            // Errors tell of brokers that are down; the records come later.
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(50)) {
                take(&mut reading, &message);
            }
        }
        reading
    })
}
