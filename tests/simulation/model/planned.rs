//! Planned changes of leader and planned stops: the shells around the handover's state machines.
//!
//! A call to a leader and its response are one step. The leader's metadata may be behind.

use super::cases::Config;
use super::node::{Life, Node};
use super::recovery::Shutdown;
use super::replication;
use super::sights::Sight;
use super::world::{Alter, PARTITION, TOPIC, World, reassignment};
use purlin_base::types::{BrokerEpoch, NodeId};
use purlin_metadata::state::handover::preparation::{
    HandoverRequest, Next, Preparation, Readiness,
};
use purlin_metadata::state::handover::stop::{Backlog, StopFacts, StopSequence, StopStep};
use purlin_metadata::state::handover::{ApprovedTransfers, DueTransfers, PlannedChange, Transfer};
use purlin_metadata::state::{
    ChangeFencing, Command, ElectLeaders, ElectionKind, FencingChange, State,
};
use purlin_replication::replica::seal::{Drain, PAUSE_MS, SEAL_MS};

/// Ends a pause of writes. Two of these end the controller's wait for an optional change.
pub const MOMENT_MS: u32 = PAUSE_MS as u32 + 200;
/// Ends a seal, and every wait of a stop.
pub const AGE_MS: u32 = SEAL_MS as u32 + 1_000;
/// What a stop gives its followers, and then the controller.
const STOP_WAIT_MS: u64 = 10_000;

/// A command that may move the leader.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Request {
    Alter(Alter),
    GrantStop(NodeId, BrokerEpoch),
    Prefer,
    Reassign(Option<Vec<NodeId>>),
    /// The controller tries again what an earlier change left undone.
    Postponed,
}

impl Request {
    fn change(&self, state: &State) -> Option<PlannedChange> {
        let command = match self {
            Self::Alter(alter) => alter.command()?,
            Self::GrantStop(node_id, broker_epoch) => {
                let change = FencingChange {
                    node_id: *node_id,
                    broker_epoch: *broker_epoch,
                    fenced: state.broker(*node_id)?.fenced,
                    in_controlled_shutdown: true,
                };
                Command::ChangeFencing(ChangeFencing { changes: vec![change] })
            }
            Self::Prefer => Command::ElectLeaders(ElectLeaders {
                kind: ElectionKind::Preferred,
                partitions: None,
            }),
            Self::Reassign(replicas) => reassignment(replicas.clone()),
            Self::Postponed => return PlannedChange::postponed(state, 0),
        };
        Some(command.into())
    }
}

/// A request that the controller works on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Change {
    pub request: Request,
    preparation: Preparation,
    /// Set while its entry is on the way into the Raft log. Other requests wait for that.
    pub cleared: Option<ApprovedTransfers>,
}

/// A node's planned stop.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Stop {
    sequence: StopSequence,
    pub is_querying: bool,
    collecting: Option<(DueTransfers, Preparation)>,
    is_done: bool,
}

pub fn submit(world: &mut World, request: Request) {
    world.changes.push(Change { request, preparation: Preparation::default(), cleared: None });
    prepare(world, world.changes.len() - 1);
}

/// Takes a request as far as it goes now. Returns whether it has moved.
pub fn prepare(world: &mut World, at: usize) -> bool {
    let mut change = world.changes[at].clone();
    if change.cleared.is_none() && world.changes.iter().any(|other| other.cleared.is_some()) {
        return false;
    }
    let Some(planned) = change.request.change(&world.metadata) else {
        world.changes.remove(at);
        return true;
    };
    if change.cleared.is_none() {
        let state = std::sync::Arc::clone(&world.metadata);
        let due = planned.dry_run(&state, world.index);
        change.cleared = query_leaders(world, &mut change.preparation, &state, &due);
        let is_given_up = change.cleared.as_ref().is_some_and(ApprovedTransfers::is_empty);
        world.seen.note(Sight::HandoverGivenUp, is_given_up && !due.optional.is_empty());
        // Only a clearance has to hold against failures between the check and the commit.
        if change.cleared.is_none() || !due.optional.is_empty() {
            return std::mem::replace(&mut world.changes[at], change.clone()) != change;
        }
    }
    world.changes.remove(at);
    let leader = world.partition().leader;
    let response = world.apply_cleared(planned, change.cleared.unwrap_or_default());
    let has_writes = !world.promises.acknowledged.is_empty();
    let has_moved = world.partition().leader != leader;
    world.seen.note(Sight::HandedOver, has_writes && has_moved);
    if let Request::Alter(alter) = change.request {
        alter.respond(world, &response);
    }
    true
}

/// Makes the calls that are due. Returns the clearance once the change may be written.
fn query_leaders(
    world: &mut World,
    preparation: &mut Preparation,
    state: &State,
    due: &DueTransfers,
) -> Option<ApprovedTransfers> {
    let now_ms = u64::from(world.planned_ms);
    // One round for each question, and one for the result.
    for _ in 0..3 {
        let leader_calls = match preparation.next(now_ms, state, due) {
            Next::Write(approved_transfers) => return Some(approved_transfers),
            Next::Query(leader_calls) => leader_calls,
        };
        for leader_call in leader_calls {
            for transfer in leader_call.transfers {
                let response = respond(world, leader_call.request, transfer);
                preparation.record_response(now_ms, leader_call.request, transfer, response);
            }
        }
    }
    None
}

