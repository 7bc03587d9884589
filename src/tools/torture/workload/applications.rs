//! The client applications of a routine torture run, which performs maintenance instead of
//! injecting faults. They keep the client's defaults, and never crash. A key is the number of a
//! partition in the run's history.
//!
//! The first topic is written with `acks=1`, the second by an idempotent and a transactional
//! producer, and one group reads both. Two more producers write to the *pair topics*, each of which
//! has a different combination of replication factor and minimum ISR.

use super::idempotent::{outcome, request};
use super::options::RETRY_BACKOFF;
use super::pairs::Acks;
use super::{World, groups};
use crate::check::CAVEAT;
use crate::check::routine::Event;
use crate::history::{Action, Key, Kind, LogOffset, Process, Step, Value};
use futures::future::join_all;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::shutdown::{self, Shutdown, Trigger};
use purlin_base::env::spawn;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_client_core::{
    Cluster, ClusterOptions, Error, Producer, ProducerOptions, ProducerRecord, TransactionError,
    TransactionOptions, TransactionalProducer,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep};

/// The most requests per second to one partition. To write more records per second than this, a
/// writer puts several into each request.
const REQUESTS_PER_SECOND_MAX: u64 = 100;

/// The pause between two transactions.
const TRANSACTION_PAUSE: Duration = Duration::from_millis(500);

/// The share of the run's write rate that each of the two producers of the pair topics sends.
const PAIR_WRITER_PERCENT: u64 = 10;

/// The size of each record of a [`burst`].
const BURST_RECORD_BYTES: usize = 25_000;

/// What an application does.
#[derive(Debug, Clone, Copy)]
pub(super) enum Role {
    /// Writes the first topic with `acks=1`.
    LeaderAcks,
    Idempotent,
    Transactional,
    /// Reads as a member of the consumer group.
    Member,
    /// Writes those partitions of the pair topics that are meant for this `acks` setting.
    PairWriter(Acks),
}

impl Role {
    const ALL: [Self; 7] = [
        Self::Member,
        Self::LeaderAcks,
        Self::Idempotent,
        Self::Transactional,
        Self::Member,
        Self::PairWriter(Acks::Leader),
        Self::PairWriter(Acks::All),
    ];

    /// Records an error for the checker of a routine run, and returns its text.
    pub(super) fn record_error(self, world: &World, error: &Error) -> String {
        let role = match self {
            Self::LeaderAcks | Self::PairWriter(Acks::Leader) => "acks=1 producer",
            Self::PairWriter(Acks::All) => "acks=all producer",
            Self::Idempotent => "idempotent producer",
            Self::Transactional => "transactional producer",
            Self::Member => "consumer",
        };
        let text = error.to_string();
        if world.load.is_routine {
            let role = role.to_owned();
            let retriable = error.is_retriable();
            let text = text.clone();
            // This is true if the client library should have retried the error itself. It is false
            // for timeouts, which count as stalls, and for producers without idempotence, whose
            // application has to retry.
            let is_for_client = !matches!(self, Self::LeaderAcks | Self::PairWriter(_))
                && matches!(error, Error::Refused { .. } | Error::Disconnected { .. });
            world.observe(&match retriable && is_for_client {
                true => Event::PassedOn { role, text },
                false => Event::Error { role, retriable, text },
            });
        }
        text
    }
}

/// One running application.
struct Instance {
    role: Role,
    stop: Trigger,
    task: JoinHandle<Option<()>>,
}

/// The running instances, the oldest first.
pub(crate) struct Applications {
    world: Arc<World>,
    instances: VecDeque<Instance>,
}

impl Applications {
    pub(crate) fn new(world: Arc<World>) -> Self {
        Self { world, instances: VecDeque::new() }
    }

    pub(crate) fn start(&mut self) {
        Role::ALL.into_iter().for_each(|role| self.launch(role));
    }

    pub(crate) async fn stop(&mut self) {
        self.instances.iter().for_each(|instance| instance.stop.begin());
        while self.stop_oldest().await.is_some() {}
    }

    /// Replaces one instance after the other, each after a pause.
    pub(crate) async fn redeploy(&mut self, pause: Duration) {
        for _ in 0..self.instances.len() {
            sleep(pause).await;
            if let Some(role) = self.stop_oldest().await {
                self.launch(role);
            }
        }
    }

    fn launch(&mut self, role: Role) {
        let (stop, stopping) = shutdown::channel();
        let task = spawn::spawn("torture application", run(self.world.clone(), role, stopping));
        self.instances.push_back(Instance { role, stop, task });
    }

    /// Lets the oldest instance finish its work. The client's timeouts bound that.
    async fn stop_oldest(&mut self) -> Option<Role> {
        let Instance { role, stop, task } = self.instances.pop_front()?;
        stop.begin();
        if !matches!(task.await, Ok(Some(()))) {
            // A caveat in the history marks the run as inconclusive.
            self.world.recorder.fault(CAVEAT, "an application panicked", true);
        }
        Some(role)
    }
}

