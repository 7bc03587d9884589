//! A client's connection to the simulation. Clients are futures that the event queue resumes.

use super::process::Server;
use super::rare::{Counts, Rare};
use super::reference::{self, Anomaly, Model};
use super::routine::lag::Lag;
use super::routine::promise::Need;
use super::routine::{Complaints, Pending};
use super::swarm::Swarm;
use super::tiers::Store;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use purlin_base::env::rng::Seeded;
use purlin_base::types::{NodeId, PartitionIndex, TopicId};
use purlin_metadata::state::bounds::AdvanceBounds;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

/// What a request does on the node that it reaches.
pub type Handler = Box<dyn FnOnce(Server) -> LocalBoxFuture<'static, ()>>;

/// A partition of one incarnation of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SimPartitionId {
    /// Its index in [`Swarm::topics`].
    pub topic: usize,
    pub incarnation: u8,
    pub index: PartitionIndex,
}

impl SimPartitionId {
    pub fn id(self) -> TopicId {
        // A node takes an id that differs in only a few bytes for a corrupt copy of its own.
        let mut bytes = [self.incarnation.wrapping_mul(4).wrapping_add(self.topic as u8 + 1); 16];
        (bytes[0], bytes[1]) = (self.topic as u8, self.incarnation);
        TopicId(bytes)
    }

    pub fn of(id: TopicId, index: PartitionIndex) -> Self {
        Self { topic: usize::from(id.0[0]), incarnation: id.0[1], index }
    }
}

/// Where a request goes.
#[derive(Debug, Clone, Copy)]
pub enum Route {
    /// The leader, according to the metadata of a random node.
    Leader(SimPartitionId),
    Node(NodeId),
}

/// What a client asks of the simulation.
pub enum Want {
    Sleep(i64),
    /// `delivered` is set if the response arrives in time. Without it, the client does not wait.
    Call {
        route: Route,
        label: String,
        handler: Handler,
        delivered: Option<Rc<Cell<bool>>>,
    },
}

/// What all clients share with the simulation.
pub struct World {
    pub swarm: Swarm,
    pub now_ms: Cell<i64>,
    /// How far sleeps have put the wall clock ahead of the event queue.
    pub slept_ms: Cell<i64>,
    /// Producers begin anew when this changes.
    pub deploys: Cell<u64>,
    pub complaints: Complaints,
    pub lag: Lag,
    /// When each group last sent a commit that was acknowledged.
    pub committed_ms: RefCell<BTreeMap<(String, SimPartitionId), i64>>,
    /// Faults are over: each client completes one more operation, and ends.
    pub is_calm: Cell<bool>,
    /// Clients pause until then, as in the idle period.
    pub quiet_until_ms: Cell<i64>,
    pub model: RefCell<Model>,
    pub anomalies: RefCell<Vec<Anomaly>>,
    pub counts: RefCell<Counts>,
    /// The current incarnation of each topic.
    pub incarnations: RefCell<Vec<u8>>,
    pub wants: RefCell<Vec<Want>>,
    /// The log starts that the running process proposes.
    pub advances: RefCell<Vec<AdvanceBounds>>,
    pub store: Arc<Store>,
    rng: RefCell<Seeded>,
    last_id: Cell<u64>,
}

impl World {
    pub fn new(swarm: Swarm, seed: u64) -> Self {
        Self {
            incarnations: RefCell::new(vec![0; swarm.topics.len()]),
            swarm,
            now_ms: Cell::new(0),
            slept_ms: Cell::new(0),
            deploys: Cell::new(0),
            complaints: Complaints::default(),
            lag: Lag::default(),
            committed_ms: RefCell::default(),
            is_calm: Cell::new(false),
            quiet_until_ms: Cell::new(0),
            model: RefCell::default(),
            anomalies: RefCell::default(),
            counts: RefCell::default(),
            wants: RefCell::default(),
            advances: RefCell::default(),
            store: Store::new(seed),
            rng: RefCell::new(Seeded::new(seed ^ 0xc11e)),
            last_id: Cell::new(0),
        }
    }

    /// The true wall time since the start of the run, which is the model's time.
    pub fn now(&self) -> i64 {
        self.now_ms.get() + self.slept_ms.get()
    }