fn respond(world: &mut World, question: HandoverRequest, transfer: Transfer) -> Readiness {
    let now_ms = i64::from(world.planned_ms);
    let Transfer { leader, leader_epoch, successor, .. } = transfer;
    let node = world.node_mut(leader);
    let Some(replica) = &node.process.replica else {
        let is_coming = node.life == Life::Open && !node.process.has_stepped_aside;
        return if is_coming { Readiness::Pending } else { Readiness::Unready };
    };
    let handover = &mut node.process.handover;
    let drain = match question {
        HandoverRequest::Approach => handover.approach(replica, leader_epoch, successor, now_ms),
        HandoverRequest::Drain => handover.drain_to(replica, leader_epoch, successor, now_ms),
        HandoverRequest::Collect(registration) => {
            handover.collect(replica, leader_epoch, (successor, registration), now_ms)
        }
    };
    match drain {
        Drain::Done => Readiness::Ready,
        Drain::Pending => Readiness::Pending,
        Drain::Behind => Readiness::Unready,
    }
}

/// Time passes. A stop does not wait for ever, so it may leave behind what a running replica has not
/// fetched by then. The stopping node saves and reports those records, outside this model.
pub fn elapse(world: &mut World, config: &Config, ms: u32) {
    world.planned_ms += ms;
    let is_long = ms == AGE_MS || !world.has_quorum(config);
    let is_overdue =
        |node: &Node| node.process.stop.is_some() && (is_long || !world.is_current(node));
    let overdue: Vec<_> = world.nodes.iter().filter(|it| is_overdue(it)).map(|it| it.id).collect();
    if !overdue.is_empty() {
        world.spent.has_timed_out = true;
        world.spent.overdue.extend(overdue);
        let running: Vec<_> = world.nodes.iter().filter(|node| node.replica().is_some()).collect();
        let acknowledged = &mut world.promises.acknowledged;
        acknowledged.retain(|value| running.iter().all(|node| node.storage.contains(*value)));
    }
}

/// The node gets SIGTERM.
pub fn begin_stop(world: &mut World, id: NodeId) {
    Shutdown::note_stop(world);
    let sequence = StopSequence::new(id, u64::from(world.planned_ms), STOP_WAIT_MS, STOP_WAIT_MS);
    world.node_mut(id).process.stop =
        Some(Stop { sequence, is_querying: false, collecting: None, is_done: false });
}

/// Takes the next step of a stop. Returns whether anything has changed.
pub fn go_on_stopping(world: &mut World, config: &Config, id: NodeId) -> bool {
    let before = world.node(id).process.stop.clone().expect("a stopping node");
    let image = world.image_of(id);
    if before.is_done {
        world.node_mut(id).close();
        super::actions::disconnect(world, config, id);
        return true;
    }
    let written = (world.images.len(), world.changes.len());
    let mut stop = before.clone();
    match &mut stop.collecting {
        Some((due, preparation)) => {
            // A leader responds once it has applied what the caller has.
            let is_behind = |node: &Node| node.is_registered() && node.image < world.node(id).image;
            if due.forced.iter().any(|transfer| is_behind(world.node(transfer.leader))) {
                return false;
            }
            stop.is_done = query_leaders(world, preparation, &image.state, due).is_some();
        }
        None => hand_over(world, config, id, &mut stop),
    }
    let has_moved = stop != before || written != (world.images.len(), world.changes.len());
    world.node_mut(id).process.stop = Some(stop);
    has_moved
}

fn hand_over(world: &mut World, config: &Config, id: NodeId, stop: &mut Stop) {
    let now_ms = world.planned_ms;
    let image = world.image_of(id);
    let process = &mut world.node_mut(id).process;
    let backlog = process.replica.as_ref().and_then(|replica| {
        let missing = process.handover.stop(replica, i64::from(now_ms))?;
        let missing = Some((replica.leader_epoch(), missing));
        Some(Backlog { topic_id: TOPIC, partition: PARTITION, missing })
    });
    let has_quorum = world.has_quorum(config);
    let is_heard = stop.is_querying && has_quorum;
    let facts = StopFacts {
        state: &image.state,
        voters: &world.voters(config),
        backlogs: backlog.as_slice(),
        has_quorum,
        may_stop: is_heard && !world.metadata.is_active(id),
        is_last_upload_done: true,
    };
    let grant = Request::GrantStop(id, world.node(id).broker_epoch);
    match stop.sequence.next(u64::from(now_ms), &facts) {
        StopStep::Wait | StopStep::StartLastUpload => {
            let is_new = world.changes.iter().all(|change| change.request != grant);
            if is_heard && is_new && world.metadata.is_active(id) {
                submit(world, grant);
            }
        }
        StopStep::PassOn(transfers) => {
            let (change, approved_transfers) =
                PlannedChange::for_stopping_leader(&world.metadata, &transfers);
            world.apply_cleared(change, approved_transfers);
        }
        StopStep::RequestStop => stop.is_querying = true,
        StopStep::Collect(collection) => {
            if collection.must_announce {
                announce_stop(world, id, &image.state);
            }
            let due = DueTransfers { optional: Vec::new(), forced: collection.transfers };
            stop.collecting = Some((due, Preparation::collecting(collection.within_ms)));
        }
    }
}

fn announce_stop(world: &mut World, id: NodeId, state: &State) {
    world.seen.note(Sight::UnconfirmedStop, true);
    let epoch = world.node(id).broker_epoch;
    for at in 0..world.nodes.len() {
        let peer = &mut world.nodes[at];
        let peer_id = peer.id;
        let is_called = peer_id != id && state.broker(peer_id).is_some_and(|broker| !broker.fenced);
        if is_called && peer.life == Life::Open {
            peer.process.departures.note_stop(id, epoch);
            replication::review_departures(world, peer_id);
        }
    }
}
