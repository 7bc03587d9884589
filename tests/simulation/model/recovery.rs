//! Log reports, recovery elections and recorded commits, and what an election must achieve.

use super::cases::Config;
use super::check;
use super::node::{Life, Node, Process};
use super::sights::Sight;
use super::world::{Message, PARTITION, TOPIC, World};
use purlin_base::types::bounds::Commit;
use purlin_base::types::invariant::{self as catalogue, Check, Invariant};
use purlin_base::types::{NodeId, Offset, PartitionId, TimestampMs};
use purlin_metadata::state::bounds::{self, Advance};
use purlin_metadata::state::recovery::{
    self, ElectRecovered, Inspection, LogReport, LogReports, Risk, Trust,
};
use purlin_metadata::state::{Command, ReplicasFailed};

// The waits that the manual promises.
pub const BRIEF_WAIT_MS: u64 = 2_000;
const REPLICA_WAIT_MS: u64 = 20_000;
const ELR_WAIT_MS: u64 = 300_000;

/// The controller's choice of a leader.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Decision {
    command: ElectRecovered,
    waited_ms: u64,
    /// The longest wait that is due to a replica which has every committed record, and no report.
    deserved_ms: u64,
}

/// How far the run is a planned stop of all nodes, after which a majority must resume at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Shutdown {
    #[default]
    NotBegun,
    Running {
        /// Whether all replicas knew every record as committed, and none was written since.
        is_idle: bool,
        /// Whether each node has ended before the next began to stop.
        is_in_turn: bool,
    },
    Complete,
    /// The run has become something else.
    Over,
}

impl Shutdown {
    pub fn note_stop(world: &mut World) {
        let count = world.promises.committed.len();
        let is_current = |id: &NodeId| {
            let node = world.node(*id);
            node.storage.records.len() == count && node.high_watermark() == node.storage.end()
        };
        let is_alone = world.nodes.iter().all(|node| node.process.stop.is_none());
        world.promises.shutdown = match world.promises.shutdown {
            Self::NotBegun => {
                let is_idle = world.partition().replicas.iter().all(is_current);
                Self::Running { is_idle, is_in_turn: true }
            }
            Self::Running { is_idle, is_in_turn } => {
                Self::Running { is_idle, is_in_turn: is_in_turn && is_alone }
            }
            _ => Self::Over,
        };
    }

    pub fn note_write(&mut self) {
        if let Self::Running { is_idle, .. } = self {
            *is_idle = false;
        }
    }

    /// Under load, a leader rightly goes on alone for as long as there is a quorum.
    pub fn note_start(world: &mut World, config: &Config) {
        if let Self::Running { is_idle, is_in_turn } = world.promises.shutdown {
            let ends_with_quorum = is_in_turn && config.are_voters && config.replicas.len() == 3;
            let is_complete = world.nodes.iter().all(|node| node.life == Life::Down)
                && (is_idle || ends_with_quorum);
            world.promises.shutdown = if is_complete { Self::Complete } else { Self::Over };
        }
    }
}

/// The report that a node has yet to send.
pub fn unsent_report(world: &World, node: &Node) -> Option<LogReport> {
    let image = &world.images[node.image];
    let is_electing = image.partition.leader.is_none() && image.partition.replicas.len() > 1;
    let replica = node.replica().filter(|_| is_electing)?;
    if node.process.reported == Some(replica.leader_epoch()) {
        return None;
    }
    let view = node.storage.view();
    let inspection = Inspection {
        leader_epoch: replica.leader_epoch(),
        start: Offset::ZERO,
        end: view.end,
        flushed: view.flushed,
        high_watermark: replica.high_watermark(),
        epochs: node.storage.epochs_with_records(),
        holes: 0,
        lost_tail: false,
        lacks_committed: false,
    };
    inspection.report(node.process.provenance.trust())
}

pub fn report(world: &mut World, id: NodeId) {
    let log = unsent_report(world, world.node(id)).expect("a report");
    world.seen.note(Sight::CleanStopReported, log.trust == Trust::Stopped);
    let node = world.node_mut(id);
    node.process.reported = Some(log.leader_epoch);
    let logs = vec![(PartitionId::new(TOPIC, PARTITION), log)];
    let reports = LogReports { node_id: id, broker_epoch: node.broker_epoch, logs };
    world.network.push(Message::Logs(reports));
}

