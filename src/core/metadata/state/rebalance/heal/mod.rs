//! Self-healing: replicas leave nodes that stay down, failed storage, disks that pass their
//! threshold, and racks that hold more than their part of a partition.
//!
//! A node is *dead* once it has been down for the *node timeout*, or has a *successor*: a new node
//! at the same address. A disk past its usage threshold is *crowded*, and *sheds* replicas to other
//! nodes. A *hard pin* marks a partition whose replicas an operator has fixed.
//!
//! `timers` decides which nodes are dead, `spread` which partitions need another rack, and `moves`
//! where the replicas go. A move is an ordinary reassignment, and each round of moves is planned
//! from the partitions as they are. No plan needs to be stored, so the metadata holds only the
//! nodes' downtimes and disk reports, and a new controller continues from those.
//!
//! Invariants: a replica is dropped only by a completed reassignment, or if it was still being
//! added and committed records do not depend on it. A partition without a leader is never changed.
//! In a partition with a hard pin, a replica moves only from a node to its successor.

mod failed;
mod moves;
mod spread;
mod timers;

use super::super::migration::OldRule;
use super::super::response::{Refusal, RefusalKind, conflict};
use super::super::{AlterReassignments, Delta, State, reassignments, succession};
use super::sizes::Sizes;
use super::stored::{Disk, Downtime, Move};
use moves::Planner;
use purlin_admin_api::rebalance::{DownNode, DownState, FullDisk, HealingStatus, Progress};
use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};
use spread::RackRepair;
use std::collections::BTreeMap;
use std::sync::Arc;
use timers::Timers;

/// The pause between two rounds of shedding, which gives the node time to delete the replicas that
/// were moved away.
pub(crate) const SHED_PAUSE_MS: u64 = 10_000;

/// A self-healing command in the metadata log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Heal {
    /// A node reports its disk.
    Disk(NodeId, Disk),
    /// Replaces the recorded downtimes of all nodes.
    Absences(BTreeMap<NodeId, Downtime>),
    /// Moves that replace or shed replicas. Each move's `from` field has the replicas that the
    /// partition was meant to have when the move was planned.
    Moves(Vec<Move>),
    /// Moves that spread partitions over more racks. They need `Feature::RackSpread`.
    Spread(Vec<Move>),
}

impl State {
    /// Whether the node is dead, so that its replicas and its vote in the metadata quorum go to
    /// other nodes.
    pub(crate) fn is_dead(&self, id: NodeId) -> bool {
        self.healing.absences.get(&id) == Some(&Downtime::Dead) && self.is_missing(id)
    }

    /// Whether the node will count as dead if it stays down. `setting` is the controller's own
    /// node timeout.
    pub(crate) fn may_replace(&self, id: NodeId, setting: Option<i64>) -> bool {
        !self.broker_flags(id).is_in_maintenance()
            && timers::timeout_ms(self, Some(id), setting).is_some()
    }

    /// Whether the node is down without being marked as in maintenance.
    fn is_missing(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.is_active())
            && !self.broker_flags(id).is_in_maintenance()
    }

    /// Whether replicas are being moved off the node, because its disk has passed its threshold.
    fn sheds(&self, id: NodeId) -> bool {
        self.healing.disk(id).is_some_and(|disk| disk.crowded && disk.sheds)
            && self.broker(id).is_some_and(|broker| !broker.fenced)
            && !self.broker_flags(id).is_in_maintenance()
            && !self.is_dead(id)
    }

    /// The part of the self-healing status that any node can tell from the metadata. `setting` is
    /// the node timeout in the calling node's own settings.
    pub(crate) fn healing_status(&self, setting: Option<i64>) -> HealingStatus {
        let ids = self.brokers().map(|broker| broker.id);
        HealingStatus {
            node_timeout_ms: timers::timeout_ms(self, None, setting),
            maintenance: ids.filter(|id| self.broker_flags(*id).is_in_maintenance()).collect(),
            weights: self.disk_weights(),
            ..HealingStatus::default()
        }
    }
}

/// Forgets a node's downtime and disk. Call it when the node is removed.
pub(in crate::state) fn forget(state: &mut State, id: NodeId) {
    let healing = Arc::make_mut(&mut state.healing);
    healing.absences.remove(&id);
    healing.disks.remove(&id);
}