/// Starts the application again after each error, as its supervisor would.
async fn run(world: Arc<World>, role: Role, stop: Shutdown) {
    while !stop.has_begun() {
        if let Err(error) = run_once(&world, role, &stop).await {
            role.record_error(&world, &error);
            sleep(RETRY_BACKOFF).await;
        }
    }
}

async fn connect(world: &World) -> Result<Arc<Cluster>, Error> {
    let options =
        ClusterOptions { bootstrap: world.bootstrap.clone(), ..ClusterOptions::default() };
    Cluster::connect_with(options, world.security()).await
}

async fn run_once(world: &Arc<World>, role: Role, stop: &Shutdown) -> Result<(), Error> {
    let cluster = connect(world).await?;
    let keys = world.keys();
    let (first, second) = keys.split_at(keys.len() / 2);
    // Most records are sent with `acks=1`. Only those in flight at a change of leader can be lost,
    // so a high rate is needed to expose a loss.
    let (writer, keys, percent) = match role {
        Role::Member => return groups::serve(world.clone(), cluster, stop).await,
        Role::Transactional => return transact(world, cluster, second, stop).await,
        Role::LeaderAcks => (Writer::without_retries(cluster, Acks::Leader), first.to_vec(), 90),
        Role::PairWriter(acks) => {
            (Writer::without_retries(cluster, acks), world.pair_keys(acks), PAIR_WRITER_PERCENT)
        }
        Role::Idempotent => {
            let producer = Producer::start(cluster, ProducerOptions::default()).await?;
            (Writer::Idempotent(producer), second.to_vec(), 10)
        }
    };
    let rate = (world.load.rate.saturating_mul(percent) / 100 / keys.len() as u64).max(1);
    let mut writing = Vec::new();
    for key in keys {
        writing.push(writer.write(world, role, key, rate, stop));
    }
    join_all(writing).await;
    Ok(())
}

/// The keys that are written with `acks=1`.
pub(crate) fn leader_acks_keys(world: &World) -> Vec<Key> {
    let mut keys = world.keys();
    keys.truncate(keys.len() / 2);
    keys.extend(world.pair_keys(Acks::Leader));
    keys
}

/// Writes a little more than `bytes` to each `acks=1` key, as fast as its leader accepts them.
pub(crate) async fn burst(world: &World, bytes: u64) {
    let role = Role::LeaderAcks;
    let cluster = match connect(world).await {
        Ok(cluster) => cluster,
        Err(error) => {
            let what = format!("a burst was not written: {}", role.record_error(world, &error));
            return world.recorder.fault(CAVEAT, what, true);
        }
    };
    let writer =
        &Writer::NoRetry(Sender { cluster, acks: Acks::Leader, width: BURST_RECORD_BYTES });
    let mut writing = Vec::new();
    for key in leader_acks_keys(world) {
        writing.push(async move {
            let mut process = world.new_process();
            for _ in 0..=bytes.div_ceil(BURST_RECORD_BYTES as u64) {
                writer.attempt(world, role, key, 1, &mut process).await;
            }
        });
    }
    join_all(writing).await;
}

/// The producer with which an application writes.
enum Writer {
    NoRetry(Sender),
    Idempotent(Producer),
}

impl Writer {
    fn without_retries(cluster: Arc<Cluster>, acks: Acks) -> Self {
        Self::NoRetry(Sender { cluster, acks, width: 0 })
    }

    /// Writes `rate` records per second to `key` until `stop`. A `Process` is the client under
    /// which the history lists the writes.
    async fn write(&self, world: &World, role: Role, key: Key, rate: u64, stop: &Shutdown) {
        let count = rate.div_ceil(REQUESTS_PER_SECOND_MAX);
        let mut ticks = interval(Duration::from_secs_f64(count as f64 / rate as f64));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut process = world.new_process();
        while !stop.has_begun() {
            self.attempt(world, role, key, count, &mut process).await;
            ticks.tick().await;
        }
    }

    /// Sends `count` new records, and records the outcome.
    async fn attempt(
        &self,
        world: &World,
        role: Role,
        key: Key,
        count: u64,
        process: &mut Process,
    ) {
        let values: Vec<Value> = (0..count).map(|_| world.next_value(key)).collect();
        let records: Vec<(Key, Value)> = values.iter().map(|value| (key, *value)).collect();
        let invoked = Action::Steps(send_steps(&records, &[]));
        world.recorder.record_entry(*process, Kind::Invoke, invoked.clone(), None);
        match self.send(world, key, &values).await {
            Ok(offsets) => {
                let stored = Action::Steps(send_steps(&records, &offsets));
                world.recorder.record_entry(*process, Kind::Ok, stored, None);
            }
            Err(error) => {
                let text = role.record_error(world, &error);
                // As in Jepsen, `Info` means that the outcome is unknown.
                world.recorder.record_entry(*process, Kind::Info, invoked, Some(text));
                // The writer continues as a new client in the history, because these records may
                // yet be stored, after later ones.
                *process = world.new_process();
                sleep(RETRY_BACKOFF).await;
                if let Self::NoRetry(sender) = self {
                    let (topic, _) = world.topic_partition(key);
                    // An error is ignored, because the next write then fails and records it.
                    let _ = sender.cluster.refresh(Some(&[&topic])).await;
                }
            }
        }
    }

