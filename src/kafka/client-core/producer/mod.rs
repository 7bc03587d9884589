//! The producer, which gathers records into batches per partition, sends them to the leaders, and
//! retries them in order.
//!
//! `send` puts a record into the open batch of its partition and returns at once, or waits while
//! the buffer is full. One task per producer drains the batches. With idempotence (the default) a
//! broker stores each batch once and in order, however often it is sent (KIP-98).
//!
//! Without idempotence a retry may store a batch twice, and with more than one request in flight, a
//! retried batch may be stored after the next one; the protocol cannot prevent that.

mod accumulator;
mod batch;
mod outcome;
mod responses;
pub(super) mod sender;
mod transaction;

pub use crate::writer::Acks;
pub use outcome::{Acknowledged, Delivery};
pub use transaction::{
    GroupOffsets, TransactionError, TransactionOptions, TransactionVersion, TransactionalProducer,
};

use super::partitioner::Partitioner;
use super::{Cluster, Error};
use crate::limits;
use accumulator::Accumulator;
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::protocol::records::{self, Compression, Header};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Bytes of records that a producer holds before `send` waits, by default.
const CLIENT_BUFFER_BYTES_DEFAULT: usize = 32 * 1024 * 1024;

/// Settings of a producer.
#[derive(Debug, Clone)]
pub struct ProducerOptions {
    /// Which replicas must have a record before the broker acknowledges it.
    pub acks: Acks,
    /// Whether each record is stored once. Needs `acks=all`, and at most five requests in flight.
    pub idempotence: bool,
    /// The compression of batches.
    pub compression: Compression,
    /// How long a batch that is not full waits for more.
    pub linger_ms: u64,
    /// The size at which a batch is full, before compression.
    pub batch_bytes: usize,
    /// The bytes that are buffered before `send` waits.
    pub buffer_bytes: usize,
    /// The most requests that are in flight to one broker.
    pub in_flight_max: usize,
    /// How long a broker may take for one request.
    pub request_timeout_ms: u64,
    /// The time limit for a record, from `send` to its last attempt.
    pub delivery_timeout_ms: u64,
    /// How records find their partition.
    pub partitioner: Partitioner,
    /// Whether a broker may create a topic that does not exist.
    pub create_topics: bool,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotence: true,
            compression: Compression::None,
            linger_ms: 5,
            batch_bytes: 64 * 1024,
            buffer_bytes: CLIENT_BUFFER_BYTES_DEFAULT,
            in_flight_max: limits::CLIENT_PARTITION_IN_FLIGHT_MAX,
            request_timeout_ms: 30_000,
            delivery_timeout_ms: 120_000,
            partitioner: Partitioner::Murmur2,
            create_topics: false,
        }
    }
}

/// A record to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerRecord {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition. With `None`, the partitioner chooses it.
    pub partition: Option<i32>,
    /// The timestamp in milliseconds since 1970. `None` stands for the current time.
    pub timestamp_ms: Option<i64>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in their order; a name may come more than once.
    pub headers: Vec<Header>,
}

impl ProducerRecord {
    /// A record with a value alone.
    #[must_use]
    pub fn new(topic: Arc<str>, value: impl Into<Bytes>) -> Self {
        Self {
            topic,
            partition: None,
            timestamp_ms: None,
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
        }
    }

    /// An upper bound on the bytes that the record takes in a batch, before compression.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        records::record_bytes(self.key.as_deref(), self.value.as_deref(), &self.headers)
    }
}

/// The delivery counts of a producer since its start.
#[derive(Debug, Clone, Default)]
pub struct Totals {
    /// Records that were acknowledged (with `acks=0`: sent).
    pub acknowledged: u64,
    /// Records that were given up.
    pub failed: u64,
    /// Batches that were acknowledged.
    pub batches: u64,
    /// Bytes of those batches, as sent.
    pub batch_bytes: u64,
    /// Attempts beyond the first, of any batch.
    pub retries: u64,
    /// The nanoseconds spent encoding and compressing batches, which a single task does.
    pub packing_ns: u64,
    /// Why the first of the failed records was given up.
    pub first_error: Option<Error>,
}

/// Sends records. Methods take `&self`: share it in an `Arc`.
#[derive(Debug)]
pub struct Producer {
    /// The batches that wait to be sent, shared with the task that sends them.
    accumulator: Arc<Accumulator>,
    cluster: Arc<Cluster>,
    /// Has one permit for each free byte of `buffer_bytes`.
    memory: Arc<Semaphore>,
}

