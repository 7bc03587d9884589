//! The `State` mode: keys, tombstones, transactions, group offsets and deletions, under the real
//! cleaner, retention, scrub, repair and coordinators. The reference model judges every replica.

mod checker;
mod clients;
mod composed;
mod coordinated;
mod copies;
mod late;
mod port;
mod process;
pub mod rare;
mod records;
pub mod routine;
pub mod swarm;
mod tiers;
mod upkeep;

pub use process::Process;

use super::plan::FaultKind;
use super::{Event, Sim};
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use port::{Handler, Route, SimPartitionId, Want, World};
use purlin_base::types::invariant::{Invariant, check};
use purlin_base::types::{NodeId, PartitionIndex, TimestampMs};
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::{
    AlterReassignments, Command, CreateTopics, DeleteTopics, NewTopic, Reassignment, TopicSelector,
};
use purlin_node::simulated::PeerCall;
use purlin_torture::model as reference;
use rare::Rare;
use routine::operator::Operator;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use swarm::{Feature, Swarm, Work};

const CALL_MS: i64 = 500;
/// How soon a caller notices that nobody listens.
const REFUSED_MS: i64 = 20;
const PULSE_MS: i64 = 50;

type Client = LocalBoxFuture<'static, ()>;

/// The events of this mode.
#[derive(Debug)]
pub enum Step {
    Resume {
        client: usize,
    },
    /// A call reaches the process that it was sent to.
    Request {
        call: u64,
        node: NodeId,
        boot: u32,
        label: String,
    },
    /// The response arrives, or the caller gives up.
    Response {
        call: u64,
        arrived: bool,
    },
    /// Runs timers, inspects a replica, and creates deleted topics again.
    Pulse,
    /// Judges a replica that has just begun to lead.
    Elected {
        node: NodeId,
        partition_id: SimPartitionId,
    },
    CommitTier {
        controller: NodeId,
        term: u64,
        call: u64,
    },
    /// Checks whether the cluster has healed.
    Review,
    /// The operator of a routine run goes on.
    Operate,
}

/// Who waits for a response.
enum Caller {
    Client(usize, Rc<Cell<bool>>),
    /// The node, and what hands it the response.
    Peer(NodeId, Box<dyn FnOnce()>),
}

/// The clients of a run, and the calls in flight.
pub struct Workload {
    world: Rc<World>,
    /// `None` once a client has finished.
    clients: Vec<Option<Client>>,
    handlers: BTreeMap<u64, Handler>,
    callers: BTreeMap<u64, Caller>,
    /// Each replica that ever was on a node, and whether it still is.
    hosted: BTreeMap<(NodeId, SimPartitionId), bool>,
    /// Until when each node's cleaner stands still.
    cleaner_stalls: BTreeMap<NodeId, i64>,
    proposals: BTreeMap<u64, tiers::Proposed>,
    /// For the finale.
    older: Option<copies::Directories>,
    /// While it runs, the model sees nothing.
    copy: Option<copies::Copy>,
    operator: Operator,
    pub ending: checker::Ending,
}

impl Workload {
    pub fn new(swarm: Swarm, seed: u64) -> Self {
        Self {
            world: Rc::new(World::new(swarm, seed)),
            clients: Vec::new(),
            handlers: BTreeMap::new(),
            callers: BTreeMap::new(),
            hosted: BTreeMap::new(),
            cleaner_stalls: BTreeMap::new(),
            proposals: BTreeMap::new(),
            older: None,
            copy: None,
            operator: Operator::default(),
            ending: checker::Ending::default(),
        }
    }

    pub fn set_time(&self, now_ms: i64) {
        self.world.now_ms.set(now_ms);
    }

    pub fn counts(&self) -> rare::Counts {
        self.world.counts.take()
    }
}

impl Sim {
    fn workload(&self) -> &Workload {
        self.state.as_ref().expect("the mode is State")
    }

    fn workload_mut(&mut self) -> &mut Workload {
        self.state.as_mut().expect("the mode is State")
    }

    fn world(&self) -> Rc<World> {
        Rc::clone(&self.workload().world)
    }

    /// Counts a rare state. Other modes keep no counts.
    pub fn count(&self, rare: Rare) {
        self.state.iter().for_each(|workload| workload.world.count(rare));
    }

    fn fail(&mut self, invariant: Invariant, what: String) {
        self.broken(check(invariant, false, || what));
    }

    /// Fails the run if the model has found an anomaly.
    pub fn heed_model(&mut self) {
        let Some(workload) = &self.state else { return };
        if let Some(anomaly) = workload.world.anomalies.take().first() {
            self.fail(Invariant::ConsistentRead, anomaly.to_string());
        }
    }

