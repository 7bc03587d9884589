//! Resends stored batches, as a client does after a lost response. The current leader must
//! recognize them by producer and sequence, and must not store them twice. Some batches skip
//! sequence numbers: those must be rejected, and must never be read.
//!
//! This is the torture workload `idempotent`. A key is the number of a partition in the run's
//! history.

use super::options::{CLIENT_TIMEOUT_MS, RETRY_BACKOFF};
use super::{Workload, World};
use crate::history::{Action, Key, Kind, LogOffset, Process, Register, Step};
use bytes::Bytes;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::messages::produce::{ProduceRequest, ProduceResponse};
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::{NodeId, ProducerEpoch, ProducerId, Sequence, TopicId};
use purlin_client_core::requests::check;
use purlin_client_core::{Cluster, Error};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of producers in this workload.
pub(super) const PROCESSES: usize = 6;

/// The most records in one batch.
const BATCH_RECORDS_MAX: u64 = 4;

/// How many recent batches a broker deduplicates. Kafka's clients have no more in flight.
pub(super) const DEDUPLICATION_WINDOW: usize = 5;

/// How many sequence numbers a gap skips.
const SEQUENCE_GAP: i32 = 1_000;
/// The percentage of batches that are sent with a gap.
const GAPS_PERCENT: u64 = 4;

/// How long a batch is retried. It outlasts most faults, so that a retry reaches a leader that had
/// the batch and lost it.
pub(super) const DELIVERY_MAX: Duration = Duration::from_secs(20);

/// The pause between batches. Without it, the batches from before a fault would leave the
/// `DEDUPLICATION_WINDOW` before they could be resent.
const BATCH_PAUSE: Duration = Duration::from_millis(100);

/// The result of one attempt to send a batch.
enum SendResult {
    /// The batch is stored, at this offset if the broker returned one.
    Stored(Option<LogOffset>),
    /// The error is retriable, or no response arrived.
    Retriable(Option<ErrorCode>),
    /// The error is final for this producer.
    Refused(ErrorCode),
}

/// Whether this error proves that the batch was not stored. With other errors, such as that of a
/// deposed leader, it may have been.
fn proves_not_stored(code: ErrorCode) -> bool {
    use ErrorCode as E;
    matches!(code, E::NotEnoughReplicas | E::OutOfOrderSequenceNumber | E::InvalidRecord)
}

/// A batch that is stored.
struct StoredBatch {
    batch: Bytes,
    /// The base offset, if the broker returned it, with the name under which the history tracks it.
    /// The first offset is recorded as a write of that name and each later response as a read, so
    /// the checker reports any difference.
    base_register: Option<(Register, LogOffset)>,
    /// Whether a resend has been acknowledged before, so that the history has the first offset.
    was_resent: bool,
}

/// A producer with its sequences.
struct Client {
    /// The state that all workloads of the run share.
    world: Arc<World>,
    /// This producer's identity in the history.
    process: Process,
    rng: Seeded,
    cluster: Arc<Cluster>,
    producer: (ProducerId, ProducerEpoch),
    /// The next sequence number for each key.
    sequences: BTreeMap<Key, i32>,
    /// Each key's latest stored batches, up to `DEDUPLICATION_WINDOW`, which may be resent.
    stored: BTreeMap<Key, Vec<StoredBatch>>,
    /// Who led each key when it was written to last.
    leaders: BTreeMap<Key, NodeId>,
}

/// Runs one producer after another until the run is over.
pub(super) async fn run(world: Arc<World>) {
    while !world.is_over() {
        let process = world.new_process();
        match Client::start(world.clone(), process).await {
            Ok(client) => client.run().await,
            // The producer did not start, so there is nothing to record.
            Err(_) => tokio::time::sleep(RETRY_BACKOFF).await,
        }
    }
}

impl Client {
    async fn start(world: Arc<World>, process: Process) -> Result<Self, Error> {
        let cluster = world.cluster("torture-idempotent").await?;
        let producer = new_producer(&cluster).await?;
        Ok(Self {
            rng: world.new_rng(process),
            world,
            process,
            cluster,
            producer,
            sequences: BTreeMap::new(),
            stored: BTreeMap::new(),
            leaders: BTreeMap::new(),
        })
    }