    /// The client counts as waiting until it drops the result.
    pub fn waiting(&self, client: &'static str, need: Need) -> Rc<Pending> {
        self.complaints.waiting(client, need, self.now_ms.get())
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    pub fn chance(&self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Unique among writes, transactions, commits and producers.
    pub fn fresh_id(&self) -> u64 {
        self.last_id.set(self.last_id.get() + 1);
        self.last_id.get()
    }

    pub fn count(&self, rare: Rare) {
        *self.counts.borrow_mut().entry(rare).or_default() += 1;
    }

    /// The current partitions of one topic.
    pub fn partitions_of(&self, topic: usize) -> impl Iterator<Item = SimPartitionId> + use<> {
        let incarnation = self.incarnations.borrow()[topic];
        let indexes = (0..self.swarm.topics[topic].partitions).map(PartitionIndex);
        indexes.map(move |index| SimPartitionId { topic, incarnation, index })
    }

    pub fn data_partitions(&self) -> Vec<SimPartitionId> {
        (0..self.swarm.data_topics()).flat_map(|topic| self.partitions_of(topic)).collect()
    }

    pub fn any_partition(&self) -> SimPartitionId {
        let partition_ids = self.data_partitions();
        partition_ids[self.below(partition_ids.len() as u64) as usize]
    }

    /// The only partition of an internal topic.
    pub fn internal(&self, name: &str) -> SimPartitionId {
        let topic = self.swarm.topics.iter().position(|topic| topic.name == name);
        SimPartitionId {
            topic: topic.expect("a topic of the run"),
            incarnation: 0,
            index: PartitionIndex(0),
        }
    }

    pub fn exists(&self, partition_id: SimPartitionId) -> bool {
        self.incarnations.borrow()[partition_id.topic] == partition_id.incarnation
    }

    /// The model's name for a partition.
    pub fn named(&self, partition_id: SimPartitionId) -> reference::Partition {
        reference::Partition {
            topic: self.swarm.topics[partition_id.topic].name.to_owned(),
            incarnation: u64::from(partition_id.incarnation),
            index: partition_id.index.0,
        }
    }

    pub fn observe(&self, view: reference::View) {
        let anomalies = self.model.borrow_mut().observe(view);
        self.anomalies.borrow_mut().extend(anomalies);
    }

    pub async fn sleep(&self, span_ms: u64) {
        self.wants.borrow_mut().push(Want::Sleep(span_ms as i64));
        suspend().await;
    }

    /// The pause between two operations, which lasts through the run's idle period.
    pub async fn pause(&self, factor: u64) {
        self.sleep(1 + self.below(self.swarm.pause_ms * factor)).await;
        self.await_work().await;
    }

    pub async fn await_work(&self) {
        let is_idle = |now| self.swarm.idle_ms.contains(&now) || now < self.quiet_until_ms.get();
        while is_idle(self.now()) && !self.is_calm.get() {
            self.sleep(100).await;
        }
    }

    /// Sends a request, and waits for its response. After `None`, the outcome is indeterminate.
    pub async fn send_request<T: 'static>(
        &self,
        route: Route,
        label: String,
        handle: impl AsyncFnOnce(Server) -> T + 'static,
    ) -> Option<T> {
        let (response, delivered) = (Rc::new(Cell::new(None)), Rc::new(Cell::new(false)));
        let slot = Rc::clone(&response);
        let handler: Handler = Box::new(move |server| {
            async move { slot.set(Some(handle(server).await)) }.boxed_local()
        });
        let call = Want::Call { route, label, handler, delivered: Some(Rc::clone(&delivered)) };
        self.wants.borrow_mut().push(call);
        suspend().await;
        response.take().filter(|_| delivered.get())
    }

    /// Sends a request without waiting for a response.
    pub fn send(&self, route: Route, label: String, handle: impl AsyncFnOnce(Server) + 'static) {
        let handler: Handler =
            Box::new(move |server| async move { handle(server).await }.boxed_local());
        self.wants.borrow_mut().push(Want::Call { route, label, handler, delivered: None });
    }
}

/// Returns at the client's next poll, which follows the event that it waits for.
async fn suspend() {
    let mut is_resumed = false;
    let poll = |_: &mut std::task::Context<'_>| match std::mem::replace(&mut is_resumed, true) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    };
    std::future::poll_fn(poll).await;
}
