//! The commands that start, advance and end a rebalance.
//!
//! The order of variants and fields is the stored format. Applying a move checks that the
//! partition is still as it was planned, so an outdated plan does no harm.
//!
//! A *run* is one rebalance, and a *move* is its change of one partition's replicas. A rebalance
//! leaves the replicas of *pinned* partitions alone.

use super::super::migration::OldRule;
use super::super::response::{Refusal, Response};
use super::super::{
    AlterReassignments, Delta, ElectLeaders, ElectionKind, Partition, Reassignment, State, Topic,
    elections, reassignments,
};
use super::heal::{self, Heal};
use super::pins;
use super::stored::{Move, Rebalancing, Run};
use crate::state::configs::ConfigResource;
use purlin_admin_api::rebalance::{HealingStatus, MoveRow, Phase, Status, Work};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A command of rebalancing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Starts a run. If one is running, this only changes its throttle.
    Start {
        /// Whether a node's join caused the run, and not an operator.
        automatic: bool,
        /// The limit on the rate at which new replicas are copied.
        throttle: Option<u64>,
    },
    /// Advances the current run.
    Step(Step),
    /// Ends the run, and reverts its moves in flight.
    Cancel,
    /// Pins or unpins the partitions of a topic.
    Pin { topic: String, pinned: bool },
    /// Reassignments whose replicas an operator chose.
    Assign(AlterReassignments),
    /// A command of self-healing, which moves replicas off dead nodes and full disks.
    Heal(Heal),
    /// The replication factor of the named topic, or of every topic, stops growing. Needs
    /// `Feature::GrowingReplication`.
    KeepFactor { topic: Option<String> },
}

/// The controller's next moves in a run. When a step is applied, the run also drops the moves that
/// have ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    /// The number of the run. A step for another run is ignored.
    pub(super) run: u64,
    /// The nodes over which the plan spreads the replicas, from this step on.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The moves in flight to cancel.
    pub(super) revert: Vec<Move>,
    /// The moves to begin.
    pub(super) start: Vec<Move>,
    /// What is left of the plan.
    pub(super) queued: Work,
    /// Whether the run completes, provided that no move is left in flight.
    pub(super) finish: bool,
}

impl Move {
    /// The nodes that get a new replica.
    pub(super) fn added(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// The size of the move: one partition, its new replicas, and the bytes to copy to them.
    pub(super) fn work(&self) -> Work {
        let replicas = self.added().count() as u64;
        Work { partitions: 1, replicas, bytes: self.bytes.saturating_mul(replicas) }
    }

    /// The move's topic and partition, if they still exist.
    pub(super) fn find<'a>(&self, state: &'a State) -> Option<(&'a Topic, &'a Partition)> {
        let topic = state.topic_by_id(self.topic)?;
        Some((topic, topic.partition(self.partition)?))
    }

    /// The partition, if its replicas are `to` or are being reassigned to `to`, and it has not been
    /// pinned.
    fn partition_if_current<'a>(&self, state: &'a State) -> Option<&'a Partition> {
        let (topic, partition) = self.find(state)?;
        (!topic.is_pinned(self.partition) && partition.target() == self.to).then_some(partition)
    }

    pub(super) fn is_in_flight(&self, state: &State) -> bool {
        self.partition_if_current(state).is_some_and(Partition::is_reassigning)
    }

    /// Whether the partition is still as planned and has a leader, and the new nodes take replicas.
    pub(super) fn can_start(&self, state: &State) -> bool {
        self.find(state).is_some_and(|(topic, partition)| {
            (self.from == self.to || !topic.is_pinned(self.partition))
                && !partition.is_reassigning()
                && partition.replicas == self.from
                && partition.leader.is_some()
                && self.added().all(|id| state.takes_replicas(id))
        })
    }

    /// The request that reassigns the move's partition to `replicas`, or cancels for `None`.
    pub(super) fn reassignment(
        &self,
        state: &State,
        replicas: Option<&[NodeId]>,
    ) -> Option<Reassignment> {
        let topic = self.find(state)?.0.name.to_string();
        Some(Reassignment {
            topic,
            partition: self.partition,
            replicas: replicas.map(<[_]>::to_vec),
        })
    }

    /// The move as the rebalance status lists it.
    pub(super) fn row(&self, state: &State) -> Option<MoveRow> {
        Some(MoveRow {
            topic: self.find(state)?.0.name.to_string(),
            partition: self.partition.0,
            from: self.from.clone(),
            to: self.to.clone(),
            bytes: self.work().bytes,
        })
    }
}

