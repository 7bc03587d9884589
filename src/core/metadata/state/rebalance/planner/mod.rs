//! The planner of a rebalance: computes a balanced layout of replicas that is close to the current
//! one.
//!
//! The goals, in order: a partition's replicas are in different racks; each topic's replicas are
//! even; all replicas are even; bytes are even; each topic's leaders are even; all leaders are
//! even. Every change improves one goal and harms none before it, so a balanced layout is left as
//! it is. Replicas and bytes are even when they are in proportion to the nodes' disks.
//!
//! A node's *share* is its weight in that proportion. An *item* is one partition.

mod bytes;
mod leaders;
mod replicas;

use super::super::plan::LayoutBroker;
use crate::limits::rebalance::ROUNDS_MAX;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(in crate::state) use leaders::balance_leaders;

/// One partition, as the planner sees it.
#[derive(Debug, Clone)]
pub(in crate::state) struct Item {
    /// The topic's number, counted from zero.
    pub(in crate::state) topic: usize,
    /// The replicas, with the preferred leader first.
    pub(in crate::state) replicas: Vec<NodeId>,
    pub(in crate::state) leader: Option<NodeId>,
    pub(in crate::state) bytes: u64,
    /// Whether the partition must not change. It still adds to its nodes' load.
    pub(in crate::state) fixed: bool,
}

/// What the nodes' disks can take.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    /// The usable nodes' shares of the replicas. Empty if they are equal.
    pub(super) shares: BTreeMap<NodeId, u64>,
    /// The bytes that a node may receive. `None` means that it may receive no replica at all. Nodes
    /// without an entry have no limit.
    pub(super) free: BTreeMap<NodeId, Option<u64>>,
}

/// The replicas of each item after balancing. Nodes that are down or drained neither gain nor lose.
pub(super) fn balance(
    brokers: &[LayoutBroker],
    items: &[Item],
    capacity: &Capacity,
    balance_bytes: bool,
) -> Vec<Vec<NodeId>> {
    let mut layout = replicas::WorkingLayout::new(brokers, items, capacity);
    for _ in 0..ROUNDS_MAX {
        let moves = layout.moves;
        layout.spread_over_racks();
        layout.even_out_counts();
        if balance_bytes {
            layout.even_bytes();
        }
        if layout.moves == moves {
            break;
        }
    }
    balance_leaders(brokers, &layout.into_items())
}

/// The nodes that take part in balancing: those that are active and not draining.
fn usable(brokers: &[LayoutBroker]) -> BTreeSet<NodeId> {
    brokers.iter().filter(|broker| broker.active && !broker.draining).map(|b| b.id).collect_tree()
}

/// The items that each node holds or leads.
#[derive(Debug)]
struct ItemsByNode {
    /// Each node's items, by topic. Searches rotate a queue, so that repeated ones do not scan the
    /// same items first.
    by_topic: Vec<BTreeMap<NodeId, VecDeque<usize>>>,
    /// Each node's number of items over all topics.
    totals: BTreeMap<NodeId, usize>,
    /// Each node's share. The map is empty if all nodes should have equal numbers.
    shares: BTreeMap<NodeId, i64>,
    /// The excess that equals one item: the sum of the shares, or 1 without shares.
    /// [`Self::excess`] is scaled by this factor, so that it stays an integer.
    unit: i64,
    /// How many items the nodes with shares have together, by topic. The key `None` stands for all
    /// topics.
    sums: BTreeMap<Option<usize>, i64>,
}

impl ItemsByNode {
    fn new(items: &[Item]) -> Self {
        let topics = items.iter().map(|item| item.topic + 1).max().unwrap_or(0);
        let (totals, shares, sums) = Default::default();
        Self { by_topic: vec![BTreeMap::new(); topics], totals, shares, unit: 1, sums }
    }

    /// Sets the nodes' shares. Call it once all items are added, because it sums them.
    fn set_shares(&mut self, shares: &BTreeMap<NodeId, u64>) {
        self.shares = shares.iter().map(|(id, share)| (*id, share.cast_signed())).collect_tree();
        self.unit = self.shares.values().sum::<i64>().max(1);
        let sum = |scope| (scope, shares.keys().map(|id| self.held(scope, *id)).sum());
        self.sums = (0..self.by_topic.len()).map(Some).chain([None]).map(sum).collect_tree();
    }

    /// How many items the node has of this topic, or of all topics for `None`.
    fn held(&self, topic: Option<usize>, node: NodeId) -> i64 {
        let count = topic.map_or_else(|| self.total(node), |topic| self.count(topic, node));
        i64::try_from(count).unwrap_or(i64::MAX)
    }

