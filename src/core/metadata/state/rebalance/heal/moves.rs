//! Plans one step of self-healing. It chooses new nodes for replicas that are on dead nodes, on
//! *crowded* disks (past their usage threshold), or in a rack that holds too many of their
//! partition.
//!
//! Replicas of dead nodes are planned first, because those partitions lack a replica. A *copy* is
//! the transfer of a replica to a new node. Each node has a limited number of *slots* for copies in
//! flight, so a step can leave moves queued. A parameter `to` is a partition's planned replica
//! list.

use super::super::super::{Partition, State, Topic, succession};
use super::super::disks::{self, Usage};
use super::failed::Replica;
use crate::limits::rebalance::{BLOCKED_EXAMPLES_MAX, COPIES_PER_NODE_MAX, MOVES_MAX};
use crate::state::rebalance::sizes::Sizes;
use crate::state::rebalance::stored::Move;
use purlin_admin_api::rebalance::{BlockReason, Blocked, Progress};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::types::{NodeId, PartitionId, PartitionIndex, TopicId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A partition, with its topic and index.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartitionView<'a> {
    pub(super) topic: &'a Topic,
    pub(super) index: PartitionIndex,
    pub(super) partition: &'a Partition,
}

impl PartitionView<'_> {
    /// Why the partition cannot move: it has no leader, or an operator has pinned its replicas.
    fn blocker(&self) -> Option<BlockReason> {
        let pinned = self.topic.is_hard_pinned(self.index).then_some(BlockReason::Pinned);
        self.partition.leader.map_or(Some(BlockReason::NoLeader), |_| pinned)
    }
}

pub(super) fn partition_views(state: &State) -> impl Iterator<Item = PartitionView<'_>> {
    state.topics().flat_map(|topic| {
        topic.partitions().map(move |(index, partition)| PartitionView { topic, index, partition })
    })
}

/// Why a replica does not move in this step.
#[derive(Debug, Clone, Copy)]
pub(super) enum Delay {
    /// The replica waits for a free slot, or for a report of its size or of the target's disk.
    Queued,
    /// Something other than a slot or a report is in the way, such as a lack of space.
    Blocked(BlockReason),
}

