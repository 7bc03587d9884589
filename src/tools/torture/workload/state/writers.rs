//! The writers of the torture workload `state`. They write keyed records and tombstones, with and
//! without transactions, and commit offsets.
//!
//! A *burst* is a few records that are sent together. A topic's `Role` says what the workload uses
//! it for. The *history* is the run's record of events, which the checker reads.

use super::context::Context;
use super::operator::TopicOperator;
use super::shared::{PARTITIONS, Role, Tombstone, Topic};
use super::swarm::Feature;
use crate::check::{Event, PartitionIncarnation};
use crate::workload::driver::DELIVERY_MS_MAX;
use crate::workload::options::{CLIENT_TIMEOUT_MS, RETRY_BACKOFF, producer_options};
use crate::workload::txn;
use bytes::Bytes;
use purlin_base::env::rng::Seeded;
use purlin_base::ordered::Tree as _;
use purlin_base::protocol::records::Header;
use purlin_base::types::Offset;
use purlin_client_core::producer::{Delivery, TransactionVersion};
use purlin_client_core::{
    Admin, Error, GroupOffsets, Producer, ProducerOptions, ProducerRecord, TransactionError,
    TransactionalProducer,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of transactional ids. A slot is the number of one of them.
pub(super) const SLOTS: u32 = 2;

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(15);

/// Most writes go to a small range of hot keys, which moves on this often. Earlier keys are rarely
/// written again, so that no later write hides a lost value, or a deleted one that has come back.
const HOT_KEYS_PERIOD_MS: i64 = 4_000;

/// A writer's bursts per second, for each 1,000 records per second of `--rate`.
const BURSTS_PER_THOUSAND_RECORDS: u64 = 12;

/// A write that is in the history.
struct Write {
    id: u64,
    topic_partition: PartitionIncarnation,
    /// The key, if it is a tombstone outside a transaction.
    deleted_key: Option<u64>,
}

/// Writes records, transactions and offset commits.
pub(crate) struct Writer {
    context: Context,
    /// Deletes and recreates the topic whose role is `Recreated`.
    operator: TopicOperator,
}

impl Writer {
    pub(super) fn new(context: &Context) -> Self {
        Self { context: context.clone(), operator: TopicOperator::new(context) }
    }

    /// Draws a record, and notes it as sent.
    fn draw_and_note_record(
        &self,
        topic: &Topic,
        index: i32,
        transaction: Option<u64>,
        rng: &mut Seeded,
    ) -> (Write, ProducerRecord) {
        let hot_keys = self.context.state.swarm.hot_keys;
        let first_hot = (self.context.now() / HOT_KEYS_PERIOD_MS).unsigned_abs() * hot_keys;
        let is_cold = first_hot > 0 && rng.chance(25);
        let key = if is_cold { rng.below(first_hot) } else { first_hot + rng.below(hot_keys) };
        let tombstone =
            self.context.has(Feature::Tombstones) && rng.chance(if is_cold { 70 } else { 20 });
        let id = self.context.next_id();
        let topic_partition = topic.partition(index);
        self.context.record(&Event::Sent {
            place: topic_partition.clone(),
            id,
            key,
            tombstone,
            transaction,
        });
        let text = Bytes::from(id.to_string());
        let record = ProducerRecord {
            topic: Arc::from(topic.name.as_str()),
            partition: Some(index),
            timestamp_ms: None,
            key: Some(Bytes::from(key.to_string())),
            value: (!tombstone).then(|| text.clone()),
            headers: vec![Header { key: Bytes::from_static(b"id"), value: Some(text) }],
        };
        (
            Write {
                id,
                topic_partition,
                deleted_key: (tombstone && transaction.is_none()).then_some(key),
            },
            record,
        )
    }

    /// Waits for the response, and notes it. Returns the offset.
    async fn await_acknowledgement(&self, write: Write, delivery: Delivery) -> Option<i64> {
        let stored = delivery.wait().await.ok();
        let Some(offset) = stored.map(|stored| stored.offset.0).filter(|at| *at >= 0) else {
            self.context.record_reached("write indeterminate");
            return None;
        };
        self.context.record(&Event::Acknowledged { id: write.id, offset });
        let mut known = self.context.known();
        known.has_written = true;
        if let Some(key) = write.deleted_key {
            known.tombstones.insert(
                write.id,
                Tombstone { topic_partition: write.topic_partition, key, offset },
            );
        }
        Some(offset)
    }

    async fn start_producer(&self, delivery_timeout_ms: u64) -> Result<Producer, Error> {
        let options = ProducerOptions { linger_ms: 0, ..producer_options(delivery_timeout_ms) };
        Producer::start(self.context.world.cluster("torture-state").await?, options).await
    }

    /// Writes one record to each of these partitions. Returns their offsets, if all were stored.
    async fn write_burst(
        &self,
        producer: &Producer,
        topic: &Topic,
        partitions: Vec<i32>,
        rng: &mut Seeded,
    ) -> Option<BTreeMap<i32, i64>> {
        let mut in_flight = Vec::new();
        for index in partitions {
            let (write, record) = self.draw_and_note_record(topic, index, None, rng);
            in_flight.push((index, write, producer.send(record).await.ok()?));
        }
        let mut offsets = Vec::new();
        for (index, write, delivery) in in_flight {
            offsets.push(
                self.await_acknowledgement(write, delivery).await.map(|offset| (index, offset)),
            );
        }
        offsets.into_iter().collect()
    }

    /// Waits for `periods` intervals between bursts, and for the end of a pause. Returns false once
    /// the run is over.
    async fn wait_for_next_burst(&self, periods: u64) -> bool {
        let period_ms =
            (1_000_000 / BURSTS_PER_THOUSAND_RECORDS / self.context.world.load.rate.max(1))
                .min(1_000);
        while self.context.sleep_unless_over(periods * period_ms).await {
            if self.context.now() >= self.context.known().paused_until {
                return true;
            }
        }
        false
    }

    /// Pauses the writers for `ms` milliseconds from now.
    pub(crate) fn pause_writers(&self, ms: i64) {
        self.context.known().paused_until = self.context.now() + ms;
    }

    /// A producer that is connected to every leader.
    pub(crate) async fn connected_producer(&self) -> Option<Producer> {
        let producer = self.start_producer(DELIVERY_MS_MAX).await.ok()?;
        let mut rng = self.context.new_rng();
        for topic in self.context.permanent_topics() {
            self.write_burst(&producer, &topic, (0..PARTITIONS).collect(), &mut rng).await?;
        }
        Some(producer)
    }

    /// Sends several batches to every partition, and waits for no response.
    pub(crate) async fn write_without_waiting(&self, producer: &Producer) {
        let mut rng = self.context.new_rng();
        for _ in 0..4 {
            for topic in self.context.permanent_topics() {
                for index in 0..PARTITIONS {
                    let (_, record) = self.draw_and_note_record(&topic, index, None, &mut rng);
                    // The result is ignored, because the history leaves this write's outcome
                    // unknown either way.
                    let _ = producer.send(record).await;
                }
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Writes to one topic until the run is over.
    pub(super) async fn write(self, role: Role) {
        let mut rng = self.context.new_rng();
        let mut recreate_at = self.context.now() + 10_000;
        while self.context.sleep_unless_over(100).await {
            if role == Role::Recreated && self.context.now() >= recreate_at {
                self.operator.recreate().await;
                recreate_at = self.context.now() + 5_000 + rng.below(15_000).cast_signed();
            }
            let Some(topic) = self.context.topic(role) else { continue };
            let Ok(producer) = self.start_producer(DELIVERY_MS_MAX).await else { continue };
            let Ok(admin) = self.context.admin().await else { continue };
            while self.wait_for_next_burst(1).await {
                let partitions = (0..=rng.below(6)).map(|_| random_partition(&mut rng)).collect();
                let Some(offsets) = self.write_burst(&producer, &topic, partitions, &mut rng).await
                else {
                    break;
                };
                if let Some(offset) = offsets.get(&0)
                    && role == Role::Log
                    && self.context.has(Feature::Offsets)
                    && rng.chance(25)
                {
                    self.commit_offset(&admin, topic.partition(0), *offset).await;
                }
                if role == Role::Recreated && self.context.now() >= recreate_at {
                    break;
                }
            }
        }
    }

    /// Writes to every partition until each has acknowledged a record. False if `until` comes first.
    pub(crate) async fn write_everywhere(&self, until: Instant) -> bool {
        let mut rng = self.context.new_rng();
        let mut left = self.context.permanent_topics();
        while let Some(topic) = left.last() {
            if let Ok(producer) = self.start_producer(CLIENT_TIMEOUT_MS).await {
                let partitions = (0..PARTITIONS).collect();
                if self.write_burst(&producer, topic, partitions, &mut rng).await.is_some() {
                    left.pop();
                    continue;
                }
            }
            if Instant::now() >= until {
                return false;
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        true
    }

    /// The name of the consumer group for this kind of offset commits.
    fn group_name(&self, kind: &str) -> String {
        format!("{}-{kind}{}", self.context.world.name, self.context.group_suffix())
    }

    async fn commit_offset(
        &self,
        admin: &Admin,
        topic_partition: PartitionIncarnation,
        offset: i64,
    ) {
        let id = self.context.next_id();
        let group = self.group_name("plain");
        self.context.known().groups.insert(group.clone());
        let offsets = BTreeMap::of([(
            (topic_partition.topic.clone(), topic_partition.index),
            Offset(offset),
        )]);
        self.context.record(&Event::OffsetSent {
            id,
            group: group.clone(),
            place: topic_partition,
            offset,
            transaction: None,
        });
        if admin.commit(&group, &offsets).await.is_ok() {
            self.context.record(&Event::OffsetAcknowledged(id));
        }
    }

    /// Runs the transactions of one transactional id until the run is over.
    pub(super) async fn transact(self, slot: u32) {
        let mut rng = self.context.new_rng();
        let name = format!("state-{slot}");
        loop {
            let version =
                if rng.chance(50) { TransactionVersion::V1 } else { TransactionVersion::V2 };
            // Initializing the producer also ends the transaction that the last producer left open.
            let producer =
                txn::init(&self.context.world, &name, version, TRANSACTION_TIMEOUT).await;
            if self.context.world.is_over() {
                return;
            }
            let Ok(mut producer) = producer else {
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            };
            while self.wait_for_next_burst(2).await {
                if self.run_transaction(&mut producer, slot, &mut rng).await.is_none() {
                    break;
                }
            }
        }
    }

    /// Runs one transaction. Returns `None` if the producer cannot continue.
    async fn run_transaction(
        &self,
        producer: &mut TransactionalProducer,
        slot: u32,
        rng: &mut Seeded,
    ) -> Option<()> {
        let transaction = self.context.next_id();
        producer.begin().await.ok()?;
        for _ in 0..=rng.below(4) {
            let role = match rng.below(4) {
                0 => Role::Log,
                1 => Role::Mixed,
                2 if self.context.world.load.tiering.is_some() => Role::Log,
                _ => Role::Table,
            };
            let topic = self.context.topic(role)?;
            let index = random_partition(rng);
            let (write, record) = self.draw_and_note_record(&topic, index, Some(transaction), rng);
            let offset =
                self.await_acknowledgement(write, producer.send(record).await.ok()?).await?;
            if role == Role::Log && index == 0 && self.context.has(Feature::Offsets) {
                let id = self.context.next_id();
                let group = self.group_name(&format!("slot{slot}"));
                self.context.known().transactional_groups.insert(group.clone());
                let mut offsets = GroupOffsets::new(group.clone());
                offsets.set(&topic.name, index, Offset(offset));
                let topic_partition = topic.partition(index);
                let transaction = Some(transaction);
                self.context.record(&Event::OffsetSent {
                    id,
                    group,
                    place: topic_partition,
                    offset,
                    transaction,
                });
                producer.send_offsets(&offsets).await.ok()?;
                self.context.record(&Event::OffsetAcknowledged(id));
            }
        }
        if rng.chance(10) {
            // The transaction stays open for a while, so that its records and its marker end up in
            // different segments, snapshots or leader epochs.
            self.context.sleep_unless_over(rng.below(3_000)).await;
        }
        match rng.below(100) {
            0..4 => {
                self.context.record_reached("transaction abandoned");
                None
            }
            4..40 => {
                self.context.record_reached("transaction aborted");
                producer.abort().await.ok()
            }
            _ => {
                self.context.record(&Event::Committing(transaction));
                let result = producer.commit().await;
                match &result {
                    Ok(()) => self.context.record(&Event::Committed(transaction)),
                    Err(TransactionError::Abortable(_)) => {
                        self.context.record(&Event::Aborted(transaction))
                    }
                    Err(_) => self.context.record_reached("commit indeterminate"),
                }
                result.ok()
            }
        }
    }
}

fn random_partition(rng: &mut Seeded) -> i32 {
    i32::try_from(rng.below(PARTITIONS.unsigned_abs().into())).unwrap_or_default()
}
