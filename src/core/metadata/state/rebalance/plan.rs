//! Turns the planner's balanced layout into the moves that lead to it from the current state.
//!
//! A plan copies no replica of a partition that is pinned (manually assigned), leaderless, partly
//! offline or already moving. A move that adds no replica is an *election*: it changes only the
//! leader.

use super::super::plan::LayoutBroker;
use super::super::{Partition, State, Topic};
use super::disks::{self, Usage};
use super::planner::{self, Capacity, Item};
use super::sizes::Sizes;
use super::stored::Move;
use crate::state::links::Links;
use purlin_admin_api::rebalance::{NodeLoad, NodeRow, Preview};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{NodeId, PartitionId, PartitionIndex};
use std::collections::BTreeMap;

/// A balanced layout, as the moves that lead to it.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(super) moves: Vec<Move>,
    /// Whether partition sizes were missing or other reassignments were in flight, so that a later
    /// plan may find more moves.
    pub(super) provisional: bool,
}

/// Whether the partition can be moved now: it has a leader, no offline replica and no reassignment.
fn is_movable(partition: &Partition) -> bool {
    partition.leader.is_some() && partition.offline.is_empty() && !partition.is_reassigning()
}

/// The first replica of `to`, if it will be able to lead once the partition has moved to `to`.
fn preferred_leader(state: &State, partition: &Partition, to: &[NodeId]) -> Option<NodeId> {
    let in_sync = |id: &NodeId| partition.isr.contains(id) || !partition.replicas.contains(id);
    to.first().copied().filter(|id| state.takes_replicas(*id) && in_sync(id))
}

/// Every partition, with its topic's position in the list of topics, which the planner uses as an
/// id.
fn partitions(state: &State) -> impl Iterator<Item = (usize, &Topic, PartitionIndex, &Partition)> {
    state.topics().enumerate().flat_map(|(number, topic)| {
        topic.partitions().map(move |(index, partition)| (number, topic, index, partition))
    })
}

/// The share of the data that each usable node should hold, and the bytes that its disk can still
/// take.
fn capacity(state: &State, sizes: &Sizes) -> Capacity {
    let nodes = state.usable_nodes();
    let usage = Usage::of(state, sizes);
    let known = nodes.iter().filter_map(|id| Some((*id, state.healing.disk(*id)?)));
    let spare = |id: NodeId| usage.spare_bytes(id);
    // If all disks are nearly full, as when the nodes share one file system, each may still use a
    // quarter of its free space, so that the nodes can even out.
    let all_nearly_full = usage.are_all_nearly_full(&nodes);
    let free = known.map(|(id, disk)| {
        (id, if all_nearly_full { Some(disk.available_bytes / 4) } else { spare(id) })
    });
    let shares = disks::shares(nodes.iter().map(|id| (*id, state.healing.disk_size(*id))));
    Capacity { shares, free: free.collect_tree() }
}

impl Plan {
    pub(crate) fn new(state: &State, sizes: &Sizes) -> Self {
        let item = |(number, topic, index, partition): (usize, &Topic, _, &Partition)| Item {
            topic: number,
            replicas: partition.target(),
            leader: partition.leader,
            bytes: sizes.of(topic.id, index),
            fixed: topic.is_pinned(index) || !is_movable(partition),
        };
        let items: Vec<Item> = partitions(state).map(item).collect();
        let capacity = capacity(state, sizes);
        let layout =
            planner::balance(&LayoutBroker::all(state), &items, &capacity, !sizes.incomplete);
        let moves = partitions(state).zip(layout).filter_map(|((_, topic, index, current), to)| {
            let elects =
                preferred_leader(state, current, &to).is_some_and(|id| current.leader != Some(id));
            (is_movable(current) && (elects || to != current.replicas)).then(|| Move {
                topic: topic.id,
                partition: index,
                from: current.replicas.clone(),
                to,
                bytes: sizes.of(topic.id, index),
            })
        });
        let provisional = sizes.incomplete || state.has_live_reassignments();
        Self { moves: moves.collect(), provisional }
    }

    /// Drops the plan's elections if the controller would undo one of them, because that leader has
    /// a broken network link.
    pub(crate) fn avoiding_broken_links(mut self, links: &Links, state: &State) -> Self {
        let is_undone = |planned_move: &Move| {
            let (topic, partition) =
                planned_move.find(state).filter(|_| planned_move.added().next().is_none())?;
            links.better_leader(state, topic, partition, *planned_move.to.first()?)
        };
        if self.moves.iter().any(|planned_move| is_undone(planned_move).is_some()) {
            // All elections are dropped, because they balance the leaders only as a whole. If only
            // some of them were carried out, the next plan would reverse those.
            self.moves.retain(|planned_move| planned_move.added().next().is_some());
        }
        self
    }

    /// The plan as an operator sees it. Partitions that are moving count where they will be.
    pub(crate) fn preview(&self, state: &State, sizes: &Sizes) -> Preview {
        let targets: BTreeMap<_, _> = self
            .moves
            .iter()
            .map(|planned_move| {
                (PartitionId::new(planned_move.topic, planned_move.partition), &planned_move.to)
            })
            .collect_tree();
        let mut before = BTreeMap::new();
        let mut after = BTreeMap::new();
        let mut pinned = 0;
        let mut unavailable = 0;
        for (_, topic, index, partition) in partitions(state) {
            let bytes = sizes.of(topic.id, index);
            let replicas = partition.target();
            add_to_loads(&mut before, &replicas, partition.leader, bytes);
            let to = targets.get(&PartitionId::new(topic.id, index)).copied().unwrap_or(&replicas);
            let leader = preferred_leader(state, partition, to)
                .or(partition.leader.filter(|id| to.contains(id)))
                .or(partition.leader.and(to.iter().copied().find(|id| state.takes_replicas(*id))));
            add_to_loads(&mut after, to, leader, bytes);
            if topic.is_pinned(index) {
                pinned += 1;
            } else if !is_movable(partition) {
                unavailable += 1;
            }
        }
        let nodes = state.brokers().map(|broker| NodeRow {
            node: broker.id,
            rack: broker.rack.clone(),
            eligible: state.takes_replicas(broker.id),
            disk_bytes: state.healing.disk_size(broker.id),
            before: before.remove(&broker.id).unwrap_or_default(),
            after: after.remove(&broker.id).unwrap_or_default(),
        });
        Preview {
            moves: self.moves.iter().filter_map(|planned_move| planned_move.row(state)).collect(),
            total: self.moves.iter().map(Move::work).sum(),
            nodes: nodes.collect(),
            pinned,
            unavailable,
            sizes_known: !sizes.incomplete,
        }
    }
}

/// Adds one partition's replicas, leader and bytes to the nodes' `loads`.
fn add_to_loads(
    loads: &mut BTreeMap<NodeId, NodeLoad>,
    replicas: &[NodeId],
    leader: Option<NodeId>,
    bytes: u64,
) {
    for id in replicas {
        let load = loads.entry(*id).or_default();
        load.replicas += 1;
        load.leaders += u64::from(leader == Some(*id));
        load.bytes = load.bytes.saturating_add(bytes);
    }
}