/// Whether the controller has this node's report.
fn has_reported(world: &World, id: NodeId) -> bool {
    let is_under_way =
        |message: &Message| matches!(message, Message::Logs(reports) if reports.node_id == id);
    world.node(id).process.reported == Some(world.partition().leader_epoch)
        && !world.network.iter().any(is_under_way)
}

fn due_after(world: &World, waited_ms: u64) -> Option<ElectRecovered> {
    world.recovery.clone().due(waited_ms, &world.metadata, TimestampMs(1))
}

pub fn is_due(world: &World, waited_ms: u64) -> bool {
    due_after(world, waited_ms).is_some()
}

/// The wait after which the controller elects, unless it waits for an operator.
pub fn shortest_wait(world: &World) -> Option<u64> {
    is_due(world, ELR_WAIT_MS).then_some(())?;
    let mut shorter = [0, BRIEF_WAIT_MS, REPLICA_WAIT_MS].into_iter();
    Some(shorter.find(|ms| is_due(world, *ms)).unwrap_or(ELR_WAIT_MS))
}

pub fn decide(world: &mut World, waited_ms: u64) {
    let image = world.newest();
    let wait_for = |id: &NodeId| {
        let is_elr_member = image.partition.elr.contains(id) && world.spent.bad_node != Some(*id);
        if is_elr_member && image.insync_min > 1 {
            ELR_WAIT_MS
        } else if world.node(*id).is_registered() && image.state.is_active(*id) {
            REPLICA_WAIT_MS
        } else {
            0
        }
    };
    let is_overlooked = |id: &&NodeId| is_complete(world, **id) && !has_reported(world, **id);
    let overlooked = image.partition.replicas.iter().filter(is_overlooked);
    let deserved_ms = overlooked.map(wait_for).max().unwrap_or(0);
    let command = due_after(world, waited_ms).expect("an election is due");
    world.network.push(Message::Elect(Decision { command, waited_ms, deserved_ms }));
}

fn is_complete(world: &World, id: NodeId) -> bool {
    world.node(id).storage.starts_with(&world.promises.committed)
}

/// Applies an election, and judges it.
pub fn elect(world: &mut World, config: &Config, decision: Decision) {
    let before = world.partition().clone();
    let mut reporters = before.replicas.clone();
    reporters.retain(|id| has_reported(world, *id));
    if world.write(|state, delta| recovery::elect(state, decision.command, delta)).is_empty() {
        return;
    }
    let image = world.newest();
    let leader = image.partition.leader.expect("just elected");
    let election = image.topic().open_risk(PARTITION);
    let risk =
        election.filter(|one| one.leader_epoch == image.partition.leader_epoch).map(|one| one.risk);
    let loses = !is_complete(world, leader);
    let is_corrupt = world.spent.is_corrupt;
    // Nothing can contradict a sole witness that looks intact.
    let may_be_sole = image.insync_min == 1 || world.spent.failures > 0;
    let is_beyond_model = loses && is_corrupt && may_be_sole && risk.is_none();
    let Decision { waited_ms, deserved_ms, .. } = decision;
    let owed_ms = if risk.is_some() { deserved_ms } else { deserved_ms.min(BRIEF_WAIT_MS) };
    // An earlier election may have accepted this loss, before any leader could show it.
    let is_hasty = loses && waited_ms < owed_ms && !world.promises.is_loss_accepted;
    let completeness = catalogue::check(Invariant::LeaderCompleteness, !is_hasty, || {
        format!("node {leader} was elected after {waited_ms} ms, without a more complete replica")
    });
    let is_needless =
        risk == Some(Risk::NoEligibleLog) && !is_corrupt && check::keeps_eligibility(world, config);
    let alarm = catalogue::check(Invariant::MinIsrRecoveryQuorum, !is_needless, || {
        format!("no disk has failed, but node {leader} was elected without an eligible log")
    });
    let extends = |id: &&NodeId| {
        world.node(**id).storage.records.starts_with(&world.node(leader).storage.records)
            && is_complete(world, **id)
            && image.state.is_active(**id)
    };
    // The disk of a node that is down may have been damaged after its report.
    let is_as_reported = world.node(leader).life != Life::Down;
    let better = reporters.iter().find(extends).filter(|_| loses && is_corrupt && is_as_reported);
    let ranking = catalogue::check(Invariant::LeaderCompleteness, better.is_none(), || {
        format!("node {leader} was elected, although {better:?} has the same records and more")
    });
    check::note(world, completeness.and(alarm).and(ranking));

    let has_commits = !world.promises.committed.is_empty();
    let was_reopened = world.node(leader).process.was_reopened;
    let has_bad_elr_member = before.elr.iter().any(|id| !is_complete(world, *id));
    let is_resumed = world.promises.shutdown == Shutdown::Complete
        && before.leader_last_known.is_some_and(|id| world.node(id).life == Life::Down);
    world.seen.note(Sight::RecoveryElection, has_commits);
    world.seen.note(Sight::RiskRecorded, loses && risk.is_some());
    world.seen.note(Sight::BadWitnessOutvoted, !loses && has_bad_elr_member);
    world.seen.note(Sight::ReopenedElected, has_commits && was_reopened);
    world.seen.note(Sight::ResumedWithoutOne, is_resumed);

    let promises = &mut world.promises;
    // Without a bad disk, even an unconfirmed witness has every committed record.
    promises.is_loss_accepted |=
        is_beyond_model || risk == Some(Risk::NoEligibleLog) || (risk.is_some() && is_corrupt);
    if risk.is_some() || world.spent.has_faults() {
        promises.acknowledged.clear();
    }
    promises.shutdown = Shutdown::Over;
}

