//! The metadata group: a replicated log with terms, as seen from outside.
//!
//! An entry is committed when its controller still leads its term and reaches a majority of the
//! voters; what was proposed to any other is lost, and the proposer does not know it. Nodes apply
//! committed entries later, each in its own time. The state machine and the sessions are the real
//! ones.

use super::defaults::{heartbeat_ms, lease_ms, session_ms};
use super::handover::{ATTEMPT_MS, Pending};
use super::plan::Plan;
use super::state::rare::Rare;
use super::state::swarm::Feature;
use super::{Event, Message, Sim, TOPIC, TOPIC_NAME};
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{
    BrokerEpoch, DirectoryId, IncarnationId, NodeId, PartitionIndex, TimestampMs, TopicId,
};
use purlin_metadata::liveness::{
    BrokerView, Input, Liveness, LivenessConfig, Output, ProbeOutcome, SessionHeartbeat,
};
use purlin_metadata::state::bounds::{self, AdvanceBounds};
use purlin_metadata::state::handover::{ApprovedTransfers, PlannedChange};
use purlin_metadata::state::recovery::{self, ElectRecovered, LogReports, Recovery};
use purlin_metadata::state::{
    self, ChangeFencing, Command, CreateTopics, Delta, Endpoint, FencingChange, NewTopic,
    RegisterBroker, State, TopicChange, features,
};

const TICK_MS: i64 = 25;
/// A proposal that nobody waits for.
pub const NO_CALL: u64 = u64::MAX;

/// One committed entry: the state after it.
#[derive(Debug, Clone)]
pub struct Entry {
    pub state: State,
}

/// The group.
pub struct Group {
    pub log: Vec<Entry>,
    pub controller: Option<NodeId>,
    pub term: u64,
    liveness: Liveness,
    recovery: Recovery,
    voters: Vec<NodeId>,
    elect_at_ms: Option<i64>,
}

fn sessions() -> Liveness {
    Liveness::new(LivenessConfig {
        session_ms: session_ms(),
        heartbeat_ms: heartbeat_ms(),
        repeat_ms: 200,
    })
}

/// What a process sends to announce itself.
pub fn registration(id: NodeId, incarnation: IncarnationId, clean_shutdown: bool) -> Command {
    Command::RegisterBroker(RegisterBroker {
        node_id: id,
        incarnation,
        endpoints: vec![Endpoint {
            listener: "PLAINTEXT".into(),
            host: "h".into(),
            port: 9092,
            security_protocol: 0,
        }],
        rpc: format!("n{id}:9192"),
        rack: None,
        directories: vec![directory(id)],
        clean_shutdown,
        features: features::advertised(),
        now: TimestampMs(0),
    })
}

pub fn admission(id: NodeId) -> Command {
    Command::AdmitNode(state::AdmitNode {
        directory: directory(id),
        wanted: Some(id),
        rpc: format!("n{id}:9192"),
        now: TimestampMs(0),
    })
}

/// The metadata of a new cluster, which has its version before it admits a node.
fn founding_state(version: MetadataVersion) -> State {
    let mut state = State::default();
    let change = PlannedChange::from(Command::UpdateFeatures(features::finalize(version)));
    change.apply(ApprovedTransfers::default(), &mut state, 0, &mut Delta::default());
    assert_eq!(state.metadata_version(), version);
    state
}

fn directory(id: NodeId) -> DirectoryId {
    DirectoryId([u8::try_from(id.0).expect("few"); 16])
}

fn assignment(plan: &Plan, partition: i32) -> Vec<NodeId> {
    (0..3).map(|replica| NodeId(1 + (partition + replica) % plan.nodes)).collect()
}

impl Group {
    pub fn new(plan: &Plan) -> Self {
        let voters = if plan.nodes >= 5 { 5 } else { 3 };
        Self {
            log: vec![Entry { state: founding_state(plan.version) }],
            controller: Some(NodeId(1)),
            term: 1,
            liveness: sessions(),
            recovery: Recovery::default(),
            voters: (1..=voters).map(NodeId).collect(),
            elect_at_ms: None,
        }
    }

    /// Without a controller, on a log of so many entries.
    pub fn resumed(plan: &Plan, state: State, entries: usize) -> Self {
        Self { log: vec![Entry { state }; entries], controller: None, ..Self::new(plan) }
    }

