//! What can happen in the model, and what it does to the world.

use super::cases::{Config, Pace};
use super::check;
use super::node::{Life, Node, Trace};
use super::planned::{self, AGE_MS, MOMENT_MS, Request};
use super::recovery::{self, BRIEF_WAIT_MS, Shutdown};
use super::replication::{self, learn, step};
use super::sights::Sight;
use super::world::{Message, World};
use purlin_base::types::NodeId;
use purlin_base::types::version::MetadataVersion;
use purlin_metadata::state::handover::PlannedChange;
use purlin_metadata::state::{Command, ElectLeaders, ElectionKind};
use purlin_replication::replica::fast_path::CommitInput;
use purlin_replication::replica::seal::{HandoverState, WriteAdmission};
use purlin_replication::replica::{self, Follower, Input, Role};

/// More steps than this without a fault or a fetch are a livelock.
const SETTLE_STEPS_MAX: usize = 500;

/// One thing that can happen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// A client writes one record to a node that believes to lead.
    Produce(NodeId),
    Flush(NodeId),
    /// A follower asks its leader for more.
    Fetch(NodeId),
    /// A message arrives, and may arrive again.
    Deliver {
        at: usize,
        again: bool,
    },
    Lose(usize),
    /// A node applies the next state of the metadata, or skips to the newest.
    Learn {
        node: NodeId,
        newest: bool,
    },
    /// A leader sends its open proposal once more.
    Propose(NodeId),
    /// Followers have lagged for too long.
    Lag(NodeId),
    /// The power goes, and so many unflushed records survive.
    Crash {
        node: NodeId,
        kept: usize,
        is_checkpointed: bool,
    },
    Restart(NodeId),
    /// The controller fences a node that is down.
    Miss(NodeId),
    /// It fences a node that runs.
    Fence(NodeId),
    /// It unfences a process for the first time.
    Admit(NodeId),
    Unfence(NodeId),
    ReportLog(NodeId),
    /// The controller chooses a leader, after it has waited for so many milliseconds.
    Decide(u64),
    RecordCommit(NodeId),
    ElectUncleanly,
    /// A replica stops although its disk works.
    StepAside(NodeId),
    Reopen(NodeId),
    /// Someone takes an image of a node's disk.
    Copy(NodeId),
    RollBack(NodeId),
    LoseTail {
        node: NodeId,
        kept: usize,
        trace: Trace,
    },
    /// A node gets SIGTERM.
    Stop(NodeId),
    GoOnStopping(NodeId),
    Submit(Request),
    Prepare(usize),
    Elapse(u32),
    Upgrade,
    /// Everything that is under way completes.
    Settle,
}

impl Action {
    /// Faults and operators' commands, which a random walk takes less often than progress.
    pub fn is_fault(&self, pace: Pace) -> bool {
        match self {
            // Among few actions, an outage would otherwise end before the next begins.
            Self::Restart(_) | Self::Reopen(_) => pace != Pace::Fine,
            Self::Decide(waited_ms) => *waited_ms > BRIEF_WAIT_MS,
            Self::Submit(request) => *request != Request::Postponed,
            Self::Deliver { again, .. } => *again,
            _ => matches!(
                self,
                Self::Crash { .. }
                    | Self::Fence(_)
                    | Self::Lag(_)
                    | Self::Lose(_)
                    | Self::ElectUncleanly
                    | Self::StepAside(_)
                    | Self::Copy(_)
                    | Self::LoseTail { .. }
                    | Self::Stop(_)
                    | Self::Elapse(_)
                    | Self::Upgrade
            ),
        }
    }

    /// Whether it only completes what is under way.
    fn is_prompt(&self) -> bool {
        matches!(
            self,
            Self::Flush(_)
                | Self::Deliver { again: false, .. }
                | Self::Learn { .. }
                | Self::Admit(_)
                | Self::ReportLog(_)
                | Self::Decide(0)
                | Self::RecordCommit(_)
                | Self::GoOnStopping(_)
                | Self::Prepare(_)
        )
    }
}

/// The first world, after the configuration's prelude.
pub fn begin(config: &Config) -> World {
    let mut world = World::new(config);
    for id in (1..=config.nodes).map(NodeId) {
        learn(&mut world, config, id);
    }
    for action in &config.prelude {
        let mut allowed = Vec::new();
        possible(&world, config, &mut allowed);
        assert!(allowed.contains(action), "{}: no {action:?} in {}", config.name, world.summary());
        act(&mut world, config, action.clone());
    }
    world
}