/// One step, while it is being planned.
#[derive(Debug)]
pub(super) struct Planner<'a> {
    state: &'a State,
    /// The reported size of each partition.
    sizes: &'a Sizes,
    /// The nodes' disk usage, including the copies that this step has planned.
    usage: Usage<'a>,
    /// The nodes that count as dead, so that their replicas are rebuilt elsewhere.
    dead: BTreeSet<NodeId>,
    /// The nodes that lose replicas, because they are dead or their disks are too full.
    sources: BTreeSet<NodeId>,
    /// The nodes that may be given replicas.
    usable: BTreeSet<NodeId>,
    /// Each usable node's weight, by the size of its disk. It is empty if the sizes are alike.
    shares: BTreeMap<NodeId, u64>,
    /// For each receiving node, the self-healing copies in flight. Other reassignments do not
    /// count, so that they cannot starve self-healing.
    copies: BTreeMap<NodeId, usize>,
    /// The number of replicas on each node by topic, and under `None` for all topics together.
    counts: BTreeMap<(Option<TopicId>, NodeId), u64>,
    /// Preferred leaders by topic, once [`Self::prepare_rack_moves`] has counted them.
    leaders: BTreeMap<(TopicId, NodeId), u64>,
    /// Whether the disks of all usable nodes are nearly full.
    are_all_nearly_full: bool,
    /// The moves that are planned so far.
    moves: Vec<Move>,
    /// The partitions that have an entry in `moves`.
    moved: BTreeSet<PartitionId>,
    /// For each node that loses replicas, how many of them are moving, queued or blocked.
    progress: BTreeMap<NodeId, Progress>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(state: &'a State, sizes: &'a Sizes) -> Self {
        let ids = || state.brokers().map(|broker| broker.id);
        let dead: BTreeSet<NodeId> = ids().filter(|id| state.is_dead(*id)).collect_tree();
        let sources: BTreeSet<NodeId> =
            ids().filter(|id| dead.contains(id) || state.sheds(*id)).collect_tree();
        let usable = state.usable_nodes();
        let usage = Usage::of(state, sizes);
        let mut this = Self {
            state,
            sizes,
            are_all_nearly_full: usage.are_all_nearly_full(&usable),
            usage,
            progress: sources.iter().map(|id| (*id, Progress::default())).collect_tree(),
            shares: disks::shares(usable.iter().map(|id| (*id, state.healing.disk_size(*id)))),
            dead,
            sources,
            usable,
            copies: BTreeMap::new(),
            counts: BTreeMap::new(),
            leaders: BTreeMap::new(),
            moves: Vec::new(),
            moved: BTreeSet::new(),
        };
        for PartitionView { topic, partition, .. } in partition_views(state) {
            for id in partition.replicas.iter().filter(|id| !partition.removing.contains(id)) {
                this.count(topic.id, *id);
            }
            for id in partition.removing.iter().filter(|id| this.sources.contains(id)) {
                this.progress.entry(*id).or_default().moving += 1;
            }
            if this.is_healing(partition) {
                for id in partition.adding.iter().filter(|id| !partition.isr.contains(id)) {
                    *this.copies.entry(*id).or_default() += 1;
                }
            }
        }
        this
    }

    pub(super) fn has_moves(&self) -> bool {
        !self.moves.is_empty()
    }

    pub(super) fn finish(self) -> (Vec<Move>, BTreeMap<NodeId, Progress>) {
        (self.moves, self.progress)
    }

    /// Plans replacements for the `failed` replicas and those on dead nodes. Partitions with the
    /// smallest ISR go first. `overdue` nodes have been down for longer than a restart takes. A
    /// copy to such a node is redirected before the node counts as dead.
    pub(super) fn rebuild(&mut self, overdue: &BTreeSet<NodeId>, failed: &BTreeSet<Replica>) {
        let lost = |view: &PartitionView<'_>| -> Vec<NodeId> {
            let partition = view.partition;
            let is_lost = |id: &NodeId| {
                let is_stuck = partition.adding.contains(id)
                    && (overdue.contains(id) || partition.offline.contains(id))
                    && self.is_healing(partition);
                let is_gone =
                    self.dead.contains(id) || failed.contains(&(view.topic.id, view.index, *id));
                is_stuck || (is_gone && !partition.removing.contains(id))
            };
            partition.replicas.iter().copied().filter(is_lost).collect()
        };
        let all = partition_views(self.state).map(|view| (view, lost(&view)));
        let mut due: Vec<_> = all.filter(|(_, lost)| !lost.is_empty()).collect();
        due.sort_dyn_by_key(|(view, _)| view.partition.isr.len());
        for (view, lost) in due {
            let mut to = view.partition.target();
            for id in lost {
                let outcome = self.choose_replacement(view, &to, id);
                if let Ok(new) = outcome {
                    self.replace(view, &mut to, id, new);
                }
                if self.dead.contains(&id) {
                    self.record_progress(id, view, outcome.err());
                }
            }
            self.push(view, to);
        }
    }

    /// The best node for a replica that is lost. A shared rack or a disk above its threshold is
    /// better than a missing replica.
    fn choose_replacement(
        &self,
        view: PartitionView<'_>,
        to: &[NodeId],
        lost: NodeId,
    ) -> Result<NodeId, Delay> {
        let PartitionView { topic, index, partition } = view;
        let replacement_of = match view.blocker() {
            None => None,
            Some(BlockReason::Pinned) => Some(
                super::replacement_of(self.state, lost)
                    .ok_or(Delay::Blocked(BlockReason::Pinned))?,
            ),
            Some(blocker) => return Err(Delay::Blocked(blocker)),
        };
        let successor = succession::successor(self.state, lost);
        let spare = self
            .usable
            .iter()
            .copied()
            .filter(|id| replacement_of.is_none_or(|replacement_of| replacement_of == *id));
        let spare: Vec<NodeId> =
            spare.filter(|id| !to.contains(id) && !partition.offline.contains(id)).collect();
        if spare.is_empty() {
            return Err(Delay::Blocked(BlockReason::NoSpareNode));
        }
        if !self.can_drop(view, to, lost) {
            return Err(Delay::Blocked(BlockReason::TooFewInSync));
        }
        let bytes = self.sizes.get(topic.id, index).ok_or(Delay::Queued)?;
        let holds = |id: NodeId| partition.replicas.contains(&id);
        let fitting =
            spare.into_iter().filter(|id| holds(*id) || self.usage.can_rebuild(*id, bytes));
        let best = fitting.min_by_key(|id| {
            let is_nearly_full = self.usage.spare_bytes(*id) < Some(bytes);
            let loads = [Some(topic.id), None].map(|scope| self.load(scope, *id));
            (
                self.replicas_in_rack(to, *id, lost),
                is_nearly_full,
                !holds(*id),
                successor != Some(*id),
                loads,
            )
        });
        let best = best.ok_or(Delay::Blocked(BlockReason::NoSpace))?;
        self.has_slot(best).then_some(best).ok_or(Delay::Queued)
    }

    /// Whether the lost replica can be dropped. A replica that was still being added is dropped at
    /// once, and the reassignment is refused if too few replicas with the committed records would
    /// remain.
    fn can_drop(&self, view: PartitionView<'_>, to: &[NodeId], lost: NodeId) -> bool {
        let partition = view.partition;
        let holders = || partition.isr.iter().chain(&partition.elr);
        let is_dropped =
            |id: &NodeId| partition.adding.contains(id) && (*id == lost || !to.contains(id));
        let needed = self.state.insync_replicas_min(&view.topic.name, partition);
        holders().filter(|id| !is_dropped(id)).count() >= needed.min(holders().count())
            && partition.isr.iter().any(|id| !is_dropped(id))
    }

    /// Plans a round of moves off a crowded disk, if a round `is_due` and the previous round has
    /// ended. Returns whether a move is in flight.
    pub(super) fn shed(&mut self, node: NodeId, is_due: bool) -> bool {
        let is_moving =
            |this: &Self| this.progress.get(&node).is_some_and(|progress| progress.moving > 0);
        let Some(disk) = self.state.healing.disk(node).filter(|_| is_due && !is_moving(self))
        else {
            return is_moving(self);
        };
        // The goal is the low watermark minus one percent of the disk's size. The disk also holds
        // files other than replicas, and if those have grown since the node's report, moves that
        // aim exactly at the watermark would stop short of it.
        let goal = disk.low_watermark_bytes().saturating_sub(disk.bytes_at_percent(1));
        let mut excess = self.usage.used_bytes(node).saturating_sub(goal);
        let held = partition_views(self.state).filter(|view| {
            view.partition.replicas.contains(&node)
                && !view.partition.is_reassigning()
                && !self.moved.contains(&PartitionId::new(view.topic.id, view.index))
        });
        let sized =
            held.filter_map(|view| Some((self.sizes.get(view.topic.id, view.index)?, view)));
        let mut candidates: Vec<_> = sized.filter(|(bytes, _)| *bytes > 0).collect();
        candidates.sort_dyn_by_key(|(bytes, _)| *bytes);
        let mut delayed = Vec::new();
        while excess > 0 && !candidates.is_empty() {
            // This takes the smallest replica that is enough, or else the largest.
            let enough = candidates.partition_point(|(bytes, _)| *bytes < excess);
            let (bytes, view) = candidates.remove(enough.min(candidates.len() - 1));
            match self.choose_target_for_crowded(view, node, bytes) {
                Ok(new) => {
                    let mut to = view.partition.target();
                    self.replace(view, &mut to, node, new);
                    self.push(view, to);
                    self.record_progress(node, view, None);
                }
                Err(Delay::Queued) => self.record_progress(node, view, Some(Delay::Queued)),
                Err(blocked) => {
                    delayed.push((view, blocked));
                    continue;
                }
            }
            excess = excess.saturating_sub(bytes);
        }
        if excess > 0 {
            delayed
                .into_iter()
                .for_each(|(view, delay)| self.record_progress(node, view, Some(delay)));
        }
        is_moving(self)
    }

    /// The emptiest node that stays below its own threshold, and does not worsen the spread over
    /// racks.
    fn choose_target_for_crowded(
        &self,
        view: PartitionView<'_>,
        from: NodeId,
        bytes: u64,
    ) -> Result<NodeId, Delay> {
        if let Some(blocker) = view.blocker() {
            return Err(Delay::Blocked(blocker));
        }
        let replicas = &view.partition.replicas;
        let rack_peers = |id: NodeId| self.replicas_in_rack(replicas, id, from);
        let spare = self.usable.iter().copied();
        let mut spare = spare
            .filter(|id| !replicas.contains(id) && rack_peers(*id) <= rack_peers(from))
            .peekable();
        spare.peek().ok_or(Delay::Blocked(BlockReason::NoSpareNode))?;
        let fitting = spare.filter(|id| self.usage.spare_bytes(*id) >= Some(bytes));
        let best = fitting
            .min_by_key(|id| (rack_peers(*id), !self.has_slot(*id), self.usage.used_permille(*id)));
        let best = best.ok_or(Delay::Blocked(BlockReason::NoSpace))?;
        self.has_slot(best).then_some(best).ok_or(Delay::Queued)
    }

    /// Counts copies and leaders for [`Self::spread`]. Moves between racks are not urgent, so for
    /// them every copy in flight occupies a slot, not only those of self-healing.
    pub(super) fn prepare_rack_moves(&mut self) {
        self.copies.clear();
        for PartitionView { topic, partition, .. } in partition_views(self.state) {
            for id in partition.adding.iter().filter(|id| !partition.isr.contains(id)) {
                *self.copies.entry(*id).or_default() += 1;
            }
            if let Some(id) = partition.replicas.first() {
                *self.leaders.entry((topic.id, *id)).or_default() += 1;
            }
        }
    }

    /// Plans the move of one replica to another rack. `options` are the allowed pairs of source and
    /// target node. It prefers the target rack with the fewest of the partition's replicas, and
    /// then a move from the fullest node to the emptiest.
    pub(super) fn spread(
        &mut self,
        view: PartitionView<'_>,
        options: impl Iterator<Item = (NodeId, NodeId)>,
    ) -> Result<(), Delay> {
        let topic = view.topic.id;
        let replicas = &view.partition.replicas;
        let bytes = self.sizes.get(topic, view.index).ok_or(Delay::Queued)?;
        // If all disks are nearly full, as when other files fill a shared file system, a node may
        // still use a quarter of its free space.
        let fits = |id: NodeId| {
            self.usage.spare_bytes(id) >= Some(bytes)
                || (self.are_all_nearly_full && self.usage.fits_quarter_of_free(id, bytes))
        };
        let loads = |id: NodeId| [Some(topic), None].map(|scope| self.load(scope, id));
        let best = options.filter(|(_, new)| fits(*new)).min_by_key(|&(old, new)| {
            let rack_peers = |id: NodeId| self.replicas_in_rack(replicas, id, old);
            (rack_peers(new), Reverse(rack_peers(old)), loads(new), Reverse(loads(old)))
        });
        let (old, new) = best.ok_or(Delay::Blocked(BlockReason::NoSpace))?;
        if !self.has_slot(new) {
            return Err(Delay::Queued);
        }
        let mut to = replicas.clone();
        self.replace(view, &mut to, old, new);
        for scope in [Some(topic), None] {
            self.counts.entry((scope, old)).and_modify(|count| *count = count.saturating_sub(1));
        }
        self.choose_preferred_leader(topic, replicas, &mut to);
        self.push(view, to);
        Ok(())
    }

    /// Puts the replica that leads the fewest of the topic's partitions first in `to`. Otherwise a
    /// rack that had no replica so far would lead nothing.
    fn choose_preferred_leader(&mut self, topic: TopicId, from: &[NodeId], to: &mut [NodeId]) {
        if let Some(led) = from.first().and_then(|id| self.leaders.get_mut(&(topic, *id))) {
            *led = led.saturating_sub(1);
        }
        let led = |id: &NodeId| self.leaders.get(&(topic, *id)).copied().unwrap_or(0);
        let Some(leader) = to.iter().copied().min_by_key(led) else { return };
        to.sort_dyn_by_key(|id| *id != leader);
        *self.leaders.entry((topic, leader)).or_default() += 1;
    }

    /// Whether a reassignment is removing a replica that is offline or on one of the `sources`.
    fn is_healing(&self, partition: &Partition) -> bool {
        partition
            .removing
            .iter()
            .any(|id| self.sources.contains(id) || partition.offline.contains(id))
    }

    /// Whether the node can take another copy. One that has just joined gets none until it has
    /// reported its disk.
    fn has_slot(&self, id: NodeId) -> bool {
        self.copies.get(&id) < Some(&COPIES_PER_NODE_MAX)
            && self.moves.len() < MOVES_MAX
            && self.state.healing.disks.contains_key(&id)
    }

    /// How many live `replicas` other than `except` are in the rack of `node`.
    fn replicas_in_rack(&self, replicas: &[NodeId], node: NodeId, except: NodeId) -> usize {
        let rack = |id: NodeId| self.state.broker(id).and_then(|broker| broker.rack.as_deref());
        let others = replicas.iter().filter(|id| **id != except && !self.dead.contains(id));
        others.filter(|id| rack(**id) == rack(node)).count()
    }

    /// The node's load, for ranking: `(replicas + 0.5) / weight`, scaled to an integer. Because of
    /// the 0.5, the node with the larger disk ranks first even among nodes without replicas.
    fn load(&self, topic: Option<TopicId>, id: NodeId) -> u64 {
        let count = self.counts.get(&(topic, id)).copied().unwrap_or(0);
        ((2 * count + 1) << 20) / self.shares.get(&id).copied().unwrap_or(1)
    }

    /// Adds one replica of the topic on the node to `counts`.
    fn count(&mut self, topic: TopicId, id: NodeId) {
        for scope in [Some(topic), None] {
            *self.counts.entry((scope, id)).or_default() += 1;
        }
    }

    /// Puts `new` in the place of `old` in `to`, and accounts for the replica on `new`.
    fn replace(&mut self, view: PartitionView<'_>, to: &mut [NodeId], old: NodeId, new: NodeId) {
        to.iter_mut().filter(|id| **id == old).for_each(|id| *id = new);
        self.count(view.topic.id, new);
        if !view.partition.replicas.contains(&new) {
            *self.copies.entry(new).or_default() += 1;
            self.usage.add(new, self.sizes.get(view.topic.id, view.index).unwrap_or(0));
        }
    }

    /// Adds the partition's move to the step, if `to` differs from its current target.
    fn push(&mut self, view: PartitionView<'_>, to: Vec<NodeId>) {
        let topic = view.topic.id;
        let partition = view.index;
        let from = view.partition.target();
        if to != from {
            let bytes = self.sizes.get(topic, partition).unwrap_or(0);
            self.moved.insert(PartitionId::new(topic, partition));
            self.moves.push(Move { topic, partition, from, to, bytes });
        }
    }

    fn record_progress(&mut self, node: NodeId, view: PartitionView<'_>, delay: Option<Delay>) {
        count_replica(self.progress.entry(node).or_default(), view, delay);
    }
}

/// Counts one replica as moving, or by its `delay`.
pub(super) fn count_replica(
    progress: &mut Progress,
    view: PartitionView<'_>,
    delay: Option<Delay>,
) {
    let reason = match delay {
        None => return progress.moving += 1,
        Some(Delay::Queued) => return progress.queued += 1,
        Some(Delay::Blocked(reason)) => reason,
    };
    if progress.blocked.iter().all(|blocked| blocked.reason != reason) {
        progress.blocked.push(Blocked { reason, replicas: 0, examples: Vec::new() });
    }
    let name = view.topic.name.as_str();
    for blocked in progress.blocked.iter_mut().filter(|blocked| blocked.reason == reason) {
        blocked.replicas += 1;
        // Users' own topics come before the internal ones.
        let user_topics_end =
            blocked.examples.partition_point(|example| !example.starts_with("__"));
        let at = if name.starts_with("__") { blocked.examples.len() } else { user_topics_end };
        if at < BLOCKED_EXAMPLES_MAX {
            blocked.examples.insert(at, format!("{name}-{}", view.index));
            blocked.examples.truncate(BLOCKED_EXAMPLES_MAX);
        }
    }
}