    /// Sends until a batch fails for good, after which later batches would be out of sequence.
    async fn run(mut self) {
        let keys = self.world.keys();
        while !self.world.is_over() {
            let index = usize::try_from(self.rng.below(keys.len() as u64)).unwrap_or_default();
            let Some(key) = keys.get(index).copied() else { return };
            if !self.send_new_batch(key).await {
                return;
            }
            // After a change of leader, all remembered batches are resent, because the new leader
            // must recognize each.
            let (topic, partition) = self.world.topic_partition(key);
            let leader = self.cluster.leader(&topic, partition).map(|(leader, _)| leader);
            if let Some(leader) = leader
                && self.leaders.insert(key, leader).is_some_and(|before| before != leader)
            {
                for batch_index in 0..self.stored.get(&key).map_or(0, Vec::len) {
                    self.resend(key, batch_index).await;
                }
            }
            // Sometimes a random batch is resent too, perhaps an old one of another key.
            let index = usize::try_from(self.rng.below(keys.len() as u64)).unwrap_or_default();
            if let Some(key) = keys.get(index).copied().filter(|_| self.rng.chance(50)) {
                let stored = self.stored.get(&key).map_or(0, Vec::len) as u64;
                let batch_index = usize::try_from(self.rng.below(stored)).unwrap_or_default();
                self.resend(key, batch_index).await;
            }
            tokio::time::sleep(BATCH_PAUSE).await;
        }
    }