/// After a planned stop of all nodes, any majority of the replicas elects after a brief wait. With a
/// minimum of one, so does one of two.
pub fn resumes(world: &World) -> Check {
    let image = world.newest();
    let replicas = &image.partition.replicas;
    if world.promises.shutdown != Shutdown::Complete
        || world.spent.has_faults()
        || image.partition.leader.is_some()
    {
        return Ok(());
    }
    let is_present = |id: &&NodeId| image.state.is_active(**id) && has_reported(world, **id);
    let present = replicas.iter().filter(is_present).count();
    let is_enough = 2 * present + usize::from(image.insync_min == 1) > replicas.len();
    let resumes = !is_enough || is_due(world, BRIEF_WAIT_MS);
    catalogue::check(Invariant::EventuallyWritable, resumes, || {
        format!("{present} replicas are back after a shutdown, and elect no leader")
    })
}

/// The commit that a leader waits for, and that the metadata lacks.
pub fn withheld(world: &World, node: &Node) -> Option<Commit> {
    let replica = node.replica()?;
    let end = replica.withheld()?;
    let leader_epoch = replica.leader_epoch();
    let commit = Commit { leader_epoch, end, last_epoch: node.storage.epoch_before(end)? };
    let image = world.newest();
    let is_new = image.topic().bounds(PARTITION).commit < Some(commit);
    (is_new && image.partition.leader_epoch == leader_epoch).then_some(commit)
}

pub fn record_commit(world: &mut World, id: NodeId) {
    let commit = withheld(world, world.node(id)).expect("a withheld commit");
    let command = [Advance::commit(TOPIC, PARTITION, commit)].into_iter().collect();
    world.write(|state, delta| bounds::advance(state, command, delta));
    world.seen.note(Sight::CommitRecorded, true);
}

/// A replica stops although its disk works, or its node opens it again.
pub fn set_usable(world: &mut World, id: NodeId, usable: bool) {
    let node = world.node_mut(id);
    node.checkpoint.high_watermark = node.high_watermark();
    node.storage.flush();
    let process = &mut node.process;
    *process = Process {
        has_stepped_aside: !usable,
        was_reopened: usable,
        departures: std::mem::take(&mut process.departures),
        ..Default::default()
    };
    let partitions = vec![PartitionId::new(TOPIC, PARTITION)];
    let command =
        ReplicasFailed { node_id: id, broker_epoch: node.broker_epoch, partitions, usable };
    world.apply(Command::ReplicasFailed(command));
}
