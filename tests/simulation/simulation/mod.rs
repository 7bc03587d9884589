//! Whole clusters in one thread and one queue of events, by seed.
//!
//! Real: `purlin_replication::partition` (log, replica rules, waiters, fetcher core, fetch sessions) on
//! `env::disk_memory`, `purlin_metadata::state` and `purlin_metadata::liveness`. Simulated: the
//! network, the clocks, the flusher's moments, and the metadata group as a replicated log with
//! terms (openraft runs on a runtime of its own and cannot be made to do the same thing twice; it
//! is tested in `src/core/metadata/raft/tests`). The node's reconciler, checkpoints and ISR proposals are
//! real too, through `purlin_node::simulated`.
//!
//! Everything follows from the seed: one generator, ordered maps, no thread, no clock.

mod clients;
mod defaults;
mod faults;
mod finish;
mod group;
mod handover;
mod leave;
mod node;
pub mod plan;
pub mod state;
pub mod storage;

use clients::{Producer, Reader};
use group::Group;
use node::Node;
use plan::{Mode, Plan};
use purlin_base::env::rng::Seeded;
use purlin_base::types::invariant::{EpochLeaders, Violation};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, TopicId};
use purlin_metadata::liveness::{SessionHeartbeat, SessionHeartbeatResponse};
use purlin_metadata::state::bounds::AdvanceBounds;
use purlin_metadata::state::recovery::{ElectRecovered, LogReports};
use purlin_metadata::state::{Command, Response};
use purlin_replication::partition::rejected::ProducerBatch;
use purlin_rpc::replica::{FetchRequest, FetchResponse, Report, ReportResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::pin::Pin;
use std::rc::Rc;

pub const TOPIC: TopicId = TopicId([9; 16]);
pub const TOPIC_NAME: &str = "t";
/// However long it takes to heal, a run ends here.
const END_MS: i64 = 40_000;
/// No run of this size has more; one that does is in a circle.
const EVENTS_MAX: u64 = 400_000;

/// A record, by who sent it and which of theirs it is.
pub type Id = (u32, u64);

/// What travels.
#[derive(Debug, Clone)]
pub enum Message {
    Fetch {
        core: (u32, i32),
        id: u64,
        request: FetchRequest,
    },
    Fetched {
        core: (u32, i32),
        id: u64,
        response: FetchResponse,
    },
    Report {
        core: (u32, i32),
        report: Report,
    },
    Reported {
        core: (u32, i32),
        report: Report,
        response: ReportResponse,
    },
    /// With the time at which it was sent.
    Heartbeat(SessionHeartbeat, i64),
    LogReports(LogReports),
    BrokerHeartbeatResponse {
        boot: u32,
        reply: SessionHeartbeatResponse,
        lease_until_ms: i64,
    },
    Propose {
        boot: u32,
        id: u64,
        command: Box<Command>,
    },
    /// The answer, once the entry at this index is applied; nothing when it is not known.
    Proposed {
        boot: u32,
        id: u64,
        outcome: Option<(usize, Box<Response>)>,
    },
}

/// What is going to happen.
#[derive(Debug)]
pub enum Event {
    Arrive {
        from: NodeId,
        to: NodeId,
        message: Message,
    },
    /// The fetch was not answered in time.
    FetchLost {
        node: NodeId,
        core: (u32, i32),
        id: u64,
    },
    ReportLost {
        node: NodeId,
        core: (u32, i32),
        report: Report,
    },
    ProposalLost {
        node: NodeId,
        boot: u32,
        id: u64,
    },
    Flush {
        node: NodeId,
        boot: u32,
    },
    Wake {
        node: NodeId,
        boot: u32,
    },
    Beat {
        node: NodeId,
        boot: u32,
    },
    Tick {
        node: NodeId,
        boot: u32,
    },
    Leave {
        node: NodeId,
        boot: u32,
    },
    Boot {
        node: NodeId,
    },
    Learn {
        node: NodeId,
        upto: usize,
    },
    Commit {
        controller: NodeId,
        term: u64,
        from: NodeId,
        boot: u32,
        id: u64,
        pending: Box<handover::Pending>,
    },
    CommitElections {
        controller: NodeId,
        term: u64,
        command: ElectRecovered,
    },
    CommitBounds {
        controller: NodeId,
        term: u64,
        command: AdvanceBounds,
    },
    GroupTick,
    Probe {
        controller: NodeId,
        term: u64,
        node: NodeId,
        epoch: purlin_base::types::BrokerEpoch,
    },
    Suspect {
        node: NodeId,
    },
    Produce {
        producer: usize,
        node: NodeId,
        /// The process that the connection leads to.
        boot: u32,
        partition: i32,
        number: u64,
        attempt: u64,
    },
    Produced {
        producer: usize,
        partition: i32,
        number: u64,
        attempt: u64,
        reply: Result<i64, ()>,
    },
    ProducerTick {
        producer: usize,
    },
    ReaderTick {
        reader: usize,
    },
    Fault(usize),
    /// A fault that another one has scheduled.
    Inject(Box<plan::FaultKind>),
    Heal(Box<plan::FaultKind>),
    Calm,
    State(state::Step),
}

/// How a run ended.
#[derive(Debug)]
pub struct Outcome {
    pub violation: Option<Violation>,
    pub acknowledged: usize,
    pub corrupted_files: usize,
    pub events: u64,
    pub simulated_ms: i64,
    pub counts: state::rare::Counts,
    /// Every event as a line, where that was asked for.
    pub trace: String,
}

/// Where the lines of the trace go.
enum Trace {
    Off,
    Kept(String),
    Printed,
}

/// The world of one seed.
pub struct Sim {
    pub plan: Plan,
    pub rng: Seeded,
    pub now_ms: i64,
    queue: BTreeMap<(i64, u64), Event>,
    next_event: u64,
    events: u64,
    pub nodes: Vec<Node>,
    pub group: Group,
    pub producers: Vec<Producer>,
    pub readers: Vec<Reader>,
    /// The clients of the `State` mode, which has none of the above.
    pub state: Option<state::Workload>,
    /// One-way cuts, counted, since they may overlap.
    pub cuts: BTreeMap<(i32, i32), u32>,
    pub calm: bool,
    pub corrupted_files: usize,
    /// Records that were ever shown to a reader or acknowledged, by partition and offset.
    pub shown: BTreeMap<(i32, i64), Id>,
    /// Offsets that acknowledged records were said to have.
    pub acknowledged: BTreeMap<Id, (i32, i64)>,
    pub leaders: BTreeMap<PartitionId, EpochLeaders>,
    /// The highest watermark of each leadership.
    pub watermarks: BTreeMap<(TopicId, PartitionIndex, NodeId, LeaderEpoch), Offset>,
    pub violation: Option<Violation>,
    trace: Trace,
    pub runtime: Rc<tokio::runtime::Runtime>,
}

/// One produce that waits for the high watermark.
pub struct Waiting {
    pub producer: usize,
    pub partition: PartitionIndex,
    pub number: u64,
    pub attempt: u64,
    pub base_offset: Offset,
    pub sent: ProducerBatch,
    /// `Partition::committed`.
    pub committed: Pin<Box<dyn Future<Output = Result<(), purlin_replication::partition::Error>>>>,
}

/// Runs one seed. `skip` names faults to leave out.
pub fn run(seed: u64, mode: Mode, skip: &BTreeSet<usize>, traced: bool) -> Outcome {
    run_with(seed, mode, skip, if traced { Trace::Kept(String::new()) } else { Trace::Off })
}

/// As [`run`], but prints the trace as it goes, so that a panic does not lose it.
pub fn replay(seed: u64, mode: Mode, skip: &BTreeSet<usize>) -> Outcome {
    run_with(seed, mode, skip, Trace::Printed)
}

fn run_with(seed: u64, mode: Mode, skip: &BTreeSet<usize>, trace: Trace) -> Outcome {
    let mut sim = Sim::new(Plan::draw(seed, mode), trace);
    for (at, fault) in sim.plan.faults.clone().into_iter().enumerate() {
        if !skip.contains(&at) {
            sim.at(fault.at_ms, Event::Fault(at));
        }
    }
    sim.go();
    if matches!(sim.trace, Trace::Printed) && sim.state.is_some() {
        println!("{}", sim.describe_replicas());
    }
    Outcome {
        violation: sim.violation,
        acknowledged: sim.acknowledged.len(),
        corrupted_files: sim.corrupted_files,
        events: sim.events,
        simulated_ms: sim.now_ms,
        counts: sim.state.as_ref().map(state::Workload::counts).unwrap_or_default(),
        trace: if let Trace::Kept(trace) = sim.trace { trace } else { String::new() },
    }
}

impl Sim {
    fn new(plan: Plan, trace: Trace) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .max_blocking_threads(1)
            .build()
            .expect("a runtime");
        let runtime = Rc::new(runtime);
        let rng = Seeded::new(plan.seed ^ 0x5eed);
        let mut sim = Self {
            rng,
            now_ms: 0,
            queue: BTreeMap::new(),
            next_event: 0,
            events: 0,
            nodes: Vec::new(),
            group: Group::new(&plan),
            producers: Vec::new(),
            readers: Vec::new(),
            state: plan.swarm.clone().map(|swarm| state::Workload::new(swarm, plan.seed)),
            cuts: BTreeMap::new(),
            calm: false,
            corrupted_files: 0,
            shown: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            leaders: BTreeMap::new(),
            watermarks: BTreeMap::new(),
            violation: None,
            trace,
            runtime,
            plan,
        };
        for id in 1..=sim.plan.nodes {
            sim.nodes.push(Node::new(NodeId(id)));
        }
        sim.found();
        for producer in 0..sim.plan.producers {
            sim.producers.push(Producer::new(producer, sim.plan.partitions));
            let at_ms = i64::from(producer);
            sim.at(at_ms, Event::ProducerTick { producer: producer as usize });
        }
        for partition in 0..sim.plan.partitions {
            sim.readers.push(Reader::new(partition));
            sim.at(5, Event::ReaderTick { reader: partition as usize });
        }
        if sim.state.is_some() {
            sim.start_workload();
        }
        sim.at(20, Event::GroupTick);
        let last = if sim.is_routine() { Event::State(state::Step::Operate) } else { Event::Calm };
        sim.at(sim.plan.calm_from_ms, last);
        sim
    }

    fn go(&mut self) {
        while self.violation.is_none() && self.step() {
            match &self.state {
                Some(workload) if workload.ending.is_over => break,
                // It has deadlines of its own.
                Some(_)
                    if self.events
                        <= EVENTS_MAX * (1 + (self.last_return_ms() / END_MS).unsigned_abs()) => {}
                None if self.violation.is_none() && self.is_done() => return self.finish(),
                _ if self.now_ms > END_MS || self.events > EVENTS_MAX => return self.stuck(),
                _ => {}
            }
        }
    }

    /// Handles the next event, if there is one.
    fn step(&mut self) -> bool {
        let Some(((at_ms, _), event)) = self.queue.pop_first() else { return false };
        self.now_ms = at_ms;
        self.events += 1;
        self.state.iter().for_each(|workload| workload.set_time(at_ms));
        self.trace(|| format!("{event:?}"));
        self.happen(event);
        self.heed_model();
        true
    }

    /// When the last late node may start.
    pub fn last_return_ms(&self) -> i64 {
        self.nodes.iter().map(|node| node.late_until_ms).max().unwrap_or(0)
    }

    pub fn at(&mut self, at_ms: i64, event: Event) {
        self.next_event += 1;
        self.queue.insert((at_ms, self.next_event), event);
    }

    pub fn after(&mut self, delay_ms: i64, event: Event) {
        self.at(self.now_ms + delay_ms, event);
    }

    pub fn below(&mut self, bound: u64) -> i64 {
        i64::try_from(self.rng.below(bound)).expect("small")
    }

    /// Adds to the trace, where there is one: writing it takes longer than the run itself.
    pub fn trace(&mut self, line: impl FnOnce() -> String) {
        match &mut self.trace {
            Trace::Off => {}
            Trace::Kept(trace) => drop(writeln!(trace, "{} {}", self.now_ms, line())),
            Trace::Printed => println!("{} {}", self.now_ms, line()),
        }
    }

    pub fn broken(&mut self, check: purlin_base::types::invariant::Check) {
        if let Err(violation) = check
            && self.violation.is_none()
        {
            self.trace(|| violation.to_string());
            self.violation = Some(violation);
        }
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[usize::try_from(id.0 - 1).expect("ids begin at 1")]
    }

    pub fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[usize::try_from(id.0 - 1).expect("ids begin at 1")]
    }

    pub fn passes(&self, from: NodeId, to: NodeId) -> bool {
        from == to || self.cuts.get(&(from.0, to.0)).is_none_or(|cuts| *cuts == 0)
    }

    /// Sends over the network, which may delay, lose or repeat.
    pub fn send(&mut self, from: NodeId, to: NodeId, message: Message) {
        if !self.passes(from, to) || (!self.calm && self.rng.chance(self.plan.loss_percent)) {
            return;
        }
        let delay = 1 + self.below(self.plan.delay_ms_max);
        // A connection answers once; what asks may be sent again by who gets no answer.
        let is_request = matches!(
            message,
            Message::Fetch { .. }
                | Message::Report { .. }
                | Message::Heartbeat(..)
                | Message::LogReports(_)
        );
        if is_request && !self.calm && self.rng.chance(self.plan.repeat_percent) {
            let later = delay + self.below(self.plan.delay_ms_max * 4 + 1);
            self.after(later, Event::Arrive { from, to, message: message.clone() });
        }
        self.after(delay, Event::Arrive { from, to, message });
    }

    fn happen(&mut self, event: Event) {
        // A paused process does nothing; what reaches it waits.
        if let Some(id) = node_of(&event)
            && self.node(id).paused_until_ms > self.now_ms
        {
            let until = self.node(id).paused_until_ms;
            self.at(until, event);
            return;
        }
        if let Event::Learn { node, .. } = &event
            && self.node(*node).slow_until_ms > self.now_ms
        {
            let until = self.node(*node).slow_until_ms;
            self.at(until, event);
            return;
        }
        match event {
            Event::Arrive { from, to, message } => self.arrive(from, to, message),
            Event::FetchLost { node, core, id } => self.fetch_lost(node, core, id),
            Event::ReportLost { node, core, report } => self.reported(node, core, &report, None),
            Event::ProposalLost { node, boot, id } => self.proposal_lost(node, boot, id),
            Event::Flush { node, boot } => self.flush(node, boot),
            Event::Wake { node, boot } => {
                // One that an earlier moment has replaced is not due.
                let due = self.node(node).wakes_at_ms.is_some_and(|at_ms| at_ms <= self.now_ms);
                if self.node(node).boot == boot && due {
                    self.node_mut(node).wakes_at_ms = None;
                    self.settle(node);
                }
            }
            Event::Beat { node, boot } => self.beat(node, boot),
            Event::Tick { node, boot } => self.tick(node, boot),
            Event::Leave { node, boot } => self.go_on_leaving(node, boot),
            Event::Boot { node } => self.boot(node),
            Event::Learn { node, upto } => self.learn(node, upto),
            Event::Commit { controller, term, .. } if !self.can_commit(controller, term) => {}
            Event::Commit { controller, term, from, boot, id, mut pending } => {
                match self.prepare(controller, &mut pending) {
                    handover::Round::Write(approved_transfers) => {
                        self.commit(controller, from, boot, id, pending.change, approved_transfers);
                    }
                    handover::Round::Again => {
                        let delay = 2 + self.below(self.plan.delay_ms_max * 2);
                        self.after(
                            delay,
                            Event::Commit { controller, term, from, boot, id, pending },
                        );
                    }
                    handover::Round::Dropped => {}
                }
            }
            Event::CommitElections { controller, term, command } => {
                self.commit_elections(controller, term, command);
            }
            Event::CommitBounds { controller, term, command } => {
                self.commit_bounds(controller, term, command);
            }
            Event::GroupTick => self.group_tick(),
            Event::Probe { controller, term, node, epoch } => {
                self.probed(controller, term, node, epoch);
            }
            Event::Suspect { node } => self.suspect(node),
            Event::Produce { producer, node, boot, partition, number, attempt } => {
                if self.node(node).up && self.node(node).boot == boot {
                    self.produce(producer, node, partition, number, attempt);
                } else {
                    self.reply(producer, partition, number, attempt, Err(()));
                }
            }
            Event::Produced { producer, partition, number, attempt, reply } => {
                self.produced(producer, partition, number, attempt, reply);
            }
            Event::ProducerTick { producer } => self.producer_tick(producer),
            Event::ReaderTick { reader } => self.reader_tick(reader),
            Event::Fault(at) => self.fault(self.plan.faults[at].kind.clone()),
            Event::Inject(kind) if !self.calm => self.fault(*kind),
            Event::Inject(_) => {}
            Event::State(step) => self.state_step(step),
            Event::Heal(kind) => self.heal(&kind),
            Event::Calm => self.calm_down(),
        }
    }
}

/// Whose process has to run for this to happen.
fn node_of(event: &Event) -> Option<NodeId> {
    match event {
        Event::Arrive { to, .. } => Some(*to),
        Event::FetchLost { node, .. }
        | Event::ReportLost { node, .. }
        | Event::ProposalLost { node, .. }
        | Event::Flush { node, .. }
        | Event::Wake { node, .. }
        | Event::Beat { node, .. }
        | Event::Tick { node, .. }
        | Event::Leave { node, .. }
        | Event::Learn { node, .. }
        | Event::State(state::Step::Request { node, .. })
        | Event::Produce { node, .. } => Some(*node),
        Event::Commit { controller, .. }
        | Event::CommitElections { controller, .. }
        | Event::CommitBounds { controller, .. }
        | Event::Probe { controller, .. } => Some(*controller),
        _ => None,
    }
}
