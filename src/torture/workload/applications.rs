//! The applications of a routine run. They keep the client's defaults, and never crash.
//!
//! The first topic is written with `acks=1`, the second by an idempotent and a transactional
//! producer, and one group reads both.

use super::idempotent::{outcome, request};
use super::{REST, World, groups};
use crate::client::{
    Cluster, ClusterOptions, Error, Producer, ProducerOptions, ProducerRecord, TransactionError,
    TransactionOptions, TransactionalProducer,
};
use crate::env::clock::{Clock as _, SystemClock};
use crate::env::shutdown::{self, Shutdown, Trigger};
use crate::env::spawn;
use crate::protocol::ErrorCode;
use crate::protocol::records::{BatchBuilder, Compression};
use crate::torture::check::DOUBT;
use crate::torture::check::routine::Event;
use crate::torture::history::{Action, Key, Kind, LogOffset, Step, Value};
use futures::future::join_all;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep};

/// Requests a second to one partition. Higher rates make larger batches.
const REQUESTS_MAX: u64 = 100;

const TRANSACT_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(super) enum Role {
    LeaderAcks,
    Idempotent,
    Transactional,
    Member,
}

impl Role {
    const ALL: [Self; 5] =
        [Self::Member, Self::LeaderAcks, Self::Idempotent, Self::Transactional, Self::Member];

    /// Records an error for the judge of a routine run, and returns its text.
    pub(super) fn met(self, world: &World, error: &Error) -> String {
        let role = match self {
            Self::LeaderAcks => "acks=1 producer",
            Self::Idempotent => "idempotent producer",
            Self::Transactional => "transactional producer",
            Self::Member => "consumer",
        };
        let text = error.to_string();
        if world.load.is_routine {
            let (role, retriable, text) = (role.to_owned(), error.is_retriable(), text.clone());
            // Timeouts are judged as stalls, and with `acks=1` the application retries.
            let is_for_client = !matches!(self, Self::LeaderAcks)
                && matches!(error, Error::Refused { .. } | Error::Disconnected { .. });
            world.observe(&match retriable && is_for_client {
                true => Event::PassedOn { role, text },
                false => Event::Error { role, retriable, text },
            });
        }
        text
    }
}

struct Instance {
    role: Role,
    stop: Trigger,
    task: JoinHandle<Option<()>>,
}

/// The running instances, the oldest first.
pub(in crate::torture) struct Applications {
    world: Arc<World>,
    instances: VecDeque<Instance>,
}

impl Applications {
    pub(in crate::torture) fn new(world: Arc<World>) -> Self {
        Self { world, instances: VecDeque::new() }
    }

    pub(in crate::torture) fn start(&mut self) {
        Role::ALL.into_iter().for_each(|role| self.launch(role));
    }

    pub(in crate::torture) async fn stop(&mut self) {
        self.instances.iter().for_each(|instance| instance.stop.begin());
        while self.retire().await.is_some() {}
    }

    /// Replaces one instance after the other, each after a pause.
    pub(in crate::torture) async fn deploy(&mut self, pause: Duration) {
        for _ in 0..self.instances.len() {
            sleep(pause).await;
            if let Some(role) = self.retire().await {
                self.launch(role);
            }
        }
    }

    fn launch(&mut self, role: Role) {
        let (stop, stopping) = shutdown::channel();
        let task = spawn::spawn("torture application", live(self.world.clone(), role, stopping));
        self.instances.push_back(Instance { role, stop, task });
    }

    /// Lets the oldest instance finish its work. The client's timeouts bound that.
    async fn retire(&mut self) -> Option<Role> {
        let Instance { role, stop, task } = self.instances.pop_front()?;
        stop.begin();
        if !matches!(task.await, Ok(Some(()))) {
            self.world.recorder.fault(DOUBT, "an application panicked", true);
        }
        Some(role)
    }
}

/// Starts the application again after each error, as its supervisor would.
async fn live(world: Arc<World>, role: Role, stop: Shutdown) {
    while !stop.has_begun() {
        if let Err(error) = work(&world, role, &stop).await {
            role.met(&world, &error);
            sleep(REST).await;
        }
    }
}

async fn work(world: &Arc<World>, role: Role, stop: &Shutdown) -> Result<(), Error> {
    let options =
        ClusterOptions { bootstrap: world.bootstrap.clone(), ..ClusterOptions::default() };
    let cluster = Cluster::connect_with(options, world.security()).await?;
    let keys = world.keys();
    let (first, second) = keys.split_at(keys.len() / 2);
    // Most records go with `acks=1`: only those in flight at a change of leader can be lost.
    let (writer, keys, percent) = match role {
        Role::Member => return groups::serve(world.clone(), cluster, stop).await,
        Role::Transactional => return transact(world, cluster, second, stop).await,
        Role::LeaderAcks => (Writer::LeaderAcks(cluster), first, 90),
        Role::Idempotent => {
            let producer = Producer::start(cluster, ProducerOptions::default()).await?;
            (Writer::Idempotent(producer), second, 10)
        }
    };
    let rate = (world.load.rate.saturating_mul(percent) / 100 / keys.len() as u64).max(1);
    let mut writing = Vec::new();
    for key in keys {
        writing.push(writer.write(world, role, *key, rate, stop));
    }
    join_all(writing).await;
    Ok(())
}

