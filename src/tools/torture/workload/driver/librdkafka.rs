//! The sender and the reader of the workload `queue`, implemented with librdkafka.
//!
//! A `Key` is the number by which the torture run's history identifies a partition. The `World` is
//! the state that the run's clients share.

use super::{ClientError, DELIVERY_MS_MAX, Seen};
use crate::history::{Key, LogOffset};
use crate::workload::World;
use crate::workload::options::CLIENT_TIMEOUT_MS;
use purlin_base::env::spawn;
use purlin_client_core::StartAt;
use rdkafka::client::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{Consumer as _, ConsumerContext, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord};
use rdkafka::{Offset, TopicPartitionList};
use std::time::Duration;
use tokio::time::timeout;

/// The most records in one read.
const READ_MAX: usize = 500;

/// Discards librdkafka's logs and errors, because failed connections are expected in a run.
#[derive(Clone)]
struct SilentContext;

impl ClientContext for SilentContext {
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}
    fn error(&self, _: KafkaError, _: &str) {}
}

impl ConsumerContext for SilentContext {}

fn config(world: &World) -> ClientConfig {
    let addresses: Vec<String> = world.bootstrap.iter().map(ToString::to_string).collect();
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", addresses.join(","));
    config.set("client.id", "torture-librdkafka");
    // By default librdkafka would wait for up to 10 s before it tries a node again.
    config.set("reconnect.backoff.max.ms", "500");
    config.set("socket.timeout.ms", CLIENT_TIMEOUT_MS.to_string());
    for (key, value) in world.security().properties() {
        config.set(key, value);
    }
    config
}

pub(in crate::workload) struct Sender(FutureProducer<SilentContext>);

impl Sender {
    pub(super) fn start(world: &World) -> Result<Self, ClientError> {
        let mut config = config(world);
        config.set("enable.idempotence", "true").set("linger.ms", "0");
        config.set("message.timeout.ms", DELIVERY_MS_MAX.to_string());
        let producer = config.create_with_context(SilentContext);
        producer.map(Self).map_err(|error| error.to_string())
    }

    pub(super) fn send(
        &self,
        topic: &str,
        partition: i32,
        value: &str,
    ) -> Result<DeliveryFuture, ClientError> {
        let record = FutureRecord::<(), str>::to(topic).partition(partition).payload(value);
        self.0.send_result(record).map_err(|(error, _)| error.to_string())
    }
}

/// Waits for the record's offset, which is negative if the broker returned none.
pub(super) async fn outcome(delivery: DeliveryFuture) -> Result<LogOffset, ClientError> {
    match delivery.await {
        Ok(Ok(stored)) => Ok(stored.offset),
        Ok(Err((error, _))) => Err(error.to_string()),
        Err(_) => Err("the producer is gone".to_owned()),
    }
}

/// A consumer of explicitly assigned partitions.
pub(in crate::workload) struct Reader {
    /// The client of the current assignment, or `None` before the first assignment.
    consumer: Option<StreamConsumer<SilentContext>>,
    /// Whether the last read returned records, so that more may be ready.
    may_have_more: bool,
}

fn consumer(world: &World) -> Result<StreamConsumer<SilentContext>, ClientError> {
    let mut config = config(world);
    config.set("group.id", "torture-librdkafka").set("enable.auto.commit", "false");
    // An offset that is out of range must be an error, and not a silent reset.
    config.set("auto.offset.reset", "error").set("fetch.wait.max.ms", "200");
    config.create_with_context(SilentContext).map_err(|error| error.to_string())
}

impl Reader {
    pub(super) fn new() -> Self {
        Self { consumer: None, may_have_more: false }
    }

    /// Drops the client on another thread, because it blocks until its own threads have ended.
    fn drop_client(&mut self) {
        if let Some(consumer) = self.consumer.take() {
            // If no thread starts, the client is dropped here.
            let _ = spawn::thread("torture-librdkafka", move || drop(consumer));
        }
    }

    pub(super) fn assign(
        &mut self,
        world: &World,
        keys: &[Key],
        start: StartAt,
    ) -> Result<(), ClientError> {
        let start = match start {
            StartAt::Tail(count) => Offset::OffsetTail(count),
            _ => Offset::Beginning,
        };
        let mut list = TopicPartitionList::new();
        for key in keys {
            let (topic, partition) = world.topic_partition(*key);
            list.add_partition_offset(&topic, partition, start)
                .map_err(|error| error.to_string())?;
        }
        self.may_have_more = false;
        self.drop_client();
        // Each assignment gets a new client. Reassigning one that is still stopping its partitions
        // fails an assertion (librdkafka 2.12, `rktp_started`).
        let consumer = self.consumer.insert(consumer(world)?);
        consumer.assign(&list).map_err(|error| error.to_string())
    }

    /// Adds the offsets and values of the next records to `seen`, and returns how many there were.
    /// It waits up to `time_limit` for the first record.
    pub(super) async fn read(
        &mut self,
        world: &World,
        time_limit: Duration,
        seen: &mut Seen,
    ) -> Result<usize, ClientError> {
        let Some(consumer) = &self.consumer else {
            tokio::time::sleep(time_limit).await;
            return Ok(0);
        };
        let mut count = 0;
        let mut time_limit = time_limit;
        while count < READ_MAX {
            let message = match timeout(time_limit, consumer.recv()).await {
                Ok(message) => message.map_err(|error| error.to_string())?,
                Err(_) => break,
            };
            // After the first record, only those that are ready are taken.
            time_limit = Duration::ZERO;
            if let Some(key) = world.key(message.topic(), message.partition()) {
                let text = message.payload().and_then(|value| std::str::from_utf8(value).ok());
                let value = text.and_then(|text| text.trim_end().parse().ok()).unwrap_or_default();
                seen.entry(key).or_default().push((message.offset(), value));
                count += 1;
            }
        }
        self.may_have_more = count > 0;
        Ok(count)
    }

    pub(super) fn has_ready(&self) -> bool {
        self.may_have_more
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.drop_client();
    }
}