/// What may happen next.
pub fn possible(world: &World, config: &Config, actions: &mut Vec<Action>) {
    if world.violation.is_some() {
        return;
    }
    if config.pace != Pace::Coarse {
        under_way(world, config, actions);
    }
    if config.pace == Pace::Mixed && !actions.is_empty() {
        actions.push(Action::Settle);
    }
    for node in &world.nodes {
        of_process(world, config, node, actions);
        of_replica(world, config, node, actions);
        of_disk(world, config, node, actions);
    }
    if world.has_quorum(config) {
        of_controller(world, config, actions);
    }
    let is_waited_for = !world.changes.is_empty()
        || world.nodes.iter().any(|node| node.process.handover != HandoverState::default());
    if world.spent.elapses < config.elapses_max && is_waited_for {
        actions.push(Action::Elapse(MOMENT_MS));
        // A seal outlasts the commit of its change, and the way of that entry to every node.
        let is_current = |node: &Node| !node.is_registered() || world.is_current(node);
        if world.nodes.iter().all(is_current)
            && world.changes.iter().all(|one| one.cleared.is_none())
        {
            actions.push(Action::Elapse(AGE_MS));
        }
    }
}

/// The next steps of what has begun, and what the network can do to them.
fn under_way(world: &World, config: &Config, actions: &mut Vec<Action>) {
    let has_quorum = world.has_quorum(config);
    for node in world.nodes.iter().filter(|node| node.is_registered()) {
        let id = node.id;
        let behind = world.images.len() - 1 - node.image;
        if behind > 1 {
            actions.push(Action::Learn { node: id, newest: true });
        }
        if behind > 0 {
            actions.push(Action::Learn { node: id, newest: false });
        }
        if node.storage.flushed < node.storage.records.len() {
            actions.push(Action::Flush(id));
        }
        if has_quorum && recovery::unsent_report(world, node).is_some() {
            actions.push(Action::ReportLog(id));
        }
        if has_quorum && recovery::withheld(world, node).is_some() {
            actions.push(Action::RecordCommit(id));
        }
        if has_quorum && may_unfence(world, node) && !has_served(world, node) {
            actions.push(Action::Admit(id));
        }
    }
    of_network(world, config, actions);
    actions.extend((0..world.changes.len()).map(Action::Prepare));
    let stopping = world.nodes.iter().filter(|node| node.process.stop.is_some());
    actions.extend(stopping.map(|node| Action::GoOnStopping(node.id)));
    if has_quorum && may_decide(world) && recovery::is_due(world, 0) {
        actions.push(Action::Decide(0));
    }
}

fn of_network(world: &World, config: &Config, actions: &mut Vec<Action>) {
    let has_quorum = world.has_quorum(config);
    for (at, message) in world.network.iter().enumerate() {
        let earlier = &world.network[..at];
        let is_held = match message {
            Message::Alter(alter) => !has_quorum || is_altering(world, earlier, alter.from),
            Message::Logs(_) | Message::Elect(_) => !has_quorum,
            _ => earlier.contains(message),
        };
        if is_held {
            continue;
        }
        actions.push(Action::Deliver { at, again: false });
        // A call to the controller is repeated by its node alone (`Propose`).
        let may_repeat = !matches!(message, Message::Alter(_));
        if may_repeat && world.spent.repeats < config.repeats_max {
            actions.push(Action::Deliver { at, again: true });
        }
        if world.spent.losses < config.losses_max {
            actions.push(Action::Lose(at));
        }
    }
}

/// Whether a call of this node is among `messages`, or with the controller.
fn is_altering(world: &World, messages: &[Message], id: NodeId) -> bool {
    messages.iter().any(|message| matches!(message, Message::Alter(alter) if alter.from == id))
        || (world.changes.iter())
            .any(|change| matches!(&change.request, Request::Alter(alter) if alter.from == id))
}

fn may_decide(world: &World) -> bool {
    world.partition().leader.is_none()
        && !world.network.iter().any(|message| matches!(message, Message::Elect(_)))
}

/// The controller waits until the broker has seen its own registration.
fn may_unfence(world: &World, node: &Node) -> bool {
    node.life == Life::Open
        && world.newest().unfenced(node.id).is_none()
        && node.process.stop.as_ref().is_none_or(|stop| !stop.is_querying)
}

fn has_served(world: &World, node: &Node) -> bool {
    world.metadata.last_served(node.id) == Some(node.broker_epoch)
}

/// Whether the epochs leave space for another fault.
fn has_space(world: &World, config: &Config) -> bool {
    let partition = world.partition();
    partition.leader_epoch.0 < config.leader_epoch_max
        && partition.partition_epoch.0 < config.partition_epoch_max
}

