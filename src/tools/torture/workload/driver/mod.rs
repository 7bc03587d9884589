//! The Kafka client of the workload `queue`: Purlin's own, or librdkafka (feature `librdkafka`). An
//! independent client finds the bugs that go unnoticed because Purlin's client and broker make the
//! same mistake.
//!
//! A key is the number by which the torture run's history identifies a partition.
//!
//! `World` is the state that the run's tasks share, including its options (`load`).

#[cfg(feature = "librdkafka")]
mod librdkafka;

use super::World;
use super::options::producer_options;
use super::queue::{append_records, consumer_options};
use crate::history::{Key, LogOffset, Value};
use purlin_client_core::producer::Delivery;
use purlin_client_core::{Consumer, Producer, ProducerOptions, ProducerRecord, StartAt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The delivery timeout, after which a record's outcome is unknown.
pub(super) const DELIVERY_MS_MAX: u64 = 8_000;

/// The error for a run that asks for librdkafka in a build without it.
#[cfg(not(feature = "librdkafka"))]
const NO_LIBRDKAFKA: &str = "this build has no librdkafka";

/// The text of an error, as the history records it.
pub(super) type ClientError = String;

/// Records that were read: by key, in the order in which they came.
pub(super) type Seen = BTreeMap<Key, Vec<(LogOffset, Value)>>;

/// Sends records.
pub(super) enum Sender {
    /// Purlin's producer.
    Native(Producer),
    #[cfg(feature = "librdkafka")]
    Librdkafka(librdkafka::Sender),
}

/// A record in flight.
pub(super) enum InFlight {
    Native(Delivery),
    #[cfg(feature = "librdkafka")]
    Librdkafka(rdkafka::producer::DeliveryFuture),
}

impl Sender {
    pub(super) async fn start(world: &World) -> Result<Self, ClientError> {
        if world.load.librdkafka {
            #[cfg(feature = "librdkafka")]
            return librdkafka::Sender::start(world).map(Self::Librdkafka);
            #[cfg(not(feature = "librdkafka"))]
            return Err(NO_LIBRDKAFKA.to_owned());
        }
        let cluster = world.cluster("torture-queue").await.map_err(|error| error.to_string())?;
        let options = ProducerOptions { linger_ms: 0, ..producer_options(DELIVERY_MS_MAX) };
        let producer = Producer::start(cluster, options).await;
        producer.map(Self::Native).map_err(|error| error.to_string())
    }

    /// Passes a record to the producer. An error means that it was never sent.
    pub(super) async fn send(
        &self,
        topic: String,
        partition: i32,
        value: String,
    ) -> Result<InFlight, ClientError> {
        match self {
            Self::Native(producer) => {
                let record = ProducerRecord {
                    partition: Some(partition),
                    ..ProducerRecord::new(Arc::from(topic), value)
                };
                let sent = producer.send(record).await;
                sent.map(InFlight::Native).map_err(|error| error.to_string())
            }
            #[cfg(feature = "librdkafka")]
            Self::Librdkafka(sender) => {
                sender.send(&topic, partition, &value).map(InFlight::Librdkafka)
            }
        }
    }
}

impl InFlight {
    /// Waits until the record is stored, and returns its offset if the broker gave one. After an
    /// error the outcome is unknown.
    pub(super) async fn wait(self) -> Result<Option<LogOffset>, ClientError> {
        let offset = match self {
            Self::Native(delivery) => {
                delivery.wait().await.map_err(|error| error.to_string())?.offset.0
            }
            #[cfg(feature = "librdkafka")]
            Self::Librdkafka(delivery) => librdkafka::outcome(delivery).await?,
        };
        // A duplicate batch may be acknowledged without an offset.
        Ok(Some(offset).filter(|offset| *offset >= 0))
    }
}

/// A consumer whose partitions are assigned manually.
pub(super) enum Reader {
    /// Purlin's consumer, which is created at the first assignment.
    Native(Option<Box<Consumer>>),
    #[cfg(feature = "librdkafka")]
    Librdkafka(librdkafka::Reader),
}

impl Reader {
    pub(super) fn new(world: &World) -> Result<Self, ClientError> {
        if world.load.librdkafka {
            #[cfg(feature = "librdkafka")]
            return Ok(Self::Librdkafka(librdkafka::Reader::new()));
            #[cfg(not(feature = "librdkafka"))]
            return Err(NO_LIBRDKAFKA.to_owned());
        }
        Ok(Self::Native(None))
    }

    /// Reads these keys from now on, and nothing else.
    pub(super) async fn assign(
        &mut self,
        world: &World,
        keys: &[Key],
        start: StartAt,
    ) -> Result<(), ClientError> {
        match self {
            Self::Native(consumer) => {
                let cluster = world.cluster("torture-queue").await;
                let cluster = cluster.map_err(|_| "no broker responds".to_owned())?;
                let mut new = Consumer::new(cluster, consumer_options());
                let mut first_error = None;
                for key in keys {
                    let (topic, partition) = world.topic_partition(*key);
                    let assigned = new.assign(&topic, &[partition], start).await;
                    first_error = first_error.or(assigned.err());
                }
                *consumer = Some(Box::new(new));
                first_error.map_or(Ok(()), |error| Err(error.to_string()))
            }
            #[cfg(feature = "librdkafka")]
            Self::Librdkafka(reader) => reader.assign(world, keys, start),
        }
    }

    /// Adds the first records that arrive within `time_limit` to `seen`, and returns their number.
    pub(super) async fn read(
        &mut self,
        world: &World,
        time_limit: Duration,
        seen: &mut Seen,
    ) -> Result<usize, ClientError> {
        match self {
            Self::Native(None) => {
                tokio::time::sleep(time_limit).await;
                Ok(0)
            }
            Self::Native(Some(consumer)) => match timeout(time_limit, consumer.next()).await {
                Ok(Ok(Some(batch))) => {
                    append_records(world, batch, seen).map_err(|error| error.to_string())
                }
                Ok(Err(error)) => Err(error.to_string()),
                Ok(Ok(None)) | Err(_) => Ok(0),
            },
            #[cfg(feature = "librdkafka")]
            Self::Librdkafka(reader) => reader.read(world, time_limit, seen).await,
        }
    }

    /// Whether more records may be ready without a wait.
    pub(super) fn has_ready(&self) -> bool {
        match self {
            Self::Native(consumer) => {
                consumer.as_ref().is_some_and(|consumer| consumer.has_ready())
            }
            #[cfg(feature = "librdkafka")]
            Self::Librdkafka(reader) => reader.has_ready(),
        }
    }
}
