//! The clients of the coordinators: transactional producers, and groups that commit offsets.

use super::clients::{Produced, RETRY_MS, acknowledge, draw_writes, label};
use super::late::{ConnectionKind, Connections};
use super::port::{Route, SimPartitionId, World};
use super::process::Server;
use super::rare::Rare;
use super::records::encode;
use super::reference::{Commit, OffsetRead, Outcome};
use super::routine::chores::DAY_MS;
use super::routine::promise::Need;
use super::swarm::{Feature, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};
use purlin_base::protocol::messages::offset_fetch::{OffsetFetchGroup, OffsetFetchGroupTopic};
use purlin_base::types::{Offset, ProducerId, Sequence, TopicName, TopicPartition};
use purlin_broker::kafka::partition_code;
use purlin_coordinator::{Caller, FetchOffsets, Request, Response};
use purlin_node::simulated::{Refusal, TransactionalProducer};
use std::collections::BTreeMap;
use std::rc::Rc;

const TIMEOUT_MS: i32 = 1_500;
/// Attempts at one request, after which the transaction is given up.
const ATTEMPTS: u32 = 12;
/// The first version of OffsetCommit and OffsetFetch that names topics by id.
const BY_ID: i16 = 10;
/// The clients' default, which no planned work may exhaust.
const ROUTINE_TIMEOUT_MS: i32 = 60_000;
/// How long offsets and transactional ids last by default.
const EXPIRY_MS: i64 = 7 * DAY_MS;
pub const GROUPS: [&str; 2] = ["g", "h"];

/// Their futures end after one success in the calm.
pub fn of_run(world: &Rc<World>) -> Vec<super::Client> {
    let mut all: Vec<super::Client> = Vec::new();
    for number in 0..world.swarm.transactors {
        let transactor = TransactionalProducer::new(format!("txn-{number}"), world.chance(50));
        let connections = Connections::new(Rc::clone(world));
        let (world, sequences) = (Rc::clone(world), BTreeMap::new());
        all.push(Box::pin(
            Producer { world, transactor, connections, sequences, began_ms: 0, adopted_ms: 0 }
                .run(),
        ));
    }
    if world.swarm.has(Feature::GroupOffsets) {
        all.push(Box::pin(committer(Rc::clone(world))));
    }
    all
}

fn name_of(world: &World, partition_id: SimPartitionId) -> TopicPartition {
    let topic = TopicName::new(world.swarm.topics[partition_id.topic].name).expect("a valid name");
    TopicPartition::new(topic, partition_id.index)
}

/// How a write ended, if the producer can go on in its epoch.
#[derive(PartialEq)]
enum Written {
    Acknowledged,
    /// The application aborts without waiting for it.
    GivenUp,
}

struct Producer {
    world: Rc<World>,
    transactor: TransactionalProducer,
    connections: Connections,
    sequences: BTreeMap<SimPartitionId, i32>,
    /// When the current transaction began.
    began_ms: i64,
    /// When the coordinator last confirmed the producer.
    adopted_ms: i64,
}

impl Producer {
    /// The transaction timeout, and the attempts at one request.
    fn limits(&self) -> (i32, u32) {
        match self.world.swarm.has(Feature::Routine) {
            true => (ROUTINE_TIMEOUT_MS, u32::MAX),
            false => (TIMEOUT_MS, ATTEMPTS),
        }
    }

    /// A transaction that was open during a long sleep rightly fails, and so does an expired id.
    fn complain(&self, code: ErrorCode, request: &str) {
        let now = self.world.now();
        if now - self.began_ms < i64::from(ROUTINE_TIMEOUT_MS) && now - self.adopted_ms < EXPIRY_MS
        {
            self.world.complaints.refused(code, &format!("{request} of {:?}", self.transactor));
        }
    }

    async fn run(mut self) {
        let world = Rc::clone(&self.world);
        let mut is_current = false;
        loop {
            if !is_current {
                self.init().await;
            }
            let is_last = world.is_calm.get();
            is_current = self.transact(is_last).await.is_some();
            if is_current && is_last {
                return;
            }
            world.pause(2).await;
        }
    }