fn of_controller(world: &World, config: &Config, actions: &mut Vec<Action>) {
    let partition = world.partition();
    for node in &world.nodes {
        if world.newest().unfenced(node.id).is_none() {
            if may_unfence(world, node) && has_served(world, node) {
                actions.push(Action::Unfence(node.id));
            }
        } else if !node.is_registered() {
            actions.push(Action::Miss(node.id));
        } else if world.spent.fences < config.fences_max && has_space(world, config) {
            actions.push(Action::Fence(node.id));
        }
    }
    if may_decide(world) {
        actions.extend(recovery::shortest_wait(world).filter(|ms| *ms > 0).map(Action::Decide));
    }
    if config.unclean && partition.leader.is_none() && world.spent.unclean < 1 {
        actions.push(Action::ElectUncleanly);
    }
    if config.upgrades && world.metadata.metadata_version() < MetadataVersion::LATEST {
        actions.push(Action::Upgrade);
    }
    let mut submit = |request: Request| {
        if world.changes.iter().all(|change| change.request != request) {
            actions.push(Action::Submit(request));
        }
    };
    let preferred = partition.replicas[0];
    let can_prefer = partition.leader != Some(preferred) && partition.isr.contains(&preferred);
    if can_prefer && world.spent.preferred < config.preferred_max {
        submit(Request::Prefer);
    }
    let Some(target) = &config.target else { return };
    if !world.spent.reassigned {
        submit(Request::Reassign(Some(target.iter().copied().map(NodeId).collect())));
    } else if !partition.adding.is_empty() {
        submit(Request::Reassign(None));
        if PlannedChange::postponed(&world.metadata, 0).is_some() {
            submit(Request::Postponed);
        }
    }
}

fn of_process(world: &World, config: &Config, node: &Node, actions: &mut Vec<Action>) {
    let id = node.id;
    let is_early = || {
        config.shuts_down
            && world.nodes.iter().all(|node| node.incarnation == 0)
            && world.nodes.iter().any(|node| node.life != Life::Down)
    };
    if node.life == Life::Down && !is_early() {
        actions.push(Action::Restart(id));
    }
    if !node.is_registered() || !has_space(world, config) {
        return;
    }
    if world.spent.crashes < config.crashes_max {
        let loose = node.storage.records.len() - node.storage.flushed;
        let crash = |kept, is_checkpointed| Action::Crash { node: id, kept, is_checkpointed };
        actions.extend((0..=loose).map(|kept| crash(kept, false)));
        if node.high_watermark() > node.checkpoint.high_watermark {
            actions.push(crash(0, true));
        }
    }
    if world.spent.stops < config.stops_max
        && node.life == Life::Open
        && node.process.stop.is_none()
    {
        actions.push(Action::Stop(id));
    }
}

fn of_replica(world: &World, config: &Config, node: &Node, actions: &mut Vec<Action>) {
    let id = node.id;
    // Before its metadata shows that, it could resume its old leadership.
    if node.process.has_stepped_aside && world.images[node.image].partition.offline.contains(&id) {
        actions.push(Action::Reopen(id));
    }
    let Some(replica) = node.replica() else { return };
    if world.spent.failures < config.failures_max && has_space(world, config) {
        actions.push(Action::StepAside(id));
    }
    match replica.role() {
        Role::Leader(_) => {
            let accepts = match intake(world, node, replica) {
                WriteAdmission::Open => config.acks_one || replica.has_enough_replicas(),
                WriteAdmission::CommitFirst => replica.has_enough_replicas(),
                WriteAdmission::Paused => false,
            };
            if accepts && world.spent.values < config.values_max {
                actions.push(Action::Produce(id));
            }
            if world.spent.shrinks < config.shrinks_max && has_space(world, config) {
                actions.push(Action::Lag(id));
            }
            if node.process.proposal.is_some() && !is_altering(world, &world.network, id) {
                actions.push(Action::Propose(id));
            }
        }
        Role::Follower(follower) => {
            let epoch = follower.epoch();
            let waits = world.network.iter().any(|message| match message {
                Message::Fetch { claim, .. } => claim.follower == id && claim.leader_epoch == epoch,
                Message::FetchReply { to, epoch: of, .. } => *to == id && *of == epoch,
                _ => false,
            });
            if !waits && (config.pace == Pace::Fine || has_news(world, node, follower)) {
                actions.push(Action::Fetch(id));
            }
        }
        _ => {}
    }
}