    async fn send(
        &self,
        world: &World,
        key: Key,
        values: &[Value],
    ) -> Result<Vec<LogOffset>, Error> {
        match self {
            Self::NoRetry(sender) => {
                let first = sender.send(world, key, values).await?;
                Ok((first..).take(values.len()).collect())
            }
            Self::Idempotent(producer) => {
                let mut deliveries = Vec::new();
                let mut offsets = Vec::new();
                for value in values {
                    deliveries.push(producer.send(record(world, key, *value)).await?);
                }
                for delivery in deliveries {
                    offsets.push(delivery.wait().await?.offset.0);
                }
                Ok(offsets)
            }
        }
    }
}

/// Sends each record once, since a retry without idempotence may store it twice.
struct Sender {
    cluster: Arc<Cluster>,
    acks: Acks,
    /// The length to which each value is padded with spaces.
    width: usize,
}

impl Sender {
    /// Sends a batch, and returns its base offset.
    async fn send(&self, world: &World, key: Key, values: &[Value]) -> Result<LogOffset, Error> {
        let Self { ref cluster, acks, width } = *self;
        let (topic, partition) = world.topic_partition(key);
        let refused = |code| Error::refused(format!("{topic}-{partition}"), code, None);
        let no_leader = || refused(ErrorCode::LeaderNotAvailable);
        if cluster.topic(&topic).is_none() {
            cluster.refresh(Some(&[&topic])).await?;
        }
        let id = cluster.topic(&topic).ok_or_else(no_leader)?.id;
        let (leader, _) = cluster.leader(&topic, partition).ok_or_else(no_leader)?;
        let mut batch = BatchBuilder::new(Compression::None);
        for value in values {
            let text = format!("{value:<width$}");
            batch.append(SystemClock.now(), None, Some(text.as_bytes()), &[]);
        }
        let mut request = request(&topic, id, partition, batch.build());
        request.acks = match acks {
            Acks::Leader => 1,
            Acks::All => -1,
        };
        let response = cluster.broker(leader).await?.call(&request).await?;
        match outcome(&response).ok_or_else(no_leader)? {
            (ErrorCode::None, offset) => Ok(offset),
            (code, _) => Err(refused(code)),
        }
    }
}

/// Commits transactions that each write to two of `keys`, until `stop` or an error.
async fn transact(
    world: &World,
    cluster: Arc<Cluster>,
    keys: &[Key],
    stop: &Shutdown,
) -> Result<(), Error> {
    let options = TransactionOptions::new(format!("{}-application", world.name));
    let mut producer = TransactionalProducer::init(cluster, options).await?;
    let process = world.new_process();
    for pair in keys.chunks(2).cycle() {
        if stop.has_begun() {
            break;
        }
        let records: Vec<_> = pair.iter().map(|key| (*key, world.next_value(*key))).collect();
        let action = Action::Txn(send_steps(&records, &[]));
        world.recorder.record_entry(process, Kind::Invoke, action.clone(), None);
        if let Err(error) = commit(world, &mut producer, &records).await {
            world.recorder.record_entry(process, Kind::Info, action, Some(error.to_string()));
            return Err(error.cause().cloned().unwrap_or(Error::Settings(error.to_string())));
        }
        world.recorder.record_entry(process, Kind::Ok, action, None);
        sleep(TRANSACTION_PAUSE).await;
    }
    Ok(())
}

async fn commit(
    world: &World,
    producer: &mut TransactionalProducer,
    records: &[(Key, Value)],
) -> Result<(), TransactionError> {
    producer.begin().await?;
    for (key, value) in records {
        // The delivery handle is dropped, because the commit waits for the delivery.
        drop(producer.send(record(world, *key, *value)).await?);
    }
    producer.commit().await
}

pub(super) fn record(world: &World, key: Key, value: Value) -> ProducerRecord {
    let (topic, partition) = world.topic_partition(key);
    let record = ProducerRecord::new(Arc::from(topic), value.to_string());
    ProducerRecord { partition: Some(partition), ..record }
}

/// The sends of these records, with the offsets that are known.
fn send_steps(records: &[(Key, Value)], offsets: &[LogOffset]) -> Vec<Step> {
    let offset = |at: usize| offsets.get(at).copied().filter(|offset| *offset >= 0);
    let numbered = records.iter().copied().enumerate();
    numbered.map(|(at, (key, value))| Step::Send { key, value, offset: offset(at) }).collect()
}