    /// The command that creates the current incarnation of a topic.
    pub fn creation(&self, at: usize) -> Command {
        let world = self.world();
        let topic = &world.swarm.topics[at];
        let partition_ids: Vec<SimPartitionId> = world.partitions_of(at).collect();
        let members = self.members();
        let assign = |partition_id: &SimPartitionId| {
            if self.workload().copy.is_none() {
                world.model.borrow_mut().create(&world.named(*partition_id), topic.policy);
            }
            let first = at + partition_id.index.0 as usize + usize::from(partition_id.incarnation);
            let ranks = 0..topic.replication.factor;
            (
                partition_id.index,
                ranks.map(|rank| members[(first + rank) % members.len()]).collect(),
            )
        };
        let configs =
            topic.configs.iter().map(|(name, value)| ((*name).into(), Some(value.clone())));
        Command::CreateTopics(CreateTopics {
            topics: vec![NewTopic {
                name: topic.name.into(),
                id: partition_ids[0].id(),
                partitions: -1,
                replication_factor: -1,
                assignments: partition_ids.iter().map(assign).collect(),
                configs: configs.collect(),
            }],
            partitions_default: 1,
            replication_factor_default: 3,
            validate_only: false,
            now: TimestampMs(0),
        })
    }

    /// Notes a deleted topic as soon as the deletion is committed.
    pub fn note_topics(&mut self, deleted: impl Iterator<Item = purlin_base::types::TopicId>) {
        for id in deleted {
            self.count(Rare::TopicRecreated);
            self.world().incarnations.borrow_mut()
                [SimPartitionId::of(id, PartitionIndex(0)).topic] += 1;
        }
    }

    /// A new leader may be wrong only until its first background work, so it is judged at once.
    pub fn note_leader(
        &mut self,
        node: NodeId,
        topic: purlin_base::types::TopicId,
        index: PartitionIndex,
    ) {
        let Some(swarm) = self.state.as_ref().map(|workload| &workload.world.swarm) else { return };
        let partition_id = SimPartitionId::of(topic, index);
        if swarm.inspect_percent > 0 && partition_id.topic < swarm.data_topics() {
            self.after(1, Event::State(Step::Elected { node, partition_id }));
        }
    }

    pub fn start_workload(&mut self) {
        let world = self.world();
        for client in clients::of_run(&world).into_iter().chain(coordinated::of_run(&world)) {
            self.start_client(client);
        }
        self.after(PULSE_MS, Event::State(Step::Pulse));
    }

    fn start_client(&mut self, future: Client) -> usize {
        let clients = &mut self.workload_mut().clients;
        clients.push(Some(future));
        let client = clients.len() - 1;
        self.after(1, Event::State(Step::Resume { client }));
        client
    }

    pub fn state_step(&mut self, step: Step) {
        match step {
            Step::Resume { client } => self.resume(client),
            Step::Request { call, node, boot, label } => {
                let handler = self.workload_mut().handlers.remove(&call).expect("it arrives once");
                let target = self.node_mut(node);
                match target.process.as_mut().filter(|_| target.boot == boot) {
                    Some(process) => process.accept(call, handler),
                    None => {
                        self.trace(|| format!("  refused: {label}"));
                        self.after(
                            REFUSED_MS,
                            Event::State(Step::Response { call, arrived: false }),
                        );
                    }
                }
                self.settle(node);
            }
            Step::Response { call, arrived } => match self.workload_mut().callers.remove(&call) {
                Some(Caller::Client(client, delivered)) => {
                    delivered.set(arrived);
                    self.resume(client);
                }
                Some(Caller::Peer(node, deliver)) => {
                    if arrived {
                        deliver();
                    }
                    self.wake(node, self.now_ms);
                }
                None => {}
            },
            Step::Pulse => self.pulse(),
            Step::Elected { node, partition_id } => self.inspect_replica(node, partition_id),
            Step::Operate => self.do_chores(),
            Step::Review => self.review(),
            Step::CommitTier { controller, term, call } => self.commit_tier(controller, term, call),
        }
    }

    fn pulse(&mut self) {
        self.after(PULSE_MS, Event::State(Step::Pulse));
        let world = self.world();
        for id in (1..=self.plan.nodes).map(NodeId) {
            if self.node(id).paused_until_ms <= self.now_ms {
                self.settle(id);
            }
        }
        for (at, topic) in world.swarm.topics.iter().enumerate() {
            if self.group.newest().topic_by_name(topic.name).is_none() {
                self.administer(self.creation(at));
            }
        }
        if world.swarm.has(Feature::CachedDefault) {
            self.configure(ConfigResource::BrokerDefault, "write.caching", "true");
        }
        for partition_id in world.data_partitions() {
            for id in (1..=self.plan.nodes).map(NodeId) {
                self.note_replica(id, partition_id);
            }
        }
        self.trouble_bucket();
        self.take_copy();
        self.inspect();
        if self.is_routine() {
            self.heed_complaints();
        }
    }