    /// Sends a new batch, with retries. Returns whether the producer can continue its sequence.
    async fn send_new_batch(&mut self, key: Key) -> bool {
        let count = 1 + self.rng.below(BATCH_RECORDS_MAX);
        let known = self.sequences.get(&key).copied();
        // The first batch never has a gap, because a partition that does not know the producer
        // accepts any first sequence.
        let has_gap = known.is_some() && self.rng.chance(GAPS_PERCENT);
        let sequence =
            known.unwrap_or_default().wrapping_add(if has_gap { SEQUENCE_GAP } else { 0 });
        let mut batch = BatchBuilder::new(Compression::None);
        batch.set_producer(self.producer.0, self.producer.1, Sequence(sequence));
        let mut steps = Vec::new();
        for _ in 0..count {
            let value = self.world.next_value(key);
            batch.append(SystemClock.now(), None, Some(value.to_string().as_bytes()), &[]);
            steps.push((key, value));
        }
        let batch = batch.build();
        let sends = |base: Option<LogOffset>| {
            let step = |(at, (key, value)): (i64, &(Key, u64))| Step::Send {
                key: *key,
                value: *value,
                offset: base.map(|base| base + at),
            };
            Action::Steps((0..).zip(&steps).map(step).collect())
        };
        self.record_entry(Kind::Invoke, sends(None), None);
        let until = Instant::now() + DELIVERY_MAX;
        // Whether every attempt so far certainly did not store the batch.
        let mut is_certainly_unstored = true;
        loop {
            match self.produce_once(key, batch.clone()).await {
                SendResult::Stored(base) => {
                    self.record_entry(Kind::Ok, sends(base), None);
                    let next = sequence.wrapping_add(i32::try_from(count).unwrap_or_default());
                    self.sequences.insert(key, next);
                    let stored = self.stored.entry(key).or_default();
                    let name = format!("batch {sequence} of {key} by {}", self.producer.0);
                    let base_register = base.map(|base| (Register { name, node: None }, base));
                    stored.push(StoredBatch { batch, base_register, was_resent: false });
                    if stored.len() > DEDUPLICATION_WINDOW {
                        stored.remove(0);
                    }
                    return true;
                }
                SendResult::Retriable(code) => {
                    is_certainly_unstored &= code.is_some_and(proves_not_stored);
                    if Instant::now() >= until {
                        let kind = if is_certainly_unstored { Kind::Fail } else { Kind::Info };
                        self.record_entry(
                            kind,
                            sends(None),
                            Some("never stored in time".to_owned()),
                        );
                        return false;
                    }
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                SendResult::Refused(code) => {
                    is_certainly_unstored &= proves_not_stored(code);
                    let kind = if is_certainly_unstored { Kind::Fail } else { Kind::Info };
                    self.record_entry(kind, sends(None), Some(code.to_string()));
                    return is_certainly_unstored && has_gap;
                }
            }
        }
    }

    /// Resends a stored batch. The response must have the same offset, and the final read must not
    /// show its values twice.
    async fn resend(&mut self, key: Key, index: usize) {
        let Some(batch) = self
            .stored
            .get(&key)
            .and_then(|all| all.get(index))
            .map(|stored_batch| stored_batch.batch.clone())
        else {
            return;
        };
        let SendResult::Stored(resent_base) = self.produce_once(key, batch).await else { return };
        self.world.mark_succeeded(Workload::Idempotent);
        let Some(stored_batch) = self.stored.get_mut(&key).and_then(|all| all.get_mut(index))
        else {
            return;
        };
        let was_resent = std::mem::replace(&mut stored_batch.was_resent, true);
        if let (Some((register, base)), Some(resent_base)) =
            (stored_batch.base_register.clone(), resent_base)
        {
            if !was_resent {
                let write = Action::Write(register.clone(), base.unsigned_abs());
                self.world.recorder.record_completed(self.process, write);
            }
            self.world.recorder.read(self.process, register, Some(resent_base.unsigned_abs()));
        }
    }

    fn record_entry(&self, kind: Kind, action: Action, error: Option<String>) {
        self.world.recorder.record_entry(self.process, kind, action, error);
    }

    /// Sends a batch to the leader, once.
    async fn produce_once(&self, key: Key, batch: Bytes) -> SendResult {
        let (topic, partition) = self.world.topic_partition(key);
        match send_request(&self.cluster, &topic, partition, batch).await {
            Ok((ErrorCode::None, base)) => SendResult::Stored(Some(base)),
            Ok((ErrorCode::DuplicateSequenceNumber, _)) => SendResult::Stored(None),
            Ok((code, _)) if !code.is_retriable() => SendResult::Refused(code),
            other => {
                // The leader may have changed. If the refresh fails, the next attempt repeats it.
                let _ = self.cluster.refresh(Some(&[&topic])).await;
                SendResult::Retriable(other.ok().map(|(code, _)| code))
            }
        }
    }
}

pub(super) async fn new_producer(cluster: &Cluster) -> Result<(ProducerId, ProducerEpoch), Error> {
    let request = InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
    let response = cluster.ask_any(&request).await?;
    check(response.error_code, "a producer id")?;
    Ok((response.producer_id, response.producer_epoch))
}

/// Sends a batch to the leader, once.
pub(super) async fn send_request(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
    batch: Bytes,
) -> Result<(ErrorCode, LogOffset), Error> {
    let info = match cluster.topic(topic) {
        Some(info) => info,
        None => cluster.require_topic(topic).await?,
    };
    let no_leader = || Error::refused("the leader", ErrorCode::LeaderNotAvailable, None);
    let (leader, _) = cluster.leader(topic, partition).ok_or_else(no_leader)?;
    let request = request(topic, info.id, partition, batch);
    let response = cluster.broker(leader).await?.call(&request).await?;
    outcome(&response).ok_or_else(no_leader)
}

pub(super) fn request(topic: &str, id: TopicId, partition: i32, batch: Bytes) -> ProduceRequest {
    purlin_client_core::writer::single_partition_request(
        topic,
        id,
        partition,
        batch,
        CLIENT_TIMEOUT_MS as i32,
    )
}

/// The error code and the base offset in the response to a [`request`].
pub(super) fn outcome(response: &ProduceResponse) -> Option<(ErrorCode, LogOffset)> {
    let row = response.responses.first()?.partition_responses.first()?;
    Some((row.error_code, row.base_offset.0))
}