pub(super) fn apply(
    state: &mut State,
    change: Heal,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    match change {
        Heal::Disk(id, _) if state.broker(id).is_none() => {
            let message = format!("broker {id} is not registered");
            return vec![Err(Refusal::new(RefusalKind::BrokerNotRegistered, message))];
        }
        Heal::Disk(id, disk) => {
            Arc::make_mut(&mut state.healing).disks.insert(id, disk);
        }
        Heal::Absences(absences) => set_absences(state, absences),
        Heal::Moves(moves) => return start_moves(state, &moves, can_start_rebuild_or_shed, delta),
        Heal::Spread(moves) => return start_moves(state, &moves, Move::can_start, delta),
    }
    vec![Ok(())]
}

fn set_absences(state: &mut State, mut absences: BTreeMap<NodeId, Downtime>) {
    absences.retain(|id, _| state.is_missing(*id));
    for (id, before) in &state.healing.absences {
        if *before == Downtime::Dead && absences.get(id) != Some(&Downtime::Dead) {
            // The node is no longer dead, but self-healing has moved its replicas away. Removing it
            // from the layout's nodes makes the rebalancer treat it like a node that has just
            // joined.
            Arc::make_mut(&mut state.rebalancing).nodes.remove(id);
        }
    }
    Arc::make_mut(&mut state.healing).absences = absences;
}

/// The node that may take over this one's pinned replicas.
fn replacement_of(state: &State, id: NodeId) -> Option<NodeId> {
    succession::successor(state, id).filter(|_| !state.old_rules().has(OldRule::PinsStopSuccessors))
}

/// Whether the partition and the nodes of a rebuild or a shed are still as they were planned.
fn can_start_rebuild_or_shed(planned_move: &Move, state: &State) -> bool {
    let Some((topic, partition)) = planned_move.find(state) else { return false };
    let must_go =
        |id: &NodeId| state.is_missing(*id) || state.sheds(*id) || partition.offline.contains(id);
    let keeps_position =
        |(old, new): (&NodeId, &NodeId)| old == new || replacement_of(state, *old) == Some(*new);
    (!topic.is_hard_pinned(planned_move.partition)
        || planned_move.from.iter().zip(&planned_move.to).all(keeps_position))
        && partition.leader.is_some()
        && partition.target() == planned_move.from
        && planned_move.added().all(|id| state.takes_replicas(id))
        && planned_move.from.iter().all(|id| planned_move.to.contains(id) || must_go(id))
}

/// Starts the moves that are not outdated.
fn start_moves(
    state: &mut State,
    moves: &[Move],
    can_start: fn(&Move, &State) -> bool,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let current = moves.iter().filter(|planned_move| can_start(planned_move, state));
    let partitions: Vec<_> = current
        .filter_map(|planned_move| planned_move.reassignment(state, Some(&planned_move.to)))
        .collect();
    let outdated = (partitions.len() < moves.len()).then(|| Err(conflict("a partition")));
    // A change of the replication factor is allowed, because a move may replace a reassignment that
    // was already raising it. The move itself keeps the number of target replicas.
    let command = AlterReassignments { partitions, allow_replication_factor_change: true };
    reassignments::alter(state, command, delta).into_iter().chain(outdated).collect()
}

/// Whether a dead node's replicas are being rebuilt on other nodes, or are about to be. Such moves
/// take priority over a rebalance.
pub(crate) fn is_rebuilding(down: &[DownNode]) -> bool {
    down.iter().any(|DownNode { state, progress, .. }| {
        *state == DownState::Replacing
            && (progress.moving + progress.queued > 0 || progress.blocked.is_empty())
    })
}

/// The controller's memory of self-healing, for one term.
#[derive(Debug, Default)]
pub(crate) struct Healer {
    /// Measures how long each node has been down.
    timers: Timers,
    /// Measures how long each replica on failed storage has been offline.
    failed: failed::FailedReplicas,
    /// Tracks the partitions that should use more racks.
    rack_repair: RackRepair,
    /// When each crowded node was last seen with a move in flight.
    shed_at_ms: BTreeMap<NodeId, u64>,
    /// Each dead or shedding node's progress, as of the latest plan.
    progress: BTreeMap<NodeId, Progress>,
}