/// Whether a fetch could tell either side anything.
fn has_news(world: &World, node: &Node, follower: &Follower) -> bool {
    let leader = world.node(follower.leader());
    let replica = leader.process.settled();
    let progress = replica.as_ref().and_then(|replica| replica.leader()?.progress(node.id));
    progress.is_some_and(|progress| {
        progress.flushed != Some(leader.storage.end())
            || node.high_watermark() < leader.high_watermark()
            || !follower.is_matched()
    })
}

fn intake(world: &World, node: &Node, replica: &replica::State) -> WriteAdmission {
    node.process.handover.write_admission(replica, || i64::from(world.planned_ms))
}

/// One node's disk is damaged once, while the node is down.
fn of_disk(world: &World, config: &Config, node: &Node, actions: &mut Vec<Action>) {
    let id = node.id;
    let is_other = world.spent.bad_node.is_some_and(|bad| bad != id);
    if !config.has_bad_disk || world.spent.is_corrupt || is_other {
        return;
    }
    match &node.copy {
        None => actions.push(Action::Copy(id)),
        Some((log, _)) if node.life == Life::Down && log.records != node.storage.records => {
            actions.push(Action::RollBack(id));
        }
        Some(_) => {}
    }
    if node.life == Life::Down {
        for trace in [Trace::Nothing, Trace::Discard, Trace::Loss] {
            let lose = |kept| Action::LoseTail { node: id, kept, trace };
            actions.extend((0..node.storage.records.len()).rev().take(2).map(lose));
        }
    }
}

/// Does it, and checks the world that results.
pub fn act(world: &mut World, config: &Config, action: Action) {
    perform(world, config, action);
    if config.pace == Pace::Coarse {
        check::look(world, config);
        settle(world, config);
    }
    world.tidy();
    check::look(world, config);
}

fn settle(world: &mut World, config: &Config) {
    for _ in 0..SETTLE_STEPS_MAX {
        let mut actions = Vec::new();
        under_way(world, config, &mut actions);
        let mut prompt = actions.into_iter().filter(Action::is_prompt);
        if !prompt.any(|action| perform(world, config, action)) {
            return;
        }
    }
    panic!("EventuallyWritable is broken: the nodes never come to rest");
}

/// Returns false if a wait has only gone on.
fn perform(world: &mut World, config: &Config, action: Action) -> bool {
    if !matches!(action, Action::Flush(_) | Action::Fetch(_) | Action::Deliver { .. }) {
        // It may look at a replica, and whoever does empties the inbox first.
        for at in 0..world.nodes.len() {
            replication::settle(world, world.nodes[at].id);
        }
    }
    match action {
        Action::Produce(id) => produce(world, config, id),
        Action::Flush(id) => {
            let node = world.node_mut(id);
            node.storage.flush();
            let upto = node.storage.view().flushed;
            if !replication::tally(world, id, CommitInput::Flushed(upto)) {
                step(world, id, Input::Flushed { upto });
            }
        }
        Action::Fetch(id) => replication::fetch(world, id),
        Action::Deliver { at, again } => {
            let message = if again { world.network[at].clone() } else { world.network.remove(at) };
            world.spent.repeats += u8::from(again);
            replication::deliver(world, config, message);
        }
        Action::Lose(at) => {
            world.spent.losses += 1;
            if let Message::Logs(reports) = world.network.remove(at) {
                world.node_mut(reports.node_id).process.reported = None;
            }
        }
        Action::Learn { node, newest } => {
            let last = world.images.len() - 1;
            let entry = world.node_mut(node);
            entry.image = if newest { last } else { entry.image + 1 };
            learn(world, config, node);
        }
        Action::Propose(id) => {
            let proposal = world.node(id).process.proposal.clone().expect("an open proposal");
            replication::propose(world, id, proposal);
        }
        Action::Lag(id) => {
            world.spent.shrinks += 1;
            let now_ms = world.now_ms();
            step(world, id, Input::Tick { now_ms });
        }
        Action::Crash { node, kept, is_checkpointed } => {
            crash(world, config, node, kept, is_checkpointed);
        }
        Action::Restart(id) => restart(world, config, id),
        Action::Miss(id) => world.change_fencing(&[id], true),
        Action::Fence(id) => {
            world.spent.fences += 1;
            world.promises.acknowledged.clear();
            if world.partition().leader == Some(id) {
                world.promises.fenced_epoch = Some(world.partition().leader_epoch);
            }
            world.change_fencing(&[id], true);
        }
        Action::Admit(id) | Action::Unfence(id) => world.change_fencing(&[id], false),
        Action::ReportLog(id) => recovery::report(world, id),
        Action::Decide(waited_ms) => recovery::decide(world, waited_ms),
        Action::RecordCommit(id) => recovery::record_commit(world, id),
        Action::ElectUncleanly => {
            world.spent.unclean += 1;
            world.promises.is_loss_accepted = true;
            world.apply(Command::ElectLeaders(ElectLeaders {
                kind: ElectionKind::Unclean,
                partitions: None,
            }));
        }
        Action::StepAside(id) => {
            world.spent.failures += 1;
            world.promises.acknowledged.clear();
            recovery::set_usable(world, id, false);
        }
        Action::Reopen(id) => recovery::set_usable(world, id, true),
        Action::Copy(id) => {
            world.spent.bad_node = Some(id);
            world.node_mut(id).take_copy();
        }
        Action::RollBack(id) => corrupt_node(world, id).roll_back(),
        Action::LoseTail { node, kept, trace } => corrupt_node(world, node).lose_tail(kept, trace),
        Action::Stop(id) => {
            world.spent.stops += 1;
            planned::begin_stop(world, id);
            planned::go_on_stopping(world, config, id);
        }
        Action::GoOnStopping(id) => return planned::go_on_stopping(world, config, id),
        Action::Submit(request) => {
            world.spent.reassigned |= matches!(request, Request::Reassign(_));
            world.spent.preferred += u8::from(request == Request::Prefer);
            planned::submit(world, request);
        }
        Action::Prepare(at) => return planned::prepare(world, at),
        Action::Elapse(ms) => {
            world.spent.elapses += 1;
            planned::elapse(world, config, ms);
        }
        Action::Upgrade => {
            let has_no_leader = world.partition().leader.is_none();
            world.seen.note(Sight::UpgradedWithoutLeader, has_no_leader);
            world.finalize(MetadataVersion::LATEST);
        }
        Action::Settle => settle(world, config),
    }
    true
}