    /// Counts a replica that is open on a node from which it had been moved.
    fn note_replica(&mut self, id: NodeId, partition_id: SimPartitionId) {
        let is_open = self.replica(id, partition_id).is_some();
        let is_assigned = self.decided(partition_id).is_some_and(|it| it.replicas.contains(&id));
        let workload = self.workload_mut();
        let is_here = workload.hosted.get(&(id, partition_id)).copied();
        if is_open && is_here == Some(false) {
            workload.world.count(Rare::ReplicaReturned);
        }
        if is_open || (is_here.is_some() && !is_assigned) {
            workload.hosted.insert((id, partition_id), is_open);
        }
    }

    fn resume(&mut self, client: usize) {
        let slot = &mut self.workload_mut().clients[client];
        let mut context = Context::from_waker(Waker::noop());
        if slot.as_mut().is_some_and(|future| future.as_mut().poll(&mut context).is_ready()) {
            *slot = None;
        }
        for want in self.world().wants.take() {
            match want {
                Want::Sleep(span_ms) => self.after(span_ms, Event::State(Step::Resume { client })),
                Want::Call { route, label, handler, delivered } => {
                    let node = match route {
                        Route::Node(node) => Some(node),
                        Route::Leader(partition_id) => {
                            self.leader_seen(partition_id.id(), partition_id.index)
                        }
                    };
                    let caller = delivered.map(|delivered| Caller::Client(client, delivered));
                    self.dispatch(caller, node, 0, label, handler);
                }
            }
        }
    }

    /// Sends a call, which is lost without `node`, and may arrive after its caller gave up.
    fn dispatch(
        &mut self,
        caller: Option<Caller>,
        node: Option<NodeId>,
        late_ms: i64,
        label: String,
        handler: Handler,
    ) {
        let call = self.world().fresh_id();
        self.workload_mut().callers.extend(caller.map(|caller| (call, caller)));
        let node = node.filter(|_| !self.is_lost());
        let timeout_ms = if node.is_some() { CALL_MS } else { REFUSED_MS };
        self.after(timeout_ms, Event::State(Step::Response { call, arrived: false }));
        if let Some(node) = node {
            self.workload_mut().handlers.insert(call, handler);
            let delay_ms = 1 + self.below(self.plan.delay_ms_max) + late_ms;
            let boot = self.node(node).boot;
            self.after(delay_ms, Event::State(Step::Request { call, node, boot, label }));
        }
    }

    fn is_lost(&mut self) -> bool {
        !self.calm && self.rng.chance(self.plan.loss_percent)
    }

    pub fn has_lease(&self, id: NodeId) -> bool {
        self.node(id).lease_until_ms > self.now_ms
    }

    /// Starts the node's coordinators if need be, and shows them its metadata.
    pub fn follow_metadata(&mut self, id: NodeId) {
        let Some(world) = self.state.as_ref().map(|workload| Rc::clone(&workload.world)) else {
            return;
        };
        let node = &mut self.nodes[id.0 as usize - 1];
        let Some(host) = &node.host else { return };
        let start = || Process::start(id, host, Arc::clone(&node.table), &world);
        let (process, state) =
            (node.process.get_or_insert_with(start), &self.group.log[node.applied].state);
        process.follow(host, state);
        process.link.follow(state, node.applied, self.group.controller);
    }

    /// Lets the node's coordinators and requests run, and sends what they have to send.
    pub fn run_process(&mut self, id: NodeId) {
        let (now_ms, has_lease) = (self.now_ms, self.has_lease(id));
        let Some(process) = &mut self.node_mut(id).process else { return };
        let finished = process.run(now_ms, has_lease);
        let calls = process.server.services.take_peer_calls();
        let advances = self.world().advances.take();
        if self.node(id).is_dark() {
            return;
        }
        self.propose_bounds(id, advances);
        self.carry_tier_proposals(id);
        for call in finished {
            let is_cut = match self.workload().callers.get(&call) {
                Some(Caller::Peer(peer, _)) => !self.passes(id, *peer),
                Some(Caller::Client(..)) => false,
                None => continue,
            };
            let arrived = !is_cut && !self.is_lost();
            let delay_ms = 1 + self.below(self.plan.delay_ms_max);
            self.after(delay_ms, Event::State(Step::Response { call, arrived }));
        }
        calls.into_iter().for_each(|call| self.call_peer(id, call));
    }

