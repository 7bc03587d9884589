//! The part of the rebalance planner that spreads replicas over racks, and evens out their counts.
//! An *item* is one partition, and is identified by its index in `items`. A *layout* says which
//! nodes have each item's replicas. An item is *fixed* if the plan must not change it. A node's
//! *share* is its intended proportion of the replicas.
//!
//! No move puts more of a partition's replicas into one rack, changes a fixed partition, or exceeds
//! a disk's capacity.

use super::{Capacity, CountBalancer, Item, ItemsByNode, LayoutBroker, usable};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The most replicas whose sizes the planner compares for one move.
const CANDIDATES_MAX: usize = 32;
/// The most replicas that one plan examines to even out bytes.
const BYTE_BALANCING_REPLICAS_MAX: usize = 20_000_000;

/// A layout while it is being balanced.
#[derive(Debug)]
pub(super) struct WorkingLayout<'a> {
    pub(super) items: &'a [Item],
    /// The nodes that may gain or lose replicas: those that are active and not draining.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The items of which each node has a replica in the plan so far.
    pub(super) held: ItemsByNode,
    /// How many moves were made so far.
    pub(super) moves: usize,
    /// How many more replicas the search for even bytes may examine.
    pub(super) search_budget: usize,
    racks: BTreeMap<NodeId, &'a str>,
    /// The nodes of each item in the plan so far.
    replicas: Vec<Vec<NodeId>>,
    /// The bytes that each node holds in the plan so far.
    pub(super) bytes: BTreeMap<NodeId, u64>,
    /// For each node, how many fewer bytes it should hold than the node with the largest disk.
    /// `weight` adds this to the node's bytes, so that nodes of different sizes can be compared.
    bytes_below_largest: BTreeMap<NodeId, u64>,
    /// The bytes that each node may still receive, as in [`Capacity::free`]. A replica that leaves
    /// frees nothing, because it is deleted only after its move.
    free_bytes: BTreeMap<NodeId, Option<u64>>,
    /// The topic that was tried last to even out the nodes' total replica counts. The next search
    /// starts after it.
    last_tried_topic: usize,
}

impl<'a> WorkingLayout<'a> {
    pub(super) fn new(brokers: &'a [LayoutBroker], items: &'a [Item], capacity: &Capacity) -> Self {
        let mut held = ItemsByNode::new(items);
        let mut bytes: BTreeMap<NodeId, u64> = BTreeMap::new();
        for (at, item) in items.iter().enumerate() {
            for node in &item.replicas {
                held.add(item.topic, *node, at);
                *bytes.entry(*node).or_default() += item.bytes;
            }
        }
        held.set_shares(&capacity.shares);
        let sum: u64 = capacity.shares.keys().filter_map(|id| bytes.get(id)).sum();
        let per_share = sum / held.unit.cast_unsigned();
        let largest = capacity.shares.values().copied().max().unwrap_or(0);
        let byte_offset = |(id, share): (&NodeId, &u64)| (*id, (largest - share) * per_share);
        Self {
            bytes_below_largest: capacity.shares.iter().map(byte_offset).collect_tree(),
            free_bytes: capacity.free.clone(),
            items,
            nodes: usable(brokers),
            held,
            moves: 0,
            search_budget: BYTE_BALANCING_REPLICAS_MAX,
            racks: brokers.iter().filter_map(|b| Some((b.id, b.rack.as_deref()?))).collect_tree(),
            replicas: items.iter().map(|item| item.replicas.clone()).collect(),
            bytes,
            last_tried_topic: 0,
        }
    }

    /// The items on their new replicas. A replica that stays keeps its position.
    pub(super) fn into_items(self) -> Vec<Item> {
        let arrange = |(item, current): (&Item, Vec<NodeId>)| {
            let mut added = current.iter().filter(|id| !item.replicas.contains(id));
            let kept_or_added = |id| if current.contains(id) { Some(id) } else { added.next() };
            let replicas = item.replicas.iter().filter_map(kept_or_added).copied().collect();
            Item { replicas, ..*item }
        };
        self.items.iter().zip(self.replicas).map(arrange).collect()
    }

    /// How many of the item's replicas, other than `except`, are in the rack of `node`. Nodes
    /// without a rack count as one rack.
    fn replicas_in_rack(&self, item: usize, node: NodeId, except: NodeId) -> usize {
        let rack = self.racks.get(&node);
        self.replicas[item].iter().filter(|id| **id != except && self.racks.get(id) == rack).count()
    }

    pub(super) fn can_move(&self, item: usize, from: NodeId, to: NodeId) -> bool {
        !self.items[item].fixed
            && !self.replicas[item].contains(&to)
            && self.replicas_in_rack(item, to, from) <= self.replicas_in_rack(item, from, from)
            && (self.items[item].replicas.contains(&to)
                || self
                    .free_bytes
                    .get(&to)
                    .is_none_or(|free| *free >= Some(self.items[item].bytes)))
    }