impl Healer {
    /// Advances the timers. `setting` is the node timeout that this process was started with.
    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        state: &State,
        setting: Option<i64>,
    ) -> Option<Heal> {
        self.progress.retain(|id, _| state.is_dead(*id) || state.sheds(*id));
        self.shed_at_ms.retain(|id, _| state.broker(*id).is_some());
        self.rack_repair.tick(now_ms, state);
        self.timers.tick(now_ms, state, setting).map(Heal::Absences)
    }

    /// Advances the timers of offline replicas. Visits every partition.
    pub(crate) fn update_offline_replica_timers(
        &mut self,
        now_ms: u64,
        state: &State,
        setting: Option<i64>,
    ) {
        self.failed.update(now_ms, state, setting);
    }

    /// Finds the partitions that should use more racks. Visits every partition.
    pub(crate) fn note_racks(&mut self, state: &State, rebalances_on_join: bool) {
        self.rack_repair.scan_racks(state, rebalances_on_join);
    }

    /// The partitions that should use more racks, as of the latest scan or plan.
    pub(crate) fn rack_repair_progress(&self) -> Progress {
        self.rack_repair.progress().clone()
    }

    /// Whether [`Self::plan`] may find something to do.
    pub(crate) fn has_work(&self, state: &State) -> bool {
        let is_emptied = |id: NodeId| {
            let mut partitions = state.topics().flat_map(|topic| topic.partitions());
            self.progress.get(&id).is_some_and(|progress| progress.replicas() == 0)
                && !partitions.any(|(_, partition)| partition.replicas.contains(&id))
        };
        let mut ids = state.brokers().map(|broker| broker.id);
        !self.failed.overdue().is_empty()
            || self.rack_repair.is_due()
            || ids.any(|id| state.sheds(id) || (state.is_dead(id) && !is_emptied(id)))
    }

    /// The moves to start now, if any.
    pub(crate) fn plan(&mut self, now_ms: u64, state: &State, sizes: &Sizes) -> Option<Heal> {
        let mut planner = Planner::new(state, sizes);
        planner.rebuild(&self.timers.overdue(), self.failed.overdue());
        for id in state.brokers().map(|broker| broker.id).filter(|id| state.sheds(*id)) {
            let last_ms = self.shed_at_ms.get(&id);
            let is_due = last_ms.is_none_or(|at| now_ms.saturating_sub(*at) >= SHED_PAUSE_MS);
            if planner.shed(id, is_due) {
                self.shed_at_ms.insert(id, now_ms);
            }
        }
        let is_spreading = self.rack_repair.is_due() && !planner.has_moves();
        if is_spreading {
            self.rack_repair.plan(state, &mut planner);
        }
        let moves;
        (moves, self.progress) = planner.finish();
        if moves.is_empty() {
            return None;
        }
        Some(if is_spreading { Heal::Spread(moves) } else { Heal::Moves(moves) })
    }

    /// The status of each broker that is not active.
    pub(crate) fn down_nodes(&self, state: &State) -> Vec<DownNode> {
        let row = |node: NodeId| {
            let progress = self.progress.get(&node).filter(|_| state.is_dead(node));
            let (stage, remaining_ms) = match progress {
                _ if state.broker_flags(node).is_in_maintenance() => (DownState::Maintenance, None),
                Some(progress) if progress.replicas() == 0 => (DownState::Replaced, None),
                _ if state.is_dead(node) => (DownState::Replacing, None),
                _ => self.timers.stage(node),
            };
            let progress = progress.cloned().unwrap_or_default();
            DownNode { node, state: stage, remaining_ms, progress }
        };
        state.brokers().filter(|broker| !broker.is_active()).map(|broker| row(broker.id)).collect()
    }

    /// The status of each unfenced broker whose disk is crowded.
    pub(crate) fn full_disks(&self, state: &State) -> Vec<FullDisk> {
        let row = |node: NodeId| {
            let disk = state.healing.disk(node).filter(|disk| disk.crowded)?;
            let progress = self.progress.get(&node).filter(|_| state.sheds(node));
            Some(FullDisk {
                node,
                used_percent: disk.used_bytes() / disk.bytes_at_percent(1).max(1),
                threshold_percent: disk.threshold_percent,
                sheds: disk.sheds,
                progress: progress.cloned().unwrap_or_default(),
            })
        };
        state
            .brokers()
            .filter(|broker| !broker.fenced)
            .filter_map(|broker| row(broker.id))
            .collect()
    }
}
