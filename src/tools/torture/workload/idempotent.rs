//! Sends batches again that were stored before, as a client does whose answer got lost. Whoever leads by
//! then has to know them by producer and sequence, and must not store them twice. Now and then a batch leaves
//! out sequence numbers: it has to be refused, and must not be there.

use super::{REST, Workload, World};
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
use purlin_client_core::{Cluster, Error, requests};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Processes that do this.
pub(super) const PROCESSES: usize = 6;

/// Records of one batch, at most.
const BATCH_MAX: u64 = 4;

/// Batches that a broker knows again: Kafka's clients have no more under way.
pub(super) const REMEMBERED: usize = 5;

/// Sequence numbers that are left out, and for how many of a hundred batches.
const GAP: i32 = 1_000;
const GAPS_PERCENT: u64 = 4;

/// How long a batch is tried before nobody knows what became of it: longer than most faults last, so that it
/// comes again to a leader that had it, and lost it.
pub(super) const DELIVERY_MAX: Duration = Duration::from_secs(20);

/// Between two batches. So few are written that a partition remembers those from before a fault.
const PAUSE: Duration = Duration::from_millis(100);

/// What a batch came to.
enum Fate {
    /// It is stored, here if the broker says so.
    Stored(Option<LogOffset>),
    /// Not now, or nobody knows.
    Again(Option<ErrorCode>),
    /// Never, under this producer.
    Refused(ErrorCode),
}

/// Whether a broker that answers so has certainly not stored the batch. One that leads no more may have.
fn is_left_out(code: ErrorCode) -> bool {
    use ErrorCode as E;
    matches!(code, E::NotEnoughReplicas | E::OutOfOrderSequenceNumber | E::InvalidRecord)
}

/// A batch that is stored.
struct Stored {
    batch: Bytes,
    /// Where, if the broker said so. Whoever is asked later has to say the same.
    place: Option<(Register, LogOffset)>,
    was_repeated: bool,
}

/// A producer with its sequences.
struct Client {
    world: Arc<World>,
    process: Process,
    chance: Seeded,
    cluster: Arc<Cluster>,
    producer: (ProducerId, ProducerEpoch),
    sequences: BTreeMap<Key, i32>,
    stored: BTreeMap<Key, Vec<Stored>>,
    /// Who led each key when it was written to last.
    leaders: BTreeMap<Key, NodeId>,
}

/// Lives until the run is over.
pub(super) async fn live(world: Arc<World>) {
    while !world.is_over() {
        let process = world.new_process();
        match Client::start(world.clone(), process).await {
            Ok(client) => client.live().await,
            // Nothing was done yet.
            Err(_) => tokio::time::sleep(REST).await,
        }
    }
}

impl Client {
    async fn start(world: Arc<World>, process: Process) -> Result<Self, Error> {
        let cluster = world.cluster("torture-idempotent").await?;
        let producer = new_producer(&cluster).await?;
        Ok(Self {
            chance: world.chance(process),
            world,
            process,
            cluster,
            producer,
            sequences: BTreeMap::new(),
            stored: BTreeMap::new(),
            leaders: BTreeMap::new(),
        })
    }

