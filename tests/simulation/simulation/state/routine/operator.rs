//! The operator, who takes one step at a time, and repeats a command until it has had its effect.

use super::super::super::group::admission;
use super::super::super::node::Node;
use super::super::super::plan::FaultKind;
use super::super::super::{Event, Sim};
use super::super::rare::Rare;
use super::super::{Client, Step};
use super::chores::Chore;
use super::clients::{outrun_followers, visitor};
use super::promise::Promise;
use purlin_base::env::clock::ManualClock;
use purlin_base::types::invariant::Invariant;
use purlin_base::types::{NodeId, TopicName};
use purlin_metadata::state::configs::{ConfigResource, DRAIN};
use purlin_metadata::state::plan::{Layout, LayoutPartition, plan_removal};
use purlin_metadata::state::{
    AlterConfigs, AlterReassignments, Command, ConfigAlteration, ConfigChange, ConfigOp,
    ConfigOpKind, Reassignment, UnregisterBroker,
};
use std::collections::VecDeque;

/// Longer than a command takes to commit.
const REPEAT_MS: i64 = 30;
/// A command may wait for a slow follower, and its repeats would pile up.
const SLOW_REPEAT_MS: i64 = 1_000;
const ACTION_MS_MAX: i64 = 15_000;

/// One step of a chore.
#[derive(Debug, Clone)]
pub enum Action {
    /// SIGTERM.
    Terminate(NodeId),
    AwaitExit(NodeId),
    Start(NodeId),
    Wait(i64),
    /// Until every member is unfenced, and every replica is in sync.
    AwaitHealth,
    /// A new application uses each partition, as far as it is promised.
    Visit,
    AwaitClient(usize),
    /// The applications finish their requests, and send no more.
    StopClients,
    ResumeClients,
    /// New instances replace the producers.
    Deploy,
    /// These nodes copy slowly for so long, and a producer with `acks=1` gets far ahead of them.
    SlowDown(Vec<NodeId>, i64),
    CountLagging,
    /// Until the followers are fast again.
    AwaitSpeed,
    /// Accounts for the records that were acknowledged since `SlowDown`.
    EndLag,
    Drain(NodeId, bool),
    Admit(NodeId),
    /// Moves every replica off the node.
    Evacuate(NodeId),
    Remove(NodeId),
    /// Gives every partition the first of these replicas, as many as it has.
    Move(Vec<NodeId>),
    PreferLeaders,
    /// Sets a config of the first topic.
    Configure(&'static str, &'static str),
    /// Deletes a topic, which its application creates again.
    Recreate,
    /// The virtual machine of all nodes and clients sleeps, and notices only that its wall clock jumps.
    Sleep(i64),
    /// All processes are suspended, and know for how long.
    Pause(i64),
    /// The nodes run without any event, so that every timer and every retention period goes on.
    Age(i64),
}

impl Action {
    fn sends_command(&self) -> bool {
        matches!(self, Self::Drain(..) | Self::Evacuate(_) | Self::Move(_) | Self::PreferLeaders)
    }
}

/// The work that is left.
#[derive(Debug, Default)]
pub struct Operator {
    chores: VecDeque<Chore>,
    actions: VecDeque<Action>,
    /// When the first action began.
    since_ms: i64,
}

impl Operator {
    pub fn schedule(&mut self, chore: Chore) {
        self.chores.push_back(chore);
    }
}

impl Sim {
    fn operator(&mut self) -> &mut Operator {
        &mut self.workload_mut().operator
    }

    /// Takes the steps that need no wait. The run's ending follows the last chore.
    pub(in super::super) fn do_chores(&mut self) {
        while let Some(action) = self.next_action() {
            let waited_ms = self.now_ms - self.operator().since_ms;
            if self.attempt(&action, waited_ms) {
                self.trace(|| format!("  the operator has done {action:?}"));
                self.operator().since_ms = self.now_ms;
                continue;
            }
            let since_lag_ms = self.now_ms - self.world().lag.until_ms();
            if waited_ms.min(since_lag_ms) > ACTION_MS_MAX {
                let what = format!("OperatorStuck: {action:?} in {:?}", self.layout());
                self.fail(Invariant::EventuallyWritable, what);
            }
            let is_slow = since_lag_ms < 0 && action.sends_command();
            let pause_ms = if is_slow { SLOW_REPEAT_MS } else { REPEAT_MS };
            self.operator().actions.push_front(action);
            return self.after(pause_ms, Event::State(Step::Operate));
        }
        self.calm_down();
    }