    pub fn newest(&self) -> &State {
        &self.log.last().expect("never empty").state
    }

    /// Whether a topic once had this id, and has been deleted since.
    pub fn has_deleted(&self, id: TopicId) -> bool {
        self.newest().topic_by_id(id).is_none()
            && self.log.iter().any(|entry| entry.state.topic_by_id(id).is_some())
    }

    pub fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// Gives a removed node's vote to one of the members.
    pub fn replace_voter(&mut self, removed: NodeId, members: &[NodeId]) {
        let spare = *members.iter().find(|id| !self.voters.contains(id)).unwrap_or(&removed);
        self.voters.iter_mut().filter(|id| **id == removed).for_each(|id| *id = spare);
    }

    fn views(&self) -> Vec<BrokerView> {
        self.newest().brokers().map(|broker| self.view(broker.id)).collect()
    }

    fn view(&self, id: NodeId) -> BrokerView {
        let broker = self.newest().broker(id).expect("registered");
        BrokerView {
            node_id: id,
            broker_epoch: broker.epoch,
            incarnation: broker.incarnation,
            fenced: broker.fenced,
            in_controlled_shutdown: broker.in_controlled_shutdown,
            index: (self.log.len() - 1) as u64,
        }
    }
}

impl Sim {
    /// The cluster as it is after its nodes were started in peace.
    pub fn found(&mut self) {
        let nodes = self.plan.nodes;
        let mut commands = Vec::new();
        for id in (1..=nodes).map(NodeId) {
            self.node_mut(id).boot = 1;
            let incarnation = self.node(id).incarnation();
            commands.push(admission(id));
            commands.push(registration(id, incarnation, true));
        }
        for command in commands {
            self.apply(command);
        }
        let changes = self.group.newest().brokers().map(|broker| FencingChange {
            node_id: broker.id,
            broker_epoch: broker.epoch,
            fenced: false,
            in_controlled_shutdown: false,
        });
        let changes = changes.collect();
        self.apply(Command::ChangeFencing(ChangeFencing { changes }));
        // A tiered topic needs the bucket's URL, which the nodes publish.
        let is_tiered = self.plan.swarm.as_ref().is_some_and(|it| it.has(Feature::Tiering));
        if !is_tiered {
            self.create_topics();
        }
        let views = self.group.views();
        self.group.liveness.step(0, Input::TermStarted(views));
        for id in (1..=nodes).map(NodeId) {
            let epoch = self.group.newest().broker(id).map(|broker| broker.epoch);
            let newest = self.group.log.len() - 1;
            let node = self.node_mut(id);
            node.applied = newest;
            self.boot_founded(id, epoch);
        }
        if self.state.is_some() {
            self.publish_defaults();
        }
        if is_tiered {
            self.create_topics();
            self.publish_defaults();
        }
    }

    fn create_topics(&mut self) {
        let Some(topics) = self.plan.swarm.as_ref().map(|swarm| swarm.topics.len()) else {
            return self.create_topic();
        };
        for at in 0..topics {
            let (response, delta) = self.apply(self.creation(at));
            assert!(!delta.topics.is_empty(), "the topic was not made: {response:?}");
        }
    }

    /// Each node has done so before it was first unfenced, and its settings never change.
    fn publish_defaults(&mut self) {
        let hosts = self.nodes.iter().filter_map(|node| node.host.as_ref());
        for command in hosts.filter_map(|host| host.upkeep().publication()).collect::<Vec<_>>() {
            self.apply(command);
        }
        for id in (1..=self.plan.nodes).map(NodeId) {
            self.learn(id, self.group.log.len() - 1);
        }
    }

    fn create_topic(&mut self) {
        let partitions = self.plan.partitions;
        let assignments =
            (0..partitions).map(|at| (PartitionIndex(at), assignment(&self.plan, at))).collect();
        self.apply(Command::CreateTopics(CreateTopics {
            topics: vec![NewTopic {
                name: TOPIC_NAME.into(),
                id: TOPIC,
                partitions: -1,
                replication_factor: -1,
                assignments,
                configs: vec![
                    ("min.insync.replicas".into(), Some(self.plan.insync_min.to_string())),
                    ("segment.bytes".into(), Some(self.plan.segment_bytes.to_string())),
                    ("index.interval.bytes".into(), Some("200".into())),
                ],
            }],
            partitions_default: 1,
            replication_factor_default: 3,
            validate_only: false,
            now: TimestampMs(0),
        }));
        assert!(self.group.newest().topic_by_id(TOPIC).is_some(), "the topic was not made");
    }