    /// Sends until something went wrong for good: what follows would be out of sequence.
    async fn live(mut self) {
        let keys = self.world.keys();
        while !self.world.is_over() {
            let index = usize::try_from(self.chance.below(keys.len() as u64)).unwrap_or_default();
            let Some(key) = keys.get(index).copied() else { return };
            if !self.send(key).await {
                return;
            }
            // Whoever leads since then has to know all of them.
            let (topic, partition) = self.world.place(key);
            let leader = self.cluster.leader(&topic, partition).map(|(leader, _)| leader);
            if let Some(leader) = leader
                && self.leaders.insert(key, leader).is_some_and(|before| before != leader)
            {
                for batch_index in 0..self.stored.get(&key).map_or(0, Vec::len) {
                    self.repeat(key, batch_index).await;
                }
            }
            // Perhaps of another key, and long ago.
            let index = usize::try_from(self.chance.below(keys.len() as u64)).unwrap_or_default();
            if let Some(key) = keys.get(index).copied().filter(|_| self.chance.chance(50)) {
                let stored = self.stored.get(&key).map_or(0, Vec::len) as u64;
                let batch_index = usize::try_from(self.chance.below(stored)).unwrap_or_default();
                self.repeat(key, batch_index).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Sends a new batch until it is stored. Gives whether the sequence goes on.
    async fn send(&mut self, key: Key) -> bool {
        let count = 1 + self.chance.below(BATCH_MAX);
        let known = self.sequences.get(&key).copied();
        // Where nothing is known of the producer, anything may come first.
        let has_gap = known.is_some() && self.chance.chance(GAPS_PERCENT);
        let sequence = known.unwrap_or_default().wrapping_add(if has_gap { GAP } else { 0 });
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
        self.note(Kind::Invoke, sends(None), None);
        let until = Instant::now() + DELIVERY_MAX;
        // Whether every try was answered, and the batch not stored.
        let mut is_nowhere = true;
        loop {
            match self.produce(key, batch.clone()).await {
                Fate::Stored(base) => {
                    self.note(Kind::Ok, sends(base), None);
                    let next = sequence.wrapping_add(i32::try_from(count).unwrap_or_default());
                    self.sequences.insert(key, next);
                    let stored = self.stored.entry(key).or_default();
                    let name = format!("batch {sequence} of {key} by {}", self.producer.0);
                    let place = base.map(|base| (Register { name, node: None }, base));
                    stored.push(Stored { batch, place, was_repeated: false });
                    if stored.len() > REMEMBERED {
                        stored.remove(0);
                    }
                    return true;
                }
                Fate::Again(code) => {
                    is_nowhere &= code.is_some_and(is_left_out);
                    if Instant::now() >= until {
                        let kind = if is_nowhere { Kind::Fail } else { Kind::Info };
                        self.note(kind, sends(None), Some("never stored in time".to_owned()));
                        return false;
                    }
                    tokio::time::sleep(REST).await;
                }
                Fate::Refused(code) => {
                    is_nowhere &= is_left_out(code);
                    let kind = if is_nowhere { Kind::Fail } else { Kind::Info };
                    self.note(kind, sends(None), Some(code.to_string()));
                    return is_nowhere && has_gap;
                }
            }
        }
    }

    /// Sends a batch that is stored already. It has to be where it was; and when everything is read, its values
    /// must not be there twice.
    async fn repeat(&mut self, key: Key, index: usize) {
        let Some(batch) =
            self.stored.get(&key).and_then(|all| all.get(index)).map(|one| one.batch.clone())
        else {
            return;
        };
        let Fate::Stored(found) = self.produce(key, batch).await else { return };
        self.world.worked(Workload::Idempotent);
        let Some(one) = self.stored.get_mut(&key).and_then(|all| all.get_mut(index)) else {
            return;
        };
        let was_repeated = std::mem::replace(&mut one.was_repeated, true);
        if let (Some((register, base)), Some(found)) = (one.place.clone(), found) {
            if !was_repeated {
                let write = Action::Write(register.clone(), base.unsigned_abs());
                self.world.recorder.done(self.process, write);
            }
            self.world.recorder.read(self.process, register, Some(found.unsigned_abs()));
        }
    }

    fn note(&self, kind: Kind, action: Action, error: Option<String>) {
        self.world.recorder.note(self.process, kind, action, error);
    }

    /// Hands a batch to the leader, once.
    async fn produce(&self, key: Key, batch: Bytes) -> Fate {
        let (topic, partition) = self.world.place(key);
        match send_request(&self.cluster, &topic, partition, batch).await {
            Ok((ErrorCode::None, base)) => Fate::Stored(Some(base)),
            Ok((ErrorCode::DuplicateSequenceNumber, _)) => Fate::Stored(None),
            Ok((code, _)) if !code.is_retriable() => Fate::Refused(code),
            other => {
                // Somebody else may lead by now; if nobody knows, the next try asks again.
                let _ = self.cluster.refresh(Some(&[&topic])).await;
                Fate::Again(other.ok().map(|(code, _)| code))
            }
        }
    }
}

pub(super) async fn new_producer(cluster: &Cluster) -> Result<(ProducerId, ProducerEpoch), Error> {
    let request = InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
    let response = cluster.call_any(&request).await?;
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
    let nobody = || Error::refused("the leader", ErrorCode::LeaderNotAvailable, None);
    let (leader, _) = cluster.leader(topic, partition).ok_or_else(nobody)?;
    let request = request(topic, info.id, partition, batch);
    let response = cluster.broker(leader).await?.call(&request).await?;
    outcome(&response).ok_or_else(nobody)
}

pub(super) fn request(topic: &str, id: TopicId, partition: i32, batch: Bytes) -> ProduceRequest {
    requests::produce(topic, id, partition, batch, super::CLIENT_TIMEOUT_MS as i32)
}

/// The error code and the base offset in the response to a [`request`].
pub(super) fn outcome(response: &ProduceResponse) -> Option<(ErrorCode, LogOffset)> {
    let row = response.responses.first()?.partition_responses.first()?;
    Some((row.error_code, row.base_offset.0))
}