    fn next_action(&mut self) -> Option<Action> {
        let (members, fresh) = (self.members(), NodeId(self.plan.nodes + 1));
        let operator = self.operator();
        if operator.actions.is_empty() {
            operator.actions = operator.chores.pop_front()?.actions(members, fresh).into();
        }
        operator.actions.pop_front()
    }

    /// Returns whether the action is complete.
    fn attempt(&mut self, action: &Action, waited_ms: i64) -> bool {
        let world = self.world();
        match *action {
            Action::Terminate(id) => {
                self.note_stop_begun(id);
                self.terminate(id, None);
            }
            Action::AwaitExit(id) if self.node(id).up => return false,
            Action::AwaitExit(id) => {
                self.note_stop_ended(id);
            }
            Action::Start(id) => self.boot(id),
            Action::Wait(span_ms) => return waited_ms >= span_ms,
            Action::AwaitHealth => return self.is_whole(),
            Action::Visit => self.visit(),
            Action::AwaitClient(client) => return self.workload().clients[client].is_none(),
            Action::StopClients => {
                world.quiet_until_ms.set(i64::MAX);
                return waited_ms > REPEAT_MS && world.complaints.is_idle();
            }
            Action::ResumeClients => world.quiet_until_ms.set(0),
            Action::Deploy => world.deploys.set(world.deploys.get() + 1),
            Action::SlowDown(ref nodes, span_ms) => {
                self.begin_lag(nodes, span_ms);
                self.await_client(Box::pin(outrun_followers(world, span_ms)));
            }
            Action::CountLagging => self.count_lagging(),
            Action::AwaitSpeed => return !world.lag.is_slow(self.now_ms),
            Action::EndLag => self.end_lag(),
            Action::Drain(id, drains) => {
                let can_yield = |partition: &LayoutPartition| {
                    partition.leader == Some(id) && partition.replicas.len() > 1
                };
                let leads = self.layout().partitions.iter().any(can_yield);
                return self.configure(ConfigResource::Broker(id), DRAIN, &drains.to_string())
                    && !(drains && leads);
            }
            Action::Admit(id) => return self.admit(id),
            Action::Evacuate(id) => {
                return plan_removal(&self.layout(), id).is_ok_and(|plan| self.reassign(plan));
            }
            Action::Remove(id) => return self.remove(id),
            Action::Move(ref replicas) => return self.move_all(replicas),
            Action::PreferLeaders => {
                self.fault(FaultKind::PreferredLeaders);
                return self.layout().partitions.iter().all(|it| it.leader == Some(it.replicas[0]));
            }
            Action::Configure(name, value) => {
                let topic = TopicName::new(world.swarm.topics[0].name).expect("a valid name");
                return self.configure(ConfigResource::Topic(topic), name, value);
            }
            Action::Recreate => {
                let at = world.swarm.data_topics() - 1;
                if world.incarnations.borrow()[at] == 0 {
                    self.fault(FaultKind::DeleteTopic { topic: world.swarm.topics[at].name });
                    return false;
                }
            }
            Action::Sleep(span_ms) => self.suspend(Rare::Slept, span_ms, ManualClock::jump),
            Action::Pause(span_ms) => self.suspend(Rare::Paused, span_ms, ManualClock::pause),
            Action::Age(span_ms) => self.age(span_ms),
        }
        true
    }

    fn await_client(&mut self, client: Client) {
        let client = self.start_client(client);
        self.operator().actions.push_front(Action::AwaitClient(client));
    }