enum Writer {
    /// Sends each record once, since a retry without idempotence may store it twice.
    LeaderAcks(Arc<Cluster>),
    Idempotent(Producer),
}

impl Writer {
    async fn write(&self, world: &World, role: Role, key: Key, rate: u64, stop: &Shutdown) {
        let count = rate.div_ceil(REQUESTS_MAX);
        let mut ticks = interval(Duration::from_secs_f64(count as f64 / rate as f64));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut process = world.new_process();
        while !stop.has_begun() {
            let values: Vec<Value> = (0..count).map(|_| world.next_value(key)).collect();
            let records: Vec<(Key, Value)> = values.iter().map(|value| (key, *value)).collect();
            let invoked = Action::Steps(steps(&records, &[]));
            world.recorder.note(process, Kind::Invoke, invoked.clone(), None);
            match self.send(world, key, &values).await {
                Ok(offsets) => {
                    let stored = Action::Steps(steps(&records, &offsets));
                    world.recorder.note(process, Kind::Ok, stored, None);
                }
                Err(error) => {
                    let text = role.met(world, &error);
                    world.recorder.note(process, Kind::Info, invoked, Some(text));
                    // These records may yet be stored, behind later ones.
                    process = world.new_process();
                    sleep(REST).await;
                    if let Self::LeaderAcks(cluster) = self {
                        let (topic, _) = world.place(key);
                        // If this fails, so does the next write.
                        let _ = cluster.refresh(Some(&[&topic])).await;
                    }
                }
            }
            ticks.tick().await;
        }
    }

    async fn send(
        &self,
        world: &World,
        key: Key,
        values: &[Value],
    ) -> Result<Vec<LogOffset>, Error> {
        match self {
            Self::LeaderAcks(cluster) => {
                let first = send_once(world, cluster, key, values).await?;
                Ok((first..).take(values.len()).collect())
            }
            Self::Idempotent(producer) => {
                let (mut deliveries, mut offsets) = (Vec::new(), Vec::new());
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

/// Sends a batch with `acks=1`, and returns its base offset.
async fn send_once(
    world: &World,
    cluster: &Cluster,
    key: Key,
    values: &[Value],
) -> Result<LogOffset, Error> {
    let (topic, partition) = world.place(key);
    let refused = |code| Error::refused(format!("{topic}-{partition}"), code, None);
    let nobody = || refused(ErrorCode::LeaderNotAvailable);
    let id = cluster.topic(&topic).ok_or_else(nobody)?.id;
    let (leader, _) = cluster.leader(&topic, partition).ok_or_else(nobody)?;
    let mut batch = BatchBuilder::new(Compression::None);
    for value in values {
        batch.append(SystemClock.now(), None, Some(value.to_string().as_bytes()), &[]);
    }
    let mut request = request(&topic, id, partition, batch.build());
    request.acks = 1;
    let response = cluster.broker(leader).await?.call(&request).await?;
    match outcome(&response).ok_or_else(nobody)? {
        (ErrorCode::None, offset) => Ok(offset),
        (code, _) => Err(refused(code)),
    }
}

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
        let action = Action::Txn(steps(&records, &[]));
        world.recorder.note(process, Kind::Invoke, action.clone(), None);
        if let Err(error) = commit(world, &mut producer, &records).await {
            world.recorder.note(process, Kind::Info, action, Some(error.to_string()));
            return Err(error.cause().cloned().unwrap_or(Error::Settings(error.to_string())));
        }
        world.recorder.note(process, Kind::Ok, action, None);
        sleep(TRANSACT_EVERY).await;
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
        // The commit waits for the delivery.
        drop(producer.send(record(world, *key, *value)).await?);
    }
    producer.commit().await
}

pub(super) fn record(world: &World, key: Key, value: Value) -> ProducerRecord {
    let (topic, partition) = world.place(key);
    let record = ProducerRecord::new(Arc::from(topic), value.to_string());
    ProducerRecord { partition: Some(partition), ..record }
}

/// The sends of these records, with the offsets that are known.
fn steps(records: &[(Key, Value)], offsets: &[LogOffset]) -> Vec<Step> {
    let offset = |at: usize| offsets.get(at).copied().filter(|offset| *offset >= 0);
    let numbered = records.iter().copied().enumerate();
    numbered.map(|(at, (key, value))| Step::Send { key, value, offset: offset(at) }).collect()
}