    fn apply(&mut self, command: Command) -> (state::Response, Delta) {
        self.append(command.into(), ApprovedTransfers::default())
    }

    fn append(
        &mut self,
        change: PlannedChange,
        approved_transfers: ApprovedTransfers,
    ) -> (state::Response, Delta) {
        let mut next = self.group.newest().clone();
        let mut delta = Delta::default();
        let index = self.group.log.len() as u64;
        let response = change.apply(approved_transfers, &mut next, index, &mut delta);
        self.group.log.push(Entry { state: next });
        (response, delta)
    }

    /// The nodes that have not been removed.
    pub fn members(&self) -> Vec<NodeId> {
        let is_member = |id: &NodeId| self.group.newest().node(*id).is_some_and(|it| !it.removed);
        (1..=self.plan.nodes).map(NodeId).filter(is_member).collect()
    }

    fn has_quorum(&self, id: NodeId) -> bool {
        let alive = |id: NodeId| {
            let node = self.node(id);
            node.up && node.paused_until_ms <= self.now_ms
        };
        let reached =
            self.group.voters.iter().filter(|voter| {
                alive(**voter) && self.passes(id, **voter) && self.passes(**voter, id)
            });
        alive(id) && reached.count() * 2 > self.group.voters.len()
    }

    /// A call of a node reaches the node that it takes for the controller.
    pub fn requested_of(&mut self, to: NodeId, from: NodeId, boot: u32, id: u64, command: Command) {
        if self.group.controller != Some(to) {
            return;
        }
        let delay = 1 + self.below(self.plan.delay_ms_max);
        let term = self.group.term;
        let pending = Box::new(Pending::from(command));
        self.after(delay, Event::Commit { controller: to, term, from, boot, id, pending });
    }

    /// What the controller, or an administrator at it, proposes.
    pub fn administer(&mut self, command: Command) {
        let Some(controller) = self.group.controller else { return };
        self.requested_of(controller, controller, 0, NO_CALL, command);
    }

    pub fn commit(
        &mut self,
        controller: NodeId,
        from: NodeId,
        boot: u32,
        id: u64,
        change: PlannedChange,
        approved_transfers: ApprovedTransfers,
    ) {
        let (response, delta) = self.append(change, approved_transfers);
        let index = self.group.log.len() - 1;
        self.trace(|| format!("  entry {index}: {response:?}"));
        self.replicate(controller, index);
        let deleted = delta.topics.iter().filter(|(_, it)| matches!(it, TopicChange::Deleted(_)));
        self.note_topics(deleted.map(|(id, _)| *id));
        for broker in delta.brokers {
            self.feed(match self.group.newest().broker(broker) {
                Some(_) => Input::Registered(self.group.view(broker)),
                None => Input::Unregistered(broker),
            });
        }
        if id != NO_CALL {
            let outcome = Some((index, Box::new(response)));
            self.send(controller, from, Message::Proposed { boot, id, outcome });
        }
    }

    pub fn can_commit(&self, controller: NodeId, term: u64) -> bool {
        self.group.controller == Some(controller)
            && self.group.term == term
            && self.has_quorum(controller)
    }

    pub fn replicate(&mut self, controller: NodeId, index: usize) {
        for node in (1..=self.plan.nodes).map(NodeId) {
            if self.passes(controller, node) {
                let delay = 1 + self.below(self.plan.delay_ms_max * 2);
                self.after(delay, Event::Learn { node, upto: index });
            }
        }
    }

    pub fn logs_reported(&mut self, to: NodeId, reports: LogReports) {
        if self.group.controller != Some(to) {
            return;
        }
        let (now_ms, state) = (self.now_ms.unsigned_abs(), self.group.newest().clone());
        self.group.recovery.report(now_ms, &state, reports);
        if let Some(command) = self.group.recovery.due(now_ms, &state, TimestampMs(0)) {
            let (delay, term) = (1 + self.below(self.plan.delay_ms_max), self.group.term);
            self.after(delay, Event::CommitElections { controller: to, term, command });
        }
    }

