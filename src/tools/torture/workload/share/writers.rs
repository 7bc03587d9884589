//! The writers of the torture workload `share`. They add records (jobs) to a topic that a share
//! group consumes (a queue), with and without transactions.

use super::queues::QUEUES;
use super::{PARTITIONS, QueueWorkload};
use crate::check::share::events::{Event, Job};
use crate::workload::driver::DELIVERY_MS_MAX;
use crate::workload::options::producer_options;
use crate::workload::txn;
use bytes::Bytes;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::records::Header;
use purlin_base::types::delays::DELIVER_AT;
use purlin_client_core::producer::{Delivery, TransactionVersion};
use purlin_client_core::{Admin, Producer, ProducerRecord, TransactionalProducer};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// A burst, which is the records that a writer sends at once, has up to this many records, and half
/// as many on average.
const BURST_MAX: u64 = 12;

/// Writers wait while the group's lag is above this many records, so that a slow machine still
/// drains the queue in the end.
const LAG_MAX: i64 = 600;

/// How often a writer checks the group's lag.
const LAG_EVERY: Duration = Duration::from_secs(2);

/// How many record keys are in use at one time. The range moves upwards, so that many records are
/// the last of their key and survive compaction.
const KEYS: u64 = 24;

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The id and the key of a record.
type IdAndKey = (u64, Option<u64>);

impl QueueWorkload {
    /// Creates a random job, which is sometimes delayed.
    fn draw(&self, rng: &mut Seeded) -> (IdAndKey, ProducerRecord) {
        let id = self.share.ids.fetch_add(1, Ordering::Relaxed);
        let has_key = self.queue.is_compacted || rng.chance(90);
        let key = has_key.then(|| id / 20 + rng.below(KEYS));
        let now = self.now();
        let time_ms = SystemClock.now().0;
        let header = |key: &'static str, ms: i64| Header {
            key: key.into(),
            value: Some(ms.to_string().into()),
        };
        // A record that is resent from the dead-letter topic keeps this header but gets a new
        // timestamp, so readers can tell it from the original.
        let mut headers = vec![header("written", time_ms)];
        if self.has_delays() && rng.chance(15) {
            let delay_ms = rng.below(3_000);
            self.record(&Event::Delayed { id, until: now + 1_000 * delay_ms });
            headers.push(header(DELIVER_AT, time_ms + delay_ms.cast_signed()));
        }
        let record = ProducerRecord {
            headers,
            timestamp_ms: Some(time_ms),
            partition: i32::try_from(rng.below(PARTITIONS.unsigned_abs().into())).ok(),
            key: key.map(|key| Bytes::from(key.to_string())),
            ..ProducerRecord::new(Arc::from(self.name()), id.to_string())
        };
        ((id, key), record)
    }

    /// The records that were acknowledged, and whether all were.
    async fn stored(&self, sent: Vec<(IdAndKey, Delivery)>) -> (Vec<Job>, bool) {
        let mut jobs = Vec::new();
        for ((id, key), delivery) in &sent {
            if let Some(at) = delivery.wait().await.ok().filter(|at| at.offset.0 >= 0) {
                jobs.push(((self.queue.number, at.partition, at.offset.0), *id, *key));
            }
        }
        let are_all_stored = jobs.len() == sent.len();
        (jobs, are_all_stored)
    }

    /// Waits for `turns` intervals between bursts, and while the group is far behind. `checked` is
    /// when the lag was last found acceptable. Returns false once the run is over.
    async fn pace(&self, turns: u64, admin: &Admin, checked: &mut Instant) -> bool {
        // All queues together get a quarter of `--rate`.
        let turn_ms = 1_000 * (BURST_MAX / 2) * u64::from(QUEUES) * 4 / self.world.load.rate.max(1);
        tokio::time::sleep(Duration::from_millis(turns * turn_ms.min(1_000))).await;
        while !self.world.is_over() && checked.elapsed() > LAG_EVERY {
            let offsets = admin.share_offsets(&self.name()).await.unwrap_or_default();
            if offsets.values().filter_map(|at| at.lag).sum::<i64>() <= LAG_MAX {
                *checked = Instant::now();
            } else {
                tokio::time::sleep(LAG_EVERY / 4).await;
            }
        }
        !self.world.is_over()
    }

    /// Writes bursts of jobs without transactions, until the run is over.
    pub(super) async fn write(self) {
        let mut rng = self.new_rng();
        let mut checked = Instant::now();
        while self.back_off().await {
            let options = producer_options(DELIVERY_MS_MAX);
            let Ok(cluster) = self.cluster().await else { continue };
            let admin = Admin::new(cluster.clone());
            let Ok(producer) = Producer::start(cluster, options).await else { continue };
            while self.pace(1, &admin, &mut checked).await {
                let mut sent = Vec::new();
                for _ in 0..=rng.below(BURST_MAX) {
                    let (drawn, record) = self.draw(&mut rng);
                    let Ok(delivery) = producer.send(record).await else { break };
                    sent.push((drawn, delivery));
                }
                let (jobs, are_all_stored) = self.stored(sent).await;
                self.record(&Event::Written(jobs));
                if !are_all_stored {
                    break;
                }
            }
        }
    }

    /// Writes bursts of jobs in transactions, some of which abort, until the run is over.
    pub(super) async fn transact(self) {
        let mut rng = self.new_rng();
        let mut checked = Instant::now();
        let name = format!("share-{}", self.queue.number);
        loop {
            // Initializing the producer also ends the transaction that the last producer left open.
            let producer =
                txn::init(&self.world, &name, TransactionVersion::V2, TRANSACTION_TIMEOUT).await;
            if !self.back_off().await {
                return;
            }
            let (Ok(mut producer), Ok(cluster)) = (producer, self.cluster().await) else {
                continue;
            };
            let admin = Admin::new(cluster);
            while self.pace(3, &admin, &mut checked).await {
                if self.transaction(&mut producer, &mut rng).await.is_none() {
                    break;
                }
            }
        }
    }

    /// Runs one transaction. Returns `None` if the producer cannot continue.
    async fn transaction(
        &self,
        producer: &mut TransactionalProducer,
        rng: &mut Seeded,
    ) -> Option<()> {
        producer.begin().await.ok()?;
        let mut sent = Vec::new();
        for _ in 0..=rng.below(BURST_MAX) {
            let (drawn, record) = self.draw(rng);
            sent.push((drawn, producer.send(record).await.ok()?));
        }
        let ids = sent.iter().map(|((id, _), _)| *id).collect();
        let (jobs, are_all_stored) = self.stored(sent).await;
        if rng.chance(5) {
            // The transaction stays open for a while, so that it holds back the delivery of the
            // records that the non-transactional writer adds meanwhile.
            tokio::time::sleep(Duration::from_millis(rng.below(1_500))).await;
        }
        if !are_all_stored || rng.chance(35) {
            self.record(&Event::Aborted(ids));
            self.record_reached("transaction aborted");
            return producer.abort().await.ok();
        }
        producer.commit().await.ok()?;
        self.record(&Event::Written(jobs));
        Some(())
    }
}
