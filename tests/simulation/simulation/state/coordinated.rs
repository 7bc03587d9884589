//! The clients of the coordinators: transactional producers, and groups that commit offsets.

use super::clients::{Produced, RETRY_MS, acknowledge, draw_writes, label};
use super::port::{Place, Route, World};
use super::process::Server;
use super::rare::Rare;
use super::records::encode;
use super::reference::{Commit, OffsetRead, Outcome};
use super::swarm::{Feature, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use purlin::coordinator::{Caller, FetchOffsets, Request, Response};
use purlin::node::simulated::Transactor;
use purlin::protocol::ErrorCode;
use purlin::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};
use purlin::protocol::messages::offset_fetch::{OffsetFetchGroup, OffsetFetchGroupTopic};
use purlin::types::{Offset, ProducerId, Sequence, TopicName, TopicPartition};
use std::collections::BTreeMap;
use std::rc::Rc;

const TIMEOUT_MS: i32 = 1_500;
/// Attempts at one request, after which the transaction is given up.
const ATTEMPTS: u32 = 12;
/// The first version of OffsetCommit and OffsetFetch that names topics by id.
const BY_ID: i16 = 10;
const GROUPS: [&str; 2] = ["g", "h"];

/// Their futures end after one success in the calm.
pub fn of_run(world: &Rc<World>) -> Vec<super::Client> {
    let mut all: Vec<super::Client> = Vec::new();
    for number in 0..world.swarm.transactors {
        let transactor = Transactor::new(format!("txn-{number}"), world.chance(50));
        let sequences = BTreeMap::new();
        all.push(Box::pin(Producer { world: Rc::clone(world), transactor, sequences }.run()));
    }
    if world.swarm.has(Feature::GroupOffsets) {
        all.push(Box::pin(committer(Rc::clone(world))));
    }
    all
}

fn name_of(world: &World, place: Place) -> TopicPartition {
    let topic = TopicName::new(world.swarm.topics[place.topic].name).expect("a valid name");
    TopicPartition::new(topic, place.index)
}

struct Producer {
    world: Rc<World>,
    transactor: Transactor,
    sequences: BTreeMap<Place, i32>,
}

