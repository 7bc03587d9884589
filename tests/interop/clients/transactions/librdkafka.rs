//! The librdkafka copier; `copiers.rs` describes what it does.

use crate::common::load::librdkafka::producer_config;
use rdkafka::client::ClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::{Message as _, OwnedMessage};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, mpsc};
use std::time::{Duration, Instant};

/// The environment variable with the copier's arguments.
pub const ARGUMENTS: &str = "TRANSACTIONS_COPIER";

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const HANG_TIMEOUT: Duration = Duration::from_secs(5);
const BATCH_TIME: Duration = Duration::from_millis(50);

type Producer = ThreadedProducer<DefaultProducerContext>;

/// Records that were read and not yet committed. After an abort they are written again.
#[derive(Default)]
struct Pending(Mutex<Vec<OwnedMessage>>);

impl Pending {
    fn records(&self) -> MutexGuard<'_, Vec<OwnedMessage>> {
        self.0.lock().expect("not poisoned")
    }
}

impl ClientContext for Pending {}

impl ConsumerContext for Pending {
    /// The assignor is eager, so every partition restarts from its committed offset.
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, _: &Rebalance<'_>) {
        self.records().clear();
    }
}

/// Repeats a call for as long as librdkafka allows that.
fn retry(mut call: impl FnMut() -> KafkaResult<()>) -> KafkaResult<()> {
    loop {
        match call() {
            Err(KafkaError::Transaction(error)) if error.is_retriable() => eprintln!("{error}"),
            Err(KafkaError::Flush(code)) => eprintln!("flush: {code}"),
            result => return result,
        }
    }
}

fn new_producer(bootstrap: &str, id: &str) -> Producer {
    let mut config = producer_config(bootstrap);
    config.set("transactional.id", id).set("transaction.timeout.ms", "120000");
    let producer: Producer = config.create().expect("a producer");
    retry(|| producer.init_transactions(CALL_TIMEOUT)).expect("InitProducerId");
    producer
}

/// Adds the pending records' offsets to the transaction; `None` if the call hangs. librdkafka can
/// hang past its timeout when the group coordinator that it remembers has left the metadata.
fn send_offsets(producer: &Producer, consumer: &BaseConsumer<Pending>) -> Option<KafkaResult<()>> {
    let mut offsets = TopicPartitionList::new();
    let records = consumer.context().records();
    let last: BTreeMap<_, _> = records
        .iter()
        .map(|record| ((record.topic(), record.partition()), record.offset()))
        .collect();
    for ((topic, partition), offset) in last {
        offsets.add_partition_offset(topic, partition, Offset::Offset(offset + 1)).expect("valid");
    }
    let group = consumer.group_metadata().expect("a group");
    let producer = producer.clone();
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::spawn(move || {
        sender.send(retry(|| producer.send_offsets_to_transaction(&offsets, &group, CALL_TIMEOUT)))
    });
    receiver.recv_timeout(HANG_TIMEOUT).ok()
}

fn write(producer: &Producer, output: &str, records: &[OwnedMessage]) -> KafkaResult<()> {
    records.iter().try_for_each(|record| {
        let value = record.payload().expect("a value").to_ascii_uppercase();
        let copy = BaseRecord::to(output).key(record.key().expect("a key")).payload(&value);
        producer.send(copy).map_err(|(error, _)| error)
    })?;
    retry(|| producer.flush(CALL_TIMEOUT))
}

/// Copies until the process is killed.
pub fn copy(arguments: &str) -> ! {
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let [bootstrap, group, id, input, output] = arguments[..] else { panic!("{arguments:?}") };
    let mut producer = new_producer(bootstrap, id);
    let consumer: BaseConsumer<Pending> = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", group)
        .set("isolation.level", "read_committed")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("partition.assignment.strategy", "range")
        .set("session.timeout.ms", "6000")
        .set("heartbeat.interval.ms", "500")
        .set("fetch.wait.max.ms", "100")
        .set("reconnect.backoff.max.ms", "200")
        .create_with_context(Pending::default())
        .expect("a consumer");
    consumer.subscribe(&[input]).expect("subscribed");
    let mut transactions = 0;
    loop {
        let started = Instant::now();
        while started.elapsed() < BATCH_TIME || consumer.context().records().is_empty() {
            if let Some(Ok(record)) = consumer.poll(BATCH_TIME) {
                consumer.context().records().push(record.detach());
            }
        }
        transactions += 1;
        producer.begin_transaction().expect("no transaction is open");
        let mut result = write(&producer, output, &consumer.context().records());
        if result.is_ok() {
            let Some(sent) = send_offsets(&producer, &consumer) else {
                eprintln!("replacing a producer that hangs");
                producer = new_producer(bootstrap, id);
                continue;
            };
            result = sent;
        }
        if result.is_ok() && transactions % 5 != 0 {
            result = retry(|| producer.commit_transaction(CALL_TIMEOUT));
            if result.is_ok() {
                consumer.context().records().clear();
                continue;
            }
        }
        if let Err(error) = result {
            eprintln!("aborting: {error}");
        }
        retry(|| producer.abort_transaction(CALL_TIMEOUT)).expect("no fatal error");
    }
}