    /// Calls the coordinator until it gives a final response.
    async fn call(
        &self,
        label: &str,
        request: impl AsyncFn(Server, TransactionalProducer) -> Result<TransactionalProducer, ErrorCode>
        + Clone
        + 'static,
    ) -> Option<TransactionalProducer> {
        let route = Route::Leader(self.world.internal(TRANSACTIONS_TOPIC));
        let _waiting = self.world.waiting("a transactional producer", Need::Everything);
        for _ in 0..self.limits().1 {
            let (request, transactor) = (request.clone(), self.transactor.clone());
            let line = format!("{label} {transactor:?}");
            match self
                .connections
                .send_request((ConnectionKind::Coordinator, route), line, transactor, request)
                .await
            {
                Some(Ok(next)) => return Some(next),
                Some(Err(code)) if !is_transient(code) => {
                    self.complain(code, label);
                    return None;
                }
                _ => self.world.sleep(RETRY_MS).await,
            }
        }
        None
    }

    fn adopt(&mut self, next: TransactionalProducer) {
        if (next.producer_id, next.epoch) != (self.transactor.producer_id, self.transactor.epoch) {
            self.sequences.clear();
        }
        (self.transactor, self.adopted_ms) = (next, self.world.now());
        self.transactor.connection = None;
    }

    /// Starts a new epoch, which aborts an open transaction.
    async fn init(&mut self) {
        let (timeout_ms, _) = self.limits();
        self.began_ms = self.world.now();
        loop {
            let fresh = ProducerId(self.world.fresh_id() as i64);
            let init = async move |server: Server, transactor: TransactionalProducer| {
                server.services.init(&transactor, timeout_ms, fresh).await
            };
            match self.call("init", init).await {
                Some(next) => return self.adopt(next),
                None => self.world.sleep(RETRY_MS).await,
            }
        }
    }

    /// One transaction. After `None`, the producer needs a new epoch.
    async fn transact(&mut self, must_commit: bool) -> Option<()> {
        let world = Rc::clone(&self.world);
        let (id, deploys) = (world.fresh_id(), world.deploys.get());
        self.began_ms = world.now();
        for _ in 0..=world.below(3) {
            if self.write(id, world.any_partition()).await? == Written::GivenUp {
                return self.abort_early(id).await;
            }
        }
        let partition_id = world.any_partition();
        // TxnOffsetCommit names the topic, so it could reach a later incarnation.
        let is_stable = !world.swarm.topics[partition_id.topic].is_recreated;
        if world.swarm.has(Feature::GroupOffsets)
            && is_stable
            && world.chance(50)
            && self.commit_offset(id, partition_id).await? == Written::GivenUp
        {
            return self.abort_early(id).await;
        }
        if !must_commit && world.chance(8) {
            world.count(Rare::Abandoned);
            world.sleep(world.below(2 * TIMEOUT_MS as u64)).await;
            return None;
        }
        if world.chance(30) {
            world.pause(1).await;
        }
        if world.deploys.get() != deploys {
            world.count(Rare::Abandoned);
            return None;
        }
        self.end(id, must_commit || world.chance(55)).await
    }

    /// Whether the application aborts while the network holds its write.
    fn gives_up(&self) -> bool {
        self.connections.was_held() && self.world.chance(50)
    }

    async fn abort_early(&mut self, id: u64) -> Option<()> {
        self.world.count(Rare::NeverRetried);
        self.end(id, false).await
    }

    async fn end(&mut self, id: u64, commit: bool) -> Option<()> {
        let world = Rc::clone(&self.world);
        if commit {
            world.model.borrow_mut().commit_sent(id, world.now());
        }
        let end = async move |server: Server, transactor: TransactionalProducer| {
            server.services.end(&transactor, commit).await
        };
        let Some(next) = self.call(&format!("end {id} commit={commit}"), end).await else {
            world.count(if commit { Rare::CommitUnknown } else { Rare::Abandoned });
            return None;
        };
        self.adopt(next);
        world.count(if commit { Rare::Committed } else { Rare::Aborted });
        match commit {
            true => world.model.borrow_mut().committed(id, world.now()),
            false => world.model.borrow_mut().aborted(id),
        }
        Some(())
    }

