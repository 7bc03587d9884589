//! Idempotent producers with several batches in flight, which react to errors as librdkafka does.
//!
//! - An acknowledgement also acknowledges every earlier batch.
//! - If a batch gets OUT_OF_ORDER_SEQUENCE_NUMBER after an earlier one has failed, the producer
//!   bumps its epoch, and numbers the unacknowledged batches from 0 again. If the oldest
//!   unacknowledged batch gets that error, the producer ends.
//!
//! A burst is the set of batches that are in flight together. The torture run's history records it
//! as one operation, so the usual checks find its duplicated, lost and reordered records.

use super::World;
use super::idempotent::{DEDUPLICATION_WINDOW, DELIVERY_MAX, new_producer, outcome, request};
use super::options::{CLIENT_TIMEOUT_MS, RETRY_BACKOFF};
use crate::history::{Action, Key, Kind, LogOffset, Step, Value};
use crate::random_choice::remove_random;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence};
use purlin_client_core::{Cluster, Error};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The number of producers that run at once.
pub(super) const PROCESSES: usize = 8;

/// The longest pause between two batches in flight, in which leadership can change.
const GAP_MS_MAX: u64 = 60;

/// The percentage of attempts that go to any replica, as with stale metadata.
const STALE_PERCENT: u64 = 50;

/// The chance, in percent, that a producer ends after a burst, so that partitions often meet a new
/// producer.
const END_PERCENT: u64 = 30;

/// A batch of one record, with its offset if a response named it.
type Batch = (Value, Option<LogOffset>);

/// Writes to one partition.
struct Producer<'a> {
    world: &'a World,
    cluster: &'a Cluster,
    rng: Seeded,
    /// The partition's number in the run.
    key: Key,
    id: ProducerId,
    epoch: ProducerEpoch,
    /// The sequence number of the oldest unacknowledged batch.
    sequence: i32,
}

/// Runs one producer after another until the run is over.
pub(super) async fn run(world: Arc<World>) {
    while !world.is_over() {
        if produce(&world).await.is_err() {
            sleep(RETRY_BACKOFF).await;
        }
    }
}

/// Runs one producer, which sends bursts to a random partition until it fails or ends.
async fn produce(world: &World) -> Result<(), Error> {
    let cluster = world.cluster("torture-pipelined").await?;
    let (id, epoch) = new_producer(&cluster).await?;
    let process = world.new_process();
    let mut rng = world.new_rng(process);
    let key = remove_random(&mut world.keys(), &mut rng);
    let mut producer = Producer { world, cluster: &cluster, rng, key, id, epoch, sequence: 0 };
    loop {
        let count = 2 + producer.rng.below(DEDUPLICATION_WINDOW as u64 - 1);
        let mut burst: Vec<Batch> = (0..count).map(|_| (world.next_value(key), None)).collect();
        world.recorder.record_entry(process, Kind::Invoke, sends(key, &burst), None);
        if let Err(code) = producer.deliver(&mut burst).await {
            world.recorder.record_entry(
                process,
                Kind::Info,
                sends(key, &burst),
                Some(code.to_string()),
            );
            return Ok(());
        }
        world.recorder.record_entry(process, Kind::Ok, sends(key, &burst), None);
        world.has_delivered_burst.store(true, Ordering::Relaxed);
        if world.is_over() || producer.rng.chance(END_PERCENT) {
            return Ok(());
        }
    }
}

/// The burst as an operation of the run's history.
fn sends(key: Key, burst: &[Batch]) -> Action {
    Action::Steps(burst.iter().map(|&(value, offset)| Step::Send { key, value, offset }).collect())
}

impl Producer<'_> {
    /// Retries until the last batch is acknowledged. An error ends the producer.
    async fn deliver(&mut self, burst: &mut [Batch]) -> Result<(), ErrorCode> {
        let until = Instant::now() + DELIVERY_MAX;
        let mut acknowledged = 0_usize;
        while Instant::now() < until {
            let first = acknowledged;
            let mut must_bump = false;
            let responses = self.attempt(&burst[first..]).await.unwrap_or_default();
            for (index, (code, offset)) in (first..).zip(responses) {
                match code {
                    ErrorCode::None | ErrorCode::DuplicateSequenceNumber => {
                        burst[index].1 = (code == ErrorCode::None).then_some(offset);
                        acknowledged = index + 1;
                    }
                    ErrorCode::OutOfOrderSequenceNumber if index > acknowledged => must_bump = true,
                    code if code.is_retriable() => {}
                    code => return Err(code),
                }
            }
            self.sequence += i32::try_from(acknowledged - first).unwrap_or_default();
            if must_bump {
                (self.epoch, self.sequence) = (self.epoch.next(), 0);
            }
            if acknowledged == burst.len() {
                return Ok(());
            }
            let (topic, _) = self.world.topic_partition(self.key);
            // An error is ignored. The next attempt then uses the old metadata.
            let _ = self.cluster.refresh(Some(&[topic.as_str()])).await;
            sleep(RETRY_BACKOFF).await;
        }
        Err(ErrorCode::RequestTimedOut)
    }

    /// Sends the batches on one connection, and returns the responses up to the first missing one.
    async fn attempt(&mut self, batches: &[Batch]) -> Option<Vec<(ErrorCode, LogOffset)>> {
        let (topic, partition) = self.world.topic_partition(self.key);
        let info = match self.cluster.topic(&topic) {
            Some(info) => info,
            None => self.cluster.require_topic(&topic).await.ok()?,
        };
        let placement = info.partition(partition)?;
        let node = if self.rng.chance(STALE_PERCENT) && !placement.replicas.is_empty() {
            remove_random(&mut placement.replicas.clone(), &mut self.rng)
        } else {
            placement.leader?
        };
        let connection = self.cluster.broker(node).await.ok()?;
        let timeout = Duration::from_millis(CLIENT_TIMEOUT_MS);
        let mut in_flight = Vec::new();
        for (sequence, (value, _)) in (self.sequence..).zip(batches) {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.set_producer(self.id, self.epoch, Sequence(sequence));
            batch.append(SystemClock.now(), None, Some(value.to_string().as_bytes()), &[]);
            let request = request(&topic, info.id, partition, batch.build());
            let Ok(pending) = connection.begin(&request, timeout, i16::MAX) else { break };
            in_flight.push(pending);
            sleep(Duration::from_millis(self.rng.below(GAP_MS_MAX))).await;
        }
        let mut responses = Vec::new();
        for pending in in_flight {
            let Ok(response) = pending.wait().await else { break };
            responses.push(outcome(&response)?);
        }
        Some(responses)
    }
}