    pub fn commit_elections(&mut self, controller: NodeId, term: u64, command: ElectRecovered) {
        if self.can_commit(controller, term) {
            let mut state = self.group.newest().clone();
            recovery::elect(&mut state, command, &mut Delta::default());
            self.group.log.push(Entry { state });
            self.count(Rare::RecoveryElection);
            self.replicate(controller, self.group.log.len() - 1);
        }
    }

    /// A leader's decisions travel to the controller, and may be lost.
    pub fn propose_bounds(&mut self, from: NodeId, commands: Vec<AdvanceBounds>) {
        let Some(controller) = self.group.controller.filter(|to| self.passes(from, *to)) else {
            return;
        };
        for command in commands {
            let (delay, term) = (2 + self.below(self.plan.delay_ms_max * 2), self.group.term);
            self.after(delay, Event::CommitBounds { controller, term, command });
        }
    }

    pub fn commit_bounds(&mut self, controller: NodeId, term: u64, command: AdvanceBounds) {
        if self.can_commit(controller, term) {
            let mut state = self.group.newest().clone();
            bounds::advance(&mut state, command, &mut Delta::default());
            self.group.log.push(Entry { state });
            self.replicate(controller, self.group.log.len() - 1);
        }
    }

    /// Tells the sessions something, and does what they say.
    fn feed(&mut self, input: Input) {
        let changes = self.fencing_after(input);
        if !changes.is_empty() {
            self.administer(Command::ChangeFencing(ChangeFencing { changes }));
        }
    }

    fn fencing_after(&mut self, input: Input) -> Vec<FencingChange> {
        let now_ms = u64::try_from(self.now_ms).expect("time begins at zero");
        let outputs = self.group.liveness.step(now_ms, input);
        let Some(controller) = self.group.controller else { return Vec::new() };
        let mut changes = Vec::new();
        for output in outputs {
            let change = |node_id, broker_epoch, fenced, in_controlled_shutdown| FencingChange {
                node_id,
                broker_epoch,
                fenced,
                in_controlled_shutdown,
            };
            match output {
                Output::Fence { node_id, broker_epoch, .. } => {
                    let broker = self.group.newest().broker(node_id);
                    let is_leaving = broker.is_some_and(|it| it.in_controlled_shutdown);
                    changes.push(change(node_id, broker_epoch, true, is_leaving));
                }
                Output::Unfence { node_id, broker_epoch } => {
                    changes.push(change(node_id, broker_epoch, false, false));
                }
                Output::GrantShutdown { node_id, broker_epoch } => {
                    changes.push(change(node_id, broker_epoch, false, true));
                }
                Output::Probe { node_id: node, broker_epoch: epoch } => {
                    let delay = 1 + self.below(self.plan.delay_ms_max * 2);
                    let term = self.group.term;
                    self.after(delay, Event::Probe { controller, term, node, epoch });
                }
            }
        }
        changes
    }

    pub fn heartbeat(&mut self, to: NodeId, from: NodeId, beat: SessionHeartbeat, sent_ms: i64) {
        if self.group.controller != Some(to) {
            return;
        }
        let epoch = beat.broker_epoch;
        self.feed(Input::Heartbeat(beat));
        let reply = self.group.liveness.response(from, epoch);
        let boot = self.node(from).boot;
        // A controller extends a session only while a quorum confirms its leadership.
        let lease_until_ms = if self.has_quorum(to) { sent_ms + lease_ms() } else { 0 };
        self.send(to, from, Message::BrokerHeartbeatResponse { boot, reply, lease_until_ms });
    }

    /// The controller's connection to a process was reset.
    pub fn suspect(&mut self, id: NodeId) {
        if let Some(controller) = self.group.controller
            && self.node(controller).up
            && self.passes(id, controller)
        {
            self.feed(Input::Suspected(id));
        }
    }