    /// How a move changes the number of replicas that the plan has to copy: 1 if the replica leaves
    /// a node that stores it, -1 if it returns to such a node, and 0 if both or neither apply.
    pub(super) fn cost(&self, item: usize, from: NodeId, to: NodeId) -> i8 {
        let stored = &self.items[item].replicas;
        i8::from(stored.contains(&from)) - i8::from(stored.contains(&to))
    }

    pub(super) fn move_replica(&mut self, item: usize, from: NodeId, to: NodeId) {
        let Item { topic, bytes, .. } = self.items[item];
        self.replicas[item].iter_mut().filter(|id| **id == from).for_each(|id| *id = to);
        self.held.shift(topic, item, from, to);
        self.bytes.entry(from).and_modify(|held| *held -= bytes);
        *self.bytes.entry(to).or_default() += bytes;
        let is_copy = |id: &NodeId| !self.items[item].replicas.contains(id);
        if let Some(Some(free)) = self.free_bytes.get_mut(&to).filter(|_| is_copy(&to)) {
            *free = free.saturating_sub(bytes);
        }
        if let Some(Some(free)) = self.free_bytes.get_mut(&from).filter(|_| is_copy(&from)) {
            *free = free.saturating_add(bytes);
        }
        self.moves += 1;
    }

    /// Moves replicas that share a rack to racks that hold fewer of the partition.
    pub(super) fn spread_over_racks(&mut self) {
        // Nothing is spread until every node has a rack. Otherwise the first node that names a rack
        // would get a replica of every partition.
        if !self.nodes.iter().all(|id| self.racks.contains_key(id)) {
            return;
        }
        for item in (0..self.items.len()).rev() {
            while let Some((from, to)) = self.find_move_to_better_rack(item) {
                self.move_replica(item, from, to);
            }
        }
    }

    /// The source and destination of a move that spreads the item better over the racks, if any.
    fn find_move_to_better_rack(&self, item: usize) -> Option<(NodeId, NodeId)> {
        let topic = self.items[item].topic;
        let load = |id: NodeId| {
            (self.held.excess(Some(topic), id), self.held.excess(None, id), self.weight(id))
        };
        let movable = self.replicas[item].iter().copied().filter(|id| self.nodes.contains(id));
        let from = movable.max_by_key(|id| (self.replicas_in_rack(item, *id, *id), load(*id)))?;
        let rack_peers =
            Some(self.replicas_in_rack(item, from, from)).filter(|rack_peers| *rack_peers > 0)?;
        let free = self.nodes.iter().copied().filter(|to| self.can_move(item, from, *to));
        let to = free.min_by_key(|to| (self.replicas_in_rack(item, *to, from), load(*to)))?;
        (self.replicas_in_rack(item, to, from) < rack_peers).then_some((from, to))
    }

    /// Moves replicas until each node has its share of them.
    pub(super) fn even_out_counts(&mut self) {
        self.even_out(&self.nodes.clone());
    }

    /// Adds items of `topic` that can move from `from` to `to`, until there are `CANDIDATES_MAX`.
    fn add_candidates(
        &mut self,
        topic: usize,
        from: NodeId,
        to: NodeId,
        candidates: &mut Vec<usize>,
    ) {
        for _ in 0..self.held.count(topic, from) {
            if candidates.len() >= CANDIDATES_MAX {
                return;
            }
            candidates
                .extend(self.held.rotate(topic, from).filter(|i| self.can_move(*i, from, to)));
        }
    }
}

impl CountBalancer for WorkingLayout<'_> {
    fn items_by_node(&self) -> &ItemsByNode {
        &self.held
    }

    fn weight(&self, node: NodeId) -> u64 {
        self.bytes.get(&node).into_iter().chain(self.bytes_below_largest.get(&node)).sum()
    }

    fn transfer(&mut self, topic: Option<usize>, from: NodeId, to: NodeId) -> bool {
        let mut candidates = Vec::new();
        if let Some(topic) = topic {
            self.add_candidates(topic, from, to, &mut candidates);
        } else {
            let topics = self.held.by_topic.len();
            for _ in 0..topics {
                self.last_tried_topic = (self.last_tried_topic + 1) % topics;
                if self.held.topic_stays_even(self.last_tried_topic, from, to) {
                    self.add_candidates(self.last_tried_topic, from, to, &mut candidates);
                }
                if candidates.len() >= CANDIDATES_MAX {
                    break;
                }
            }
        }
        // A replica of the `ideal` size is preferred. If `from` has 4 replicas and 40 GB more than
        // `to`, that is 10 GB: two such moves make both the counts and the bytes equal.
        let gap = self.held.excess(None, from) - self.held.excess(None, to);
        let surplus = (gap / self.held.unit).max(2).cast_unsigned();
        let ideal = self.weight(from).saturating_sub(self.weight(to)) / surplus;
        let rank = |i: &usize| (self.cost(*i, from, to), self.items[*i].bytes.abs_diff(ideal));
        let Some(item) = candidates.into_iter().min_by_key(rank) else { return false };
        self.move_replica(item, from, to);
        true
    }
}