impl State {
    /// Whether a rebalance may give this node replicas or leaderships.
    pub(in crate::state) fn takes_replicas(&self, id: NodeId) -> bool {
        self.is_active(id) && !self.is_avoided(id) && !self.broker_flags(id).is_cordoned()
    }

    pub(super) fn usable_nodes(&self) -> BTreeSet<NodeId> {
        self.brokers().map(|broker| broker.id).filter(|id| self.takes_replicas(*id)).collect_tree()
    }

    /// Whether there is a usable node that no rebalance has planned for yet, which is one that
    /// `rebalancing.nodes` lacks.
    pub(super) fn has_new_nodes(&self) -> bool {
        self.partition_count() > 0 && !self.usable_nodes().is_subset(&self.rebalancing.nodes)
    }

    /// Whether some reassignment can make progress. Its partition must have a leader, and each new
    /// replica must be online on an active node.
    pub(super) fn has_live_reassignments(&self) -> bool {
        self.reassignments().any(|(_, _, partition)| {
            let copies = |id: &NodeId| self.is_active(*id) && !partition.offline.contains(id);
            partition.leader.is_some() && partition.adding.iter().all(copies)
        })
    }

    /// Returns the status for operators. `setting` says whether a node's join starts a rebalance,
    /// and is `None` if that is not configured.
    pub(crate) fn rebalance_status(&self, setting: Option<bool>) -> Status {
        let Rebalancing { nodes, run, .. } = &*self.rebalancing;
        let waiting_for = || {
            if let Some(id) = nodes.iter().find(|id| !self.takes_replicas(**id)) {
                return Some(format!("node {id}, which is down, drained or cordoned"));
            }
            let idle = run.moving.is_empty() && run.queued.partitions == 0;
            (idle && self.has_live_reassignments()).then(|| "other reassignments".to_owned())
        };
        Status {
            run: run.number,
            state: run.phase,
            automatic: run.automatic,
            auto_enabled: self.rebalancing().starts_on_join(setting),
            throttle: run.throttle,
            done: run.done,
            remaining: run.queued + run.moving.iter().map(Move::work).sum(),
            moving: run.moving.iter().filter_map(|planned_move| planned_move.row(self)).collect(),
            waiting_for: (run.phase == Phase::Running).then(waiting_for).flatten(),
            healing: HealingStatus::default(),
        }
    }
}

/// Must be called before a topic is created. For the first topic, it records the nodes so far as
/// planned for. They joined an empty cluster, and would otherwise count as new nodes and start a
/// needless rebalance.
pub(in crate::state) fn note_first_topic(state: &mut State) {
    if state.topic_count() == 0 && !state.old_rules().has(OldRule::FirstNodesUnnoted) {
        // `served` has the nodes that have ever been unfenced.
        let served = state.served.keys().copied().collect_tree();
        Arc::make_mut(&mut state.rebalancing).nodes = served;
    }
}