    /// How far a node is above its share of a topic, or of all topics for `None`, in items times
    /// `unit`. With shares 1 and 2 (`unit` 3) and 6 items, the first node is due 2. If it holds 3,
    /// its excess is `(3 - 2) * 3`. Without shares, this is the node's number of items.
    fn excess(&self, topic: Option<usize>, node: NodeId) -> i64 {
        let due = self.shares.get(&node).zip(self.sums.get(&topic));
        self.held(topic, node) * self.unit - due.map_or(0, |(share, sum)| share * sum)
    }

    /// Whether an item should move from a node with the excess `high` to one with `low`. It should
    /// if they are at least two items apart. It also should if one is above its share and the other
    /// below, and either is off by a whole item.
    fn is_uneven(&self, high: i64, low: i64) -> bool {
        high - low >= 2 * self.unit || (high > 0 && low < 0 && high.max(-low) >= self.unit)
    }

    fn add(&mut self, topic: usize, node: NodeId, item: usize) {
        self.by_topic[topic].entry(node).or_default().push_back(item);
        *self.totals.entry(node).or_default() += 1;
    }

    /// Moves an item from one node's queue to another's.
    fn shift(&mut self, topic: usize, item: usize, from: NodeId, to: NodeId) {
        if let Some(queue) = self.by_topic[topic].get_mut(&from)
            && let Some(at) = queue.iter().rposition(|other| *other == item)
        {
            queue.remove(at);
            self.totals.entry(from).and_modify(|total| *total -= 1);
            self.add(topic, to, item);
        }
    }

    fn count(&self, topic: usize, node: NodeId) -> usize {
        self.by_topic[topic].get(&node).map_or(0, VecDeque::len)
    }

    fn total(&self, node: NodeId) -> usize {
        self.totals.get(&node).copied().unwrap_or(0)
    }

    /// Whether moving one item of the topic keeps the topic as even as it is.
    fn topic_stays_even(&self, topic: usize, from: NodeId, to: NodeId) -> bool {
        self.stays_even(Some(topic), from, to)
    }

    /// Whether moving one item keeps this topic, or the totals for `None`, as even as they are.
    fn stays_even(&self, topic: Option<usize>, from: NodeId, to: NodeId) -> bool {
        let high = self.excess(topic, from);
        let low = self.excess(topic, to);
        high - low >= self.unit || (high > 0 && low < 0)
    }

    /// Moves the first item of a queue to its end, and returns it.
    fn rotate(&mut self, topic: usize, node: NodeId) -> Option<usize> {
        let queue = self.by_topic[topic].get_mut(&node)?;
        let item = queue.pop_front()?;
        queue.push_back(item);
        Some(item)
    }
}

/// Evens out the number of replicas, or of leaders, that the nodes have.
trait CountBalancer {
    fn items_by_node(&self) -> &ItemsByNode;

    /// Breaks ties: of two nodes with equal counts, the heavier gives and the lighter receives.
    fn weight(&self, node: NodeId) -> u64;

    /// Moves one replica or leadership of this topic. For `None`, it picks any topic that stays as
    /// even as it is. Returns false if none can move.
    fn transfer(&mut self, topic: Option<usize>, from: NodeId, to: NodeId) -> bool;

    /// Evens out each topic, then the totals. Returns whether anything moved.
    fn even_out(&mut self, nodes: &BTreeSet<NodeId>) -> bool {
        let scopes = (0..self.items_by_node().by_topic.len()).map(Some).chain([None]);
        let mut moved = false;
        for topic in scopes {
            let mut blocked = BTreeSet::new();
            while let Some((from, to)) = self.most_uneven(nodes, topic, &blocked) {
                if self.transfer(topic, from, to) {
                    moved = true;
                } else {
                    blocked.insert((from, to));
                }
            }
        }
        moved
    }

    /// The fullest node that is uneven with another, and the emptiest such other. The `blocked`
    /// pairs are skipped, because nothing could move between them.
    fn most_uneven(
        &self,
        nodes: &BTreeSet<NodeId>,
        topic: Option<usize>,
        blocked: &BTreeSet<(NodeId, NodeId)>,
    ) -> Option<(NodeId, NodeId)> {
        let items_by_node = self.items_by_node();
        if topic
            .is_some_and(|topic| items_by_node.by_topic[topic].values().all(|held| held.len() < 2))
        {
            return None;
        }
        let rank = |id| {
            (items_by_node.excess(topic, id), items_by_node.excess(None, id), self.weight(id), id)
        };
        let mut order: Vec<_> = nodes.iter().copied().map(rank).collect();
        order.sort_unstable();
        order.iter().rev().find_map(|&(high, .., from)| {
            let lower = order.iter().take_while(|(low, ..)| items_by_node.is_uneven(high, *low));
            lower.map(|&(.., to)| (from, to)).find(|pair| !blocked.contains(pair))
        })
    }
}

#[cfg(test)]
mod tests;