    /// Under transaction version 1, the client adds each partition itself.
    async fn add(&self, partition_id: SimPartitionId) -> Option<()> {
        if self.transactor.is_version_2 {
            return Some(());
        }
        let name = name_of(&self.world, partition_id);
        let add = async move |server: Server, transactor: TransactionalProducer| {
            server.services.add(&transactor, name.clone()).await
        };
        self.call("add", add).await.map(drop)
    }

    async fn write(&mut self, transaction: u64, partition_id: SimPartitionId) -> Option<Written> {
        self.add(partition_id).await?;
        let world = &self.world;
        let writes = draw_writes(world, partition_id, Some(transaction));
        let next = self.sequences.entry(partition_id).or_default();
        let sequence = Sequence(*next);
        *next += writes.len() as i32;
        let TransactionalProducer { producer_id, epoch, .. } = self.transactor;
        let batch = encode(&writes, Some((producer_id, epoch, sequence)));
        let _waiting = self.world.waiting("a transactional producer", Need::Everything);
        for attempt in 0..self.limits().1 {
            let (transactor, batch) = (self.transactor.clone(), batch.clone());
            let handle = async move |server: Server, transactor: TransactionalProducer| {
                let partition = server.partition(partition_id)?;
                let appended = server.services.append(&transactor, &partition, batch, sequence);
                Some(match appended.await {
                    Ok(appended) => Ok(server.committed(&partition, appended).await),
                    Err(Refusal::Coordinator(code)) => Err(code),
                    Err(Refusal::Partition(error)) => Err(partition_code(&error)),
                })
            };
            let label = label(&format!("produce in {transaction}"), partition_id, &writes);
            let is_routine = world.swarm.has(Feature::Routine);
            let way = (ConnectionKind::Writes, Route::Leader(partition_id));
            match self.connections.send_request(way, label, transactor, handle).await.flatten() {
                Some(Ok(Produced::At(base))) => {
                    acknowledge(world, &writes, base);
                    return Some(Written::Acknowledged);
                }
                None if attempt == 0 && self.gives_up() => {
                    // librdkafka gives the sequence to its next batch.
                    self.sequences.insert(partition_id, sequence.0);
                    return Some(Written::GivenUp);
                }
                _ if is_routine && !world.exists(partition_id) => return None,
                Some(Err(code)) if is_routine && !code.is_retriable() => {
                    self.complain(code, "produce");
                    return None;
                }
                _ => {}
            }
            world.sleep(RETRY_MS).await;
        }
        None
    }

    async fn commit_offset(
        &self,
        transaction: u64,
        partition_id: SimPartitionId,
    ) -> Option<Written> {
        let (world, offsets) = (&self.world, self.world.internal(OFFSETS_TOPIC));
        self.add(offsets).await?;
        let (id, request) = draw_commit(world, partition_id, Some(transaction));
        let handle = async move |server: Server, transactor: TransactionalProducer| {
            let response = server.services.commit_offsets(&transactor, request).await;
            response.map_or_else(|code| code, |it| code_of(&it))
        };
        let label = format!("commit offset {id} in {transaction}");
        let mut attempts = if self.connections.are_modelled() { ATTEMPTS } else { 1 };
        let code = loop {
            let (way, transactor) =
                ((ConnectionKind::Writes, Route::Leader(offsets)), self.transactor.clone());
            attempts -= 1;
            match self
                .connections
                .send_request(way, label.clone(), transactor, handle.clone())
                .await
            {
                None if self.gives_up() => return Some(Written::GivenUp),
                code if attempts > 0 && code.is_none_or(is_transient) => {
                    world.sleep(RETRY_MS).await
                }
                code => break code?,
            }
        };
        if code != ErrorCode::None {
            self.complain(code, "TxnOffsetCommit");
            return None;
        }
        world.count(Rare::OffsetInTransaction);
        world.model.borrow_mut().set_offset_commit_outcome(id, Outcome::Acknowledged(world.now()));
        Some(Written::Acknowledged)
    }
}

fn is_transient(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(
        code,
        NotCoordinator
            | CoordinatorNotAvailable
            | CoordinatorLoadInProgress
            | ConcurrentTransactions
    )
}

fn code_of(response: &OffsetCommitResponse) -> ErrorCode {
    response.topics[0].partitions[0].error_code
}