    fn visit(&mut self) {
        let world = self.world();
        let mut promises = Vec::new();
        for partition_id in world.data_partitions() {
            let promise = self.promise(partition_id);
            let replicas =
                self.decided(partition_id).into_iter().flat_map(|decided| &decided.replicas);
            if replicas.copied().any(|id| !self.runs(id)) {
                let is_owed = promise > Promise::Nothing;
                self.count(if is_owed { Rare::ServedWithoutOne } else { Rare::RightlyUnavailable });
            }
            promises.push((partition_id, promise));
        }
        self.await_client(Box::pin(visitor(world, promises)));
    }

    pub(super) fn layout(&self) -> Layout {
        Layout::of(self.group.newest())
    }

    fn is_whole(&self) -> bool {
        let state = self.group.newest();
        let serves = |id: &NodeId| {
            let epoch = self.node(*id).broker_epoch;
            state.broker(*id).is_some_and(|it| it.is_active() && Some(it.epoch) == epoch)
        };
        let is_full = |it: &LayoutPartition| !it.reassigning && it.isr.len() == it.replicas.len();
        self.members().iter().all(serves)
            && state.topics().count() == self.world().swarm.topics.len()
            && self.layout().partitions.iter().all(is_full)
    }

    pub(in super::super) fn configure(
        &mut self,
        resource: ConfigResource,
        name: &str,
        value: &str,
    ) -> bool {
        let stored = self.group.newest().configs(&resource).and_then(|all| all.get(name));
        if stored.is_some_and(|stored| stored == value) {
            return true;
        }
        let op = ConfigOp { name: name.into(), kind: ConfigOpKind::Set, value: Some(value.into()) };
        let change = ConfigChange::Incremental(vec![op]);
        let resources = vec![ConfigAlteration { resource, change }];
        self.administer(Command::AlterConfigs(AlterConfigs { resources, validate_only: false }));
        false
    }

    fn move_all(&mut self, replicas: &[NodeId]) -> bool {
        let plan = self.layout().partitions.into_iter().filter_map(|now| {
            let wanted = &replicas[..now.replicas.len()];
            (now.replicas != wanted).then(|| Reassignment {
                topic: now.topic,
                partition: now.partition,
                replicas: Some(wanted.to_vec()),
            })
        });
        self.reassign(plan.collect())
    }

    /// Returns true if the plan is empty.
    fn reassign(&mut self, partitions: Vec<Reassignment>) -> bool {
        if partitions.is_empty() {
            return true;
        }
        let command = AlterReassignments { partitions, allow_replication_factor_change: false };
        self.administer(Command::AlterReassignments(command));
        false
    }

    fn admit(&mut self, id: NodeId) -> bool {
        if self.group.newest().node(id).is_none() {
            self.administer(admission(id));
            return false;
        }
        let node = Node::new(id);
        node.clock.jump(self.world().slept_ms.get());
        self.nodes.push(node);
        self.plan.nodes += 1;
        true
    }

    fn remove(&mut self, id: NodeId) -> bool {
        if self.members().contains(&id) {
            self.administer(Command::UnregisterBroker(UnregisterBroker { node_id: id }));
            return false;
        }
        self.count(Rare::NodeReplaced);
        self.group.replace_voter(id, &self.members());
        self.close(id);
        true
    }

    fn suspend(&mut self, rare: Rare, span_ms: i64, pass: fn(&ManualClock, i64)) {
        let world = self.world();
        world.count(rare);
        world.slept_ms.set(world.slept_ms.get() + span_ms);
        self.nodes.iter().for_each(|node| pass(&node.clock, span_ms));
    }

    /// Moves the present, and every pending event with it.
    fn age(&mut self, span_ms: i64) {
        self.count(Rare::Aged);
        let pending = std::mem::take(&mut self.queue).into_iter();
        self.queue = pending.map(|((at_ms, id), event)| ((at_ms + span_ms, id), event)).collect();
        self.now_ms += span_ms;
        self.workload().set_time(self.now_ms);
        self.world().complaints.excuse(self.now_ms, |_| true);
        // Running nodes would have compared their clocks all along.
        for id in self.members() {
            self.compare_clocks(id);
        }
    }
}