impl Producer {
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
        request: impl AsyncFn(Server, Transactor) -> Result<Transactor, ErrorCode> + Clone + 'static,
    ) -> Option<Transactor> {
        let route = Route::Leader(self.world.internal(TRANSACTIONS_TOPIC));
        for _ in 0..ATTEMPTS {
            let (request, transactor) = (request.clone(), self.transactor.clone());
            let label = format!("{label} {transactor:?}");
            let handle = async move |server: Server| request(server, transactor).await;
            match self.world.ask(route, label, handle).await {
                Some(Ok(next)) => return Some(next),
                Some(Err(code)) if !is_transient(code) => return None,
                _ => self.world.sleep(RETRY_MS).await,
            }
        }
        None
    }

    fn adopt(&mut self, next: Transactor) {
        if (next.producer_id, next.epoch) != (self.transactor.producer_id, self.transactor.epoch) {
            self.sequences.clear();
        }
        self.transactor = next;
    }

    /// Starts a new epoch, which aborts an open transaction.
    async fn init(&mut self) {
        loop {
            let fresh = ProducerId(self.world.fresh_id() as i64);
            let init = async move |server: Server, transactor: Transactor| {
                server.services.init(&transactor, TIMEOUT_MS, fresh).await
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
        let id = world.fresh_id();
        for _ in 0..=world.below(3) {
            self.write(id, world.any_place()).await?;
        }
        let place = world.any_place();
        // TxnOffsetCommit names the topic, so it could reach a later incarnation.
        let is_stable = !world.swarm.topics[place.topic].is_recreated;
        if world.swarm.has(Feature::GroupOffsets) && is_stable && world.chance(50) {
            self.commit_offset(id, place).await?;
        }
        if !must_commit && world.chance(8) {
            world.count(Rare::Abandoned);
            world.sleep(world.below(2 * TIMEOUT_MS as u64)).await;
            return None;
        }
        if world.chance(30) {
            world.pause(1).await;
        }
        let commit = must_commit || world.chance(55);
        if commit {
            world.model.borrow_mut().commit_sent(id, world.now());
        }
        let end = async move |server: Server, transactor: Transactor| {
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
    async fn add(&self, place: Place) -> Option<()> {
        if self.transactor.is_version_2 {
            return Some(());
        }
        let name = name_of(&self.world, place);
        let add = async move |server: Server, transactor: Transactor| {
            server.services.add(&transactor, name.clone()).await
        };
        self.call("add", add).await.map(drop)
    }

    async fn write(&mut self, transaction: u64, place: Place) -> Option<()> {
        self.add(place).await?;
        let world = &self.world;
        let writes = draw_writes(world, place, Some(transaction));
        let next = self.sequences.entry(place).or_default();
        let sequence = Sequence(*next);
        *next += writes.len() as i32;
        let Transactor { producer_id, epoch, .. } = self.transactor;
        let batch = encode(&writes, Some((producer_id, epoch, sequence)));
        for _ in 0..ATTEMPTS {
            let (transactor, batch) = (self.transactor.clone(), batch.clone());
            let handle = async move |server: Server| {
                let partition = server.partition(place)?;
                let appended = server.services.append(&transactor, &partition, batch, sequence);
                Some(server.committed(&partition, appended.await.ok()?).await)
            };
            let label = label(&format!("produce in {transaction}"), place, &writes);
            if let Some(Some(Produced::At(base))) =
                world.ask(Route::Leader(place), label, handle).await
            {
                acknowledge(world, &writes, base);
                return Some(());
            }
            world.sleep(RETRY_MS).await;
        }
        None
    }

    async fn commit_offset(&self, transaction: u64, place: Place) -> Option<()> {
        let (world, offsets) = (&self.world, self.world.internal(OFFSETS_TOPIC));
        self.add(offsets).await?;
        let (id, request) = draw_commit(world, place, Some(transaction));
        let transactor = self.transactor.clone();
        let handle = async move |server: Server| {
            server
                .services
                .commit_offsets(&transactor, request)
                .await
                .is_ok_and(|it| is_stored(&it))
        };
        let label = format!("commit offset {id} in {transaction}");
        world.ask(Route::Leader(offsets), label, handle).await.filter(|stored| *stored)?;
        world.count(Rare::OffsetInTransaction);
        world.model.borrow_mut().offset_outcome(id, Outcome::Acknowledged(world.now()));
        Some(())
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

fn is_stored(response: &OffsetCommitResponse) -> bool {
    response.topics[0].partitions[0].error_code == ErrorCode::None
}

/// Draws a commit, whose id is also its offset, and reports it as sent.
fn draw_commit(
    world: &World,
    place: Place,
    transaction: Option<u64>,
) -> (u64, OffsetCommitRequest) {
    let (id, group) = (world.fresh_id(), GROUPS[world.below(2) as usize]);
    let (partition, offset) = (world.named(place), id as i64);
    let commit =
        Commit { group: group.to_owned(), partition, offset, transaction, sent: world.now() };
    world.model.borrow_mut().offset_sent(id, commit);
    let row = OffsetCommitPartition {
        partition_index: place.index,
        committed_offset: Offset(offset),
        ..Default::default()
    };
    let topic = OffsetCommitTopic {
        name: world.swarm.topics[place.topic].name.into(),
        topic_id: place.id(),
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
    world.ask(Route::Leader(world.internal(OFFSETS_TOPIC)), label, handle).await?
}

/// Commits and fetches offsets, and in the calm fetches them all.
async fn committer(world: Rc<World>) {
    while !world.is_calm.get() {
        let place = world.any_place();
        if world.chance(50) {
            read_offset(&world, GROUPS[world.below(2) as usize], place).await;
        } else {
            let (id, request) = draw_commit(&world, place, None);
            let group = request.group_id.to_string();
            let response = call_group(&world, group, Request::OffsetCommit(request)).await;
            if matches!(response, Some(Response::OffsetCommit(response)) if is_stored(&response)) {
                world.count(Rare::OffsetCommitted);
                world.model.borrow_mut().offset_outcome(id, Outcome::Acknowledged(world.now()));
            }
        }
        world.pause(1).await;
    }
    for group in GROUPS {
        for at in 0..world.data_places().len() {
            while read_offset(&world, group, world.data_places()[at]).await.is_none() {
                world.sleep(100).await;
            }
        }
    }
}

async fn read_offset(world: &World, group: &str, place: Place) -> Option<()> {
    let began = world.now();
    let topic = OffsetFetchGroupTopic {
        topic_id: place.id(),
        partition_indexes: vec![place.index],
        ..Default::default()
    };
    let asked = OffsetFetchGroup {
        group_id: group.into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = Request::OffsetFetch(FetchOffsets { group: asked, require_stable: true });
    let Response::OffsetFetch(response) = call_group(world, group.to_owned(), request).await?
    else {
        return None;
    };
    let row = response.topics.first()?.partitions.first()?;
    if row.error_code != ErrorCode::None || !world.exists(place) {
        return None;
    }
    world.count(Rare::OffsetRead);
    let anomalies = world.model.borrow_mut().observe_offset(OffsetRead {
        observer: "a group member".to_owned(),
        group: group.to_owned(),
        partition: world.named(place),
        began,
        ended: world.now(),
        offset: Some(row.committed_offset.0).filter(|offset| *offset >= 0),
    });
    world.anomalies.borrow_mut().extend(anomalies);
    Some(())
}
