//! The rebalance planner's last step: evens out preferred leaders by reordering replicas, which
//! copies no data. An *item* is one partition, and is identified by its index in `items`.

use super::{CountBalancer, Item, ItemsByNode, LayoutBroker, usable};
use crate::limits::rebalance::ROUNDS_MAX;
use purlin_base::types::NodeId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The replicas of each item, reordered so that leaders are even.
pub(in crate::state) fn balance_leaders(
    brokers: &[LayoutBroker],
    items: &[Item],
) -> Vec<Vec<NodeId>> {
    let nodes = usable(brokers);
    let mut leaders =
        LeaderBalancer { items, nodes: &nodes, led: ItemsByNode::new(items), next_topic: 0 };
    for (at, item) in items.iter().enumerate() {
        let current = item.leader.filter(|id| item.replicas.contains(id));
        let in_order = item.replicas.first().into_iter().chain(&current).chain(&item.replicas);
        if let Some(leader) = in_order.copied().find(|id| nodes.contains(id)) {
            leaders.led.add(item.topic, leader, at);
        }
    }
    for _ in 0..ROUNDS_MAX {
        if !leaders.even_out(&nodes) {
            break;
        }
    }
    let mut layout: Vec<_> = items.iter().map(|item| item.replicas.clone()).collect();
    for (node, led) in leaders.led.by_topic.iter().flatten() {
        for item in led.iter().filter(|item| leaders.can_reorder(**item)) {
            layout[*item].sort_by_key(|id| id != node);
        }
    }
    layout
}

/// Moves preferred leaderships between the replicas of each item, until the nodes lead equally
/// many.
struct LeaderBalancer<'a> {
    items: &'a [Item],
    /// The nodes that may lead: those that are active and not draining.
    nodes: &'a BTreeSet<NodeId>,
    /// The items that each node leads in the plan so far.
    led: ItemsByNode,
    /// The topic that was tried last to even out the totals. The next search starts after it.
    next_topic: usize,
}

impl LeaderBalancer<'_> {
    /// Whether the item's preferred leader may change. It may not if the item is `fixed`, which
    /// means that the plan must leave it alone. Nor may it if that leader is down or drained,
    /// because the node should lead again when it is back.
    fn can_reorder(&self, item: usize) -> bool {
        let item = &self.items[item];
        !item.fixed && item.replicas.first().is_some_and(|id| self.nodes.contains(id))
    }

    /// Passes one leadership of `topic` from `from` to `to`, along the shortest chain of nodes.
    /// Each node in the chain leads a partition that has a replica on the next node, and hands that
    /// partition's leadership to the next node. A node in between thus gives up one leadership and
    /// gains another. Returns false if there is no such chain.
    fn transfer_along_chain(&mut self, topic: usize, from: NodeId, to: NodeId) -> bool {
        let mut reached_by: BTreeMap<NodeId, (NodeId, usize)> = BTreeMap::new();
        let mut frontier = VecDeque::from([from]);
        while let Some(node) = frontier.pop_front() {
            for _ in 0..self.led.count(topic, node) {
                let item = self.led.rotate(topic, node).filter(|item| self.can_reorder(*item));
                let Some(item) = item else { continue };
                for next in self.items[item].replicas.iter().copied() {
                    if next != from && self.nodes.contains(&next) && !reached_by.contains_key(&next)
                    {
                        reached_by.insert(next, (node, item));
                        frontier.push_back(next);
                    }
                }
                if reached_by.contains_key(&to) {
                    let mut receiver = to;
                    while let Some((giver, item)) = reached_by.remove(&receiver) {
                        self.led.shift(topic, item, giver, receiver);
                        receiver = giver;
                    }
                    return true;
                }
            }
        }
        false
    }
}

impl CountBalancer for LeaderBalancer<'_> {
    fn items_by_node(&self) -> &ItemsByNode {
        &self.led
    }

    // A weight breaks ties between nodes with equal counts. Leaders need no such preference.
    fn weight(&self, _: NodeId) -> u64 {
        0
    }

    fn transfer(&mut self, topic: Option<usize>, from: NodeId, to: NodeId) -> bool {
        if let Some(topic) = topic {
            return self.transfer_along_chain(topic, from, to);
        }
        let topics = self.led.by_topic.len();
        (0..topics).any(|_| {
            self.next_topic = (self.next_topic + 1) % topics;
            self.led.topic_stays_even(self.next_topic, from, to)
                && self.transfer_along_chain(self.next_topic, from, to)
        })
    }
}