pub(in crate::state) fn apply(state: &mut State, change: Change, delta: &mut Delta) -> Response {
    let throttle = state.rebalancing().throttle();
    let mut next = Rebalancing::clone(&state.rebalancing);
    let running = next.run.phase == Phase::Running;
    match change {
        Change::Assign(command) => {
            return Response::AlterReassignments(pins::assign(state, &command, delta));
        }
        Change::Pin { topic, pinned } => {
            return Response::AlterReassignments(vec![pins::set(state, &topic, pinned, delta)]);
        }
        Change::KeepFactor { topic } => {
            super::super::replenish::clear_targets(state, topic.as_deref(), delta);
            return Response::AlterReassignments(vec![Ok(())]);
        }
        Change::Heal(change) => {
            return Response::AlterReassignments(heal::apply(state, change, delta));
        }
        Change::Start { throttle, .. } if running => {
            next.run.throttle = throttle.or(next.run.throttle);
        }
        Change::Start { automatic, throttle } if !automatic || state.has_new_nodes() => {
            let number = next.run.number + 1;
            let phase = Phase::Running;
            next.run = Run { number, phase, automatic, throttle, ..Run::default() };
            next.nodes = state.usable_nodes();
        }
        Change::Step(step) if running && step.run == next.run.number => {
            revert(state, &step.revert, delta);
            start(state, &mut next.run, step.start, delta);
            finish_ended_moves(state, &mut next.run, delta);
            (next.nodes, next.run.queued) = (step.nodes, step.queued);
            if step.finish && next.run.moving.is_empty() {
                next.run.phase = Phase::Completed;
            }
        }
        Change::Cancel if running => {
            finish_ended_moves(state, &mut next.run, delta);
            let moving = std::mem::take(&mut next.run.moving);
            revert(state, &moving, delta);
            next.run.queued = next.run.queued + moving.iter().map(Move::work).sum();
            next.run.phase = Phase::Cancelled;
            // All registered nodes count as planned for, so that only a later join starts the next
            // automatic run.
            next.nodes = state.brokers().map(|broker| broker.id).collect_tree();
        }
        Change::Start { .. } | Change::Step(_) | Change::Cancel => {}
    }
    state.rebalancing = Arc::new(next);
    if state.rebalancing().throttle() != throttle {
        // Nodes read their catch-up rate again when the brokers' configs change.
        delta.configs.insert(ConfigResource::BrokerDefault);
    }
    Response::AlterReassignments(vec![Ok(())])
}

fn reassign(
    state: &mut State,
    partitions: Vec<Reassignment>,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let command = AlterReassignments { partitions, allow_replication_factor_change: false };
    reassignments::alter(state, command, delta)
}

/// Cancels the moves that are in flight. Cancelling drops a move's new replicas. That is refused if
/// too few replicas with all committed records would remain, or if a new replica leads and its
/// successor may lack records. Such a move runs to its end.
fn revert(state: &mut State, moves: &[Move], delta: &mut Delta) {
    let in_flight = moves.iter().filter(|planned_move| planned_move.is_in_flight(state));
    let partitions =
        in_flight.filter_map(|planned_move| planned_move.reassignment(state, None)).collect();
    reassign(state, partitions, delta);
}

/// Begins the moves that can still start, and adds those that are accepted to the run.
fn start(state: &mut State, run: &mut Run, mut moves: Vec<Move>, delta: &mut Delta) {
    moves.retain(|planned_move| planned_move.can_start(state));
    let partitions = moves
        .iter()
        .filter_map(|planned_move| planned_move.reassignment(state, Some(&planned_move.to)))
        .collect();
    let results = reassign(state, partitions, delta);
    run.moving.extend(
        moves
            .into_iter()
            .zip(results)
            .filter_map(|(planned_move, result)| result.ok().map(|()| planned_move)),
    );
}

/// Drops the moves that have ended, and elects the preferred leaders of the partitions that have
/// reached their new replicas. A move whose leader could not hand over stays, so that the next step
/// tries again.
fn finish_ended_moves(state: &mut State, run: &mut Run, delta: &mut Delta) {
    let arrival = |state: &State, planned_move: &Move| {
        let (topic, partition) = planned_move.find(state)?;
        (partition.replicas == planned_move.to && !partition.is_reassigning())
            .then(|| (topic.name.to_string(), planned_move.partition))
    };
    let mut arrived: Vec<_> =
        run.moving.iter().filter_map(|planned_move| arrival(state, planned_move)).collect();
    let elect = ElectLeaders { kind: ElectionKind::Preferred, partitions: Some(arrived.clone()) };
    elections::elect(state, &elect, delta);
    // From here on, `arrived` has only the partitions whose election is still outstanding.
    state.retain_electable(&mut arrived);
    run.moving.retain(|planned_move| match arrival(state, planned_move) {
        Some(name) if state.approved_transfers.is_some() && arrived.contains(&name) => true,
        Some(_) => {
            run.done = run.done + planned_move.work();
            false
        }
        None => planned_move.is_in_flight(state),
    });
}