    pub fn probed(&mut self, controller: NodeId, term: u64, id: NodeId, epoch: BrokerEpoch) {
        if self.group.controller != Some(controller) || self.group.term != term {
            return;
        }
        self.feed(self.probe(controller, id, epoch));
    }

    fn probe(&self, controller: NodeId, id: NodeId, epoch: BrokerEpoch) -> Input {
        let node = self.node(id);
        let reached = self.passes(controller, id) && self.passes(id, controller);
        let outcome = if !reached || node.paused_until_ms > self.now_ms {
            ProbeOutcome::Unknown
        } else if node.up {
            ProbeOutcome::Alive(node.incarnation())
        } else {
            ProbeOutcome::Refused
        };
        Input::Probed { node_id: id, broker_epoch: epoch, outcome }
    }

    pub fn group_tick(&mut self) {
        self.after(TICK_MS, Event::GroupTick);
        if self.calm {
            self.replace_disks();
        }
        let leads = self.group.controller.is_some_and(|id| self.has_quorum(id));
        if leads {
            self.group.elect_at_ms = None;
            self.feed(Input::Tick);
            self.catch_up();
            if self.now_ms % ATTEMPT_MS < TICK_MS {
                self.retry_postponed();
            }
            return;
        }
        match self.group.elect_at_ms {
            None => {
                let delay = 50 + self.below(600);
                self.group.elect_at_ms = Some(self.now_ms + delay);
            }
            Some(at_ms) if at_ms <= self.now_ms => self.elect(),
            Some(_) => {}
        }
    }

    fn elect(&mut self) {
        self.group.elect_at_ms = None;
        let able: Vec<NodeId> =
            self.group.voters.iter().copied().filter(|id| self.has_quorum(*id)).collect();
        if able.is_empty() {
            return;
        }
        let pick = usize::try_from(self.below(able.len() as u64)).expect("few");
        self.group.controller = able.get(pick).copied();
        self.group.term += 1;
        self.group.liveness = sessions();
        self.group.recovery = Recovery::default();
        let views = self.group.views();
        self.feed(Input::TermStarted(views));
        if self.is_routine() {
            self.call_roll(able[pick]);
        }
    }

    /// A new controller fences the brokers that have stopped in one command, which shortens the
    /// elections. Runs with faults omit that, since safety must not depend on it.
    fn call_roll(&mut self, controller: NodeId) {
        let mut changes = Vec::new();
        for view in self.group.views().iter().filter(|view| view.node_id != controller) {
            let probed = self.probe(controller, view.node_id, view.broker_epoch);
            changes.extend(self.fencing_after(probed));
        }
        let command = Command::ChangeFencing(ChangeFencing { changes });
        self.commit(
            controller,
            controller,
            0,
            NO_CALL,
            command.into(),
            ApprovedTransfers::default(),
        );
    }

    /// Nodes that missed entries are sent them again.
    fn catch_up(&mut self) {
        let newest = self.group.log.len() - 1;
        let Some(controller) = self.group.controller else { return };
        for id in (1..=self.plan.nodes).map(NodeId) {
            if self.node(id).up && self.node(id).applied < newest && self.passes(controller, id) {
                let delay = 1 + self.below(self.plan.delay_ms_max);
                self.after(delay, Event::Learn { node: id, upto: newest });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::{FaultKind, Mode, Plan};
    use super::super::state::swarm::{Feature, Focus};
    use super::super::{Sim, Trace};

    #[test]
    fn a_late_creation_does_not_revive_a_deleted_topic_id() {
        let plan = Plan::draw(1, Mode::State(Focus::only(&[Feature::Recreation])));
        let mut sim = Sim::new(plan, Trace::Off);
        let topic_id = |sim: &Sim| sim.group.newest().topic_by_name("t").map(|topic| topic.id);
        let deleted = topic_id(&sim).expect("the run starts with the topic");
        let late = sim.creation(0);

        sim.fault(FaultKind::DeleteTopic { topic: "t" });
        while topic_id(&sim).is_some() {
            assert!(sim.step() && sim.now_ms < 1_000, "the topic is not deleted");
        }
        sim.administer(late);
        while topic_id(&sim).is_none() {
            assert!(sim.step() && sim.now_ms < 1_000, "the topic is not created again");
        }
        assert_ne!(topic_id(&sim), Some(deleted));
    }
}