    fn call_peer(&mut self, from: NodeId, PeerCall { to, request, reply, .. }: PeerCall) {
        let response = Rc::new(Cell::new(None));
        let slot = Rc::clone(&response);
        let label = format!("from node {from}: {request:?}");
        let handler: Handler = Box::new(move |server| {
            async move { slot.set(server.services.serve_peer(&request).await) }.boxed_local()
        });
        let deliver = Box::new(move || drop(response.take().map(|payload| reply.send(payload))));
        let is_late =
            !self.calm && self.world().swarm.has(Feature::LateMarkers) && self.rng.chance(8);
        if is_late {
            self.count(Rare::LateMarker);
        }
        let late_ms = if is_late { self.below(3 * CALL_MS as u64) } else { 0 };
        let to = Some(to).filter(|to| self.passes(from, *to));
        self.dispatch(Some(Caller::Peer(from, deliver)), to, late_ms, label, handler);
    }

    /// The faults that only this mode has.
    pub fn state_fault(&mut self, kind: &FaultKind) {
        match *kind {
            FaultKind::Interrupt { node, work: Work::Recovery, changes } => {
                let id = NodeId(node);
                if self.node(id).up {
                    self.lose_power(id, 50);
                }
                self.node_mut(id).boot_changes_max = Some(changes);
            }
            FaultKind::Interrupt { node, work, changes } => {
                self.node_mut(NodeId(node)).interrupts.push((work, changes));
            }
            FaultKind::Move { topic, partition, ref replicas } => {
                self.administer(Command::AlterReassignments(AlterReassignments {
                    partitions: vec![Reassignment {
                        topic: topic.into(),
                        partition: PartitionIndex(partition),
                        replicas: Some(replicas.iter().copied().map(NodeId).collect()),
                    }],
                    allow_replication_factor_change: false,
                }));
            }
            FaultKind::DeleteTopic { topic } => {
                let topics = vec![TopicSelector::Name(topic.to_owned())];
                self.administer(Command::DeleteTopics(DeleteTopics { topics }));
            }
            FaultKind::UnevenFailover { topic, partition, after_ms } => {
                self.fail_over_unevenly(topic, PartitionIndex(partition), after_ms);
            }
            FaultKind::Writes { topic, partition, batches } => {
                if let Some(partition_id) = self.partition_named(topic, partition) {
                    self.start_client(Box::pin(clients::burst(
                        self.world(),
                        partition_id,
                        batches,
                    )));
                }
            }
            FaultKind::DeleteRecords { topic, partition } => {
                if let Some(partition_id) = self.partition_named(topic, partition) {
                    self.start_client(Box::pin(clients::delete_soon(self.world(), partition_id)));
                }
            }
            FaultKind::Chore(chore) => self.workload_mut().operator.schedule(chore),
            FaultKind::Quiet { for_ms } => self.world().quiet_until_ms.set(self.now_ms + for_ms),
            FaultKind::CleanerStalls { node, for_ms } => {
                let until_ms = self.now_ms + for_ms;
                self.workload_mut().cleaner_stalls.insert(NodeId(node), until_ms);
            }
            _ => unreachable!("{kind:?} is a fault of every mode"),
        }
    }

    fn partition_named(&self, topic: &str, partition: i32) -> Option<SimPartitionId> {
        Some(SimPartitionId::of(
            self.group.newest().topic_by_name(topic)?.id,
            PartitionIndex(partition),
        ))
    }

    /// During a burst of writes, the leader's successor stops hearing it. Then the leader crashes.
    fn fail_over_unevenly(&mut self, name: &str, index: PartitionIndex, after_ms: i64) {
        let Some(topic) = self.group.newest().topic_by_name(name) else { return };
        let (partition_id, decided) =
            (SimPartitionId::of(topic.id, index), topic.partition(index).expect("planned"));
        let Some(leader) = decided.leader else { return };
        let Some(next) = decided.replicas.iter().find(|id| **id != leader) else { return };
        let cut = FaultKind::Cut { from: leader.0, to: next.0, for_ms: 60 };
        let world = self.world();
        if !world.swarm.topics[partition_id.topic].is_internal() {
            self.start_client(Box::pin(clients::burst(world, partition_id, 6)));
        }
        self.after(after_ms, Event::Inject(Box::new(cut)));
        let kill = FaultKind::Kill { node: leader.0, back_after_ms: 100 + self.below(900) };
        self.after(after_ms + 30, Event::Inject(Box::new(kill)));
    }
}