/// Draws a commit, whose id is also its offset, and reports it as sent.
fn draw_commit(
    world: &World,
    partition_id: SimPartitionId,
    transaction: Option<u64>,
) -> (u64, OffsetCommitRequest) {
    let (id, group) = (world.fresh_id(), GROUPS[world.below(2) as usize]);
    let (partition, offset) = (world.named(partition_id), id as i64);
    let commit =
        Commit { group: group.to_owned(), partition, offset, transaction, sent: world.now() };
    world.model.borrow_mut().offset_commit_sent(id, commit);
    let row = OffsetCommitPartition {
        partition_index: partition_id.index,
        committed_offset: Offset(offset),
        ..Default::default()
    };
    let topic = OffsetCommitTopic {
        name: world.swarm.topics[partition_id.topic].name.into(),
        topic_id: partition_id.id(),
        partitions: vec![row],
        ..Default::default()
    };
    (id, OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..Default::default() })
}

async fn call_group(world: &World, group: String, request: Request) -> Option<Response> {
    let label = format!("{request:?}");
    let handle = async move |server: Server| {
        let caller = Caller { version: BY_ID, ..Caller::default() };
        server.services.coordinators().call(&group, caller, request).await.ok()
    };
    world.send_request(Route::Leader(world.internal(OFFSETS_TOPIC)), label, handle).await?
}

/// Commits and fetches offsets, and in the calm fetches them all.
async fn committer(world: Rc<World>) {
    while !world.is_calm.get() {
        let partition_id = world.any_partition();
        if world.chance(50) {
            read_offset(&world, GROUPS[world.below(2) as usize], partition_id, true).await;
        } else {
            commit_once(&world, partition_id).await;
        }
        world.pause(1).await;
    }
    for group in GROUPS {
        for at in 0..world.data_partitions().len() {
            while read_offset(&world, group, world.data_partitions()[at], true).await.is_none() {
                world.sleep(100).await;
            }
        }
    }
}

async fn commit_once(world: &World, partition_id: SimPartitionId) {
    let (id, request) = draw_commit(world, partition_id, None);
    let (group, sent_ms) = (request.group_id.to_string(), world.now());
    let response = call_group(world, group.clone(), Request::OffsetCommit(request)).await;
    let Some(Response::OffsetCommit(response)) = response else { return };
    world.complaints.refused(code_of(&response), &"OffsetCommit");
    if code_of(&response) == ErrorCode::None {
        world.count(Rare::OffsetCommitted);
        world.committed_ms.borrow_mut().insert((group, partition_id), sent_ms);
        world.model.borrow_mut().set_offset_commit_outcome(id, Outcome::Acknowledged(world.now()));
    }
}

/// Only a stable offset is judged: another may lack a transaction that has committed.
pub async fn read_offset(
    world: &World,
    group: &str,
    partition_id: SimPartitionId,
    require_stable: bool,
) -> Option<()> {
    let began = world.now();
    let topic = OffsetFetchGroupTopic {
        topic_id: partition_id.id(),
        partition_indexes: vec![partition_id.index],
        ..Default::default()
    };
    let requested = OffsetFetchGroup {
        group_id: group.into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = Request::OffsetFetch(FetchOffsets { group: requested, require_stable });
    let Response::OffsetFetch(response) = call_group(world, group.to_owned(), request).await?
    else {
        return None;
    };
    let row = response.topics.first()?.partitions.first()?;
    if row.error_code != ErrorCode::None || !world.exists(partition_id) {
        return None;
    }
    let committed_ms = world.committed_ms.borrow().get(&(group.to_owned(), partition_id)).copied();
    let may_expire = world.now() - committed_ms.unwrap_or(0) >= EXPIRY_MS;
    if !require_stable || (may_expire && row.committed_offset.0 < 0) {
        return Some(());
    }
    world.count(Rare::OffsetRead);
    let anomalies = world.model.borrow_mut().observe_offset(OffsetRead {
        observer: "a group member".to_owned(),
        group: group.to_owned(),
        partition: world.named(partition_id),
        began,
        ended: world.now(),
        offset: Some(row.committed_offset.0).filter(|offset| *offset >= 0),
    });
    world.anomalies.borrow_mut().extend(anomalies);
    Some(())
}