impl Producer {
    /// Starts a producer; with idempotence it gets its producer id first.
    ///
    /// # Errors
    /// [`Error::Settings`] for settings that contradict one another, or the error of the request
    /// for a producer id.
    pub async fn start(cluster: Arc<Cluster>, options: ProducerOptions) -> Result<Self, Error> {
        check(&options)?;
        let memory = Arc::new(Semaphore::new(options.buffer_bytes));
        let accumulator = Arc::new(Accumulator::new(options, memory.clone(), None));
        let mut sender = sender::Sender::new(cluster.clone(), accumulator.clone());
        sender.acquire_producer_id().await?;
        drop(spawn::spawn("client-producer", sender.run()));
        Ok(Self { accumulator, cluster, memory })
    }

    /// Starts a producer that gets its producer id with each transaction.
    fn start_transactional(
        cluster: Arc<Cluster>,
        options: ProducerOptions,
        session: Arc<transaction::Session>,
    ) -> Self {
        let memory = Arc::new(Semaphore::new(options.buffer_bytes));
        let accumulator = Arc::new(Accumulator::new(options, memory.clone(), Some(session)));
        let sender = sender::Sender::new(cluster.clone(), accumulator.clone());
        drop(spawn::spawn("client-producer", sender.run()));
        Self { accumulator, cluster, memory }
    }

    /// Queues a record, and waits while the buffer is full. The returned delivery reports its
    /// outcome, and may be dropped.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], [`Error::UnknownPartition`], [`Error::RecordTooLarge`],
    /// [`Error::Closed`], or the error of a metadata request.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery, Error> {
        let bytes = record.bytes_max();
        let bytes_max = self.accumulator.options.buffer_bytes.min(limits::CLIENT_RECORD_BYTES_MAX);
        if bytes > bytes_max {
            return Err(Error::RecordTooLarge { bytes, bytes_max });
        }
        if !self.accumulator.has_topic(&record.topic) {
            let topic = if self.accumulator.options.create_topics {
                self.cluster.require_or_create_topic(&record.topic).await?
            } else {
                self.cluster.require_topic(&record.topic).await?
            };
            self.accumulator.update_topic(&topic);
        }
        let permits = u32::try_from(bytes)
            .map_err(|_| Error::RecordTooLarge { bytes, bytes_max: u32::MAX as usize })?;
        let permit = match self.memory.try_acquire_many(permits) {
            Ok(permit) => permit,
            Err(_) => {
                let _skip_linger = self.accumulator.skip_linger();
                self.memory.acquire_many(permits).await.map_err(|_| Error::Closed)?
            }
        };
        let delivery = self.accumulator.append(record, bytes)?;
        // `Accumulator::resolve` returns the permits when the batch is done.
        permit.forget();
        Ok(delivery)
    }

    /// Waits until every record that was queued before is acknowledged or has failed.
    pub async fn flush(&self) {
        self.accumulator.flush().await;
    }

    /// The delivery counts so far.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.accumulator.totals()
    }

    /// Flushes, and ends the producer.
    pub async fn close(self) -> Totals {
        self.flush().await;
        self.totals()
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.accumulator.close();
        if self.accumulator.session.is_some() {
            // The transaction's unsent records are dropped, because nobody can commit them now.
            self.accumulator.fail_transaction(Error::Closed);
        }
    }
}

fn check(options: &ProducerOptions) -> Result<(), Error> {
    let settings = |what: &str| Err(Error::Settings(what.to_owned()));
    if options.in_flight_max == 0 || options.batch_bytes == 0 {
        return settings("the number of open requests and the batch size must be above 0");
    }
    if options.buffer_bytes < options.batch_bytes || options.buffer_bytes > Semaphore::MAX_PERMITS {
        return settings("the buffer must hold at least one batch");
    }
    if options.in_flight_max >= limits::CLIENT_IN_FLIGHT_MAX {
        return settings("at most 63 requests may be open at once");
    }
    if !options.idempotence {
        return Ok(());
    }
    if options.acks != Acks::All {
        return settings("idempotence needs acks=all; switch it off to use acks 0 or 1");
    }
    if options.in_flight_max > limits::CLIENT_PARTITION_IN_FLIGHT_MAX {
        return settings("idempotence allows at most 5 open requests; switch it off to have more");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_contradict_one_another_are_refused() {
        assert!(check(&ProducerOptions::default()).is_ok());
        let bad = [
            ProducerOptions { acks: Acks::Leader, ..Default::default() },
            ProducerOptions { in_flight_max: 6, ..Default::default() },
            ProducerOptions { in_flight_max: 0, ..Default::default() },
            ProducerOptions { buffer_bytes: 1, ..Default::default() },
        ];
        for options in bad {
            assert!(matches!(check(&options), Err(Error::Settings(_))), "{options:?}");
        }
        let many = ProducerOptions { idempotence: false, in_flight_max: 20, ..Default::default() };
        assert!(check(&many).is_ok());
    }
}