fn produce(world: &mut World, config: &Config, id: NodeId) {
    let value = world.spent.values;
    let node = world.node(id);
    let replica = node.replica().expect("a leader");
    let epoch = replica.leader_epoch();
    let is_promised = config.acks_one
        && intake(world, node, replica) == WriteAdmission::Open
        && world.promises.fenced_epoch < Some(epoch);
    world.spent.values += 1;
    world.promises.acknowledged.extend(is_promised.then_some(value));
    world.promises.shutdown.note_write();
    let node = world.node_mut(id);
    node.storage.append(epoch, value);
    let end = node.storage.end();
    step(world, id, Input::Appended { end });
}

fn corrupt_node(world: &mut World, id: NodeId) -> &mut Node {
    world.spent.bad_node = Some(id);
    world.spent.is_corrupt = true;
    world.node_mut(id)
}

fn crash(world: &mut World, config: &Config, id: NodeId, kept: usize, is_checkpointed: bool) {
    world.spent.crashes += 1;
    world.promises.acknowledged.clear();
    let node = world.node_mut(id);
    let before = node.storage.records.len();
    node.lose_power(kept, is_checkpointed);
    if node.storage.records.len() < before && config.write_caching {
        world.promises.lossy.insert(id);
    }
    disconnect(world, config, id);
}

/// A process has ended. No answer reaches the next one, and the controller may have ended with it.
pub fn disconnect(world: &mut World, config: &Config, id: NodeId) {
    world.network.retain(|message| match message {
        Message::FetchReply { to, .. } | Message::Refused { to, .. } => *to != id,
        _ => true,
    });
    if !world.has_quorum(config) {
        world.changes.clear();
        world.recovery = Default::default();
        world.network.retain(|message| !matches!(message, Message::Logs(_)));
        world.nodes.iter_mut().for_each(|node| node.process.reported = None);
    }
}

fn restart(world: &mut World, config: &Config, id: NodeId) {
    Shutdown::note_start(world, config);
    world.spent.overdue.remove(&id);
    let had_quorum = world.has_quorum(config);
    let node = world.node_mut(id);
    node.life = Life::Starting;
    node.incarnation += 1;
    if !world.has_quorum(config) {
        return;
    }
    let ids = |world: &World, is_wanted: fn(&Node) -> bool| -> Vec<NodeId> {
        world.nodes.iter().filter(|node| is_wanted(node)).map(|node| node.id).collect()
    };
    if !had_quorum {
        // A new controller fences in one command all whom the outage has stopped.
        let stopped = ids(world, |node| !node.is_registered());
        world.change_fencing(&stopped, true);
    }
    for id in ids(world, |node| node.life == Life::Starting) {
        world.register(id, world.node(id).has_stopped_cleanly());
        learn(world, config, id);
    }
}
