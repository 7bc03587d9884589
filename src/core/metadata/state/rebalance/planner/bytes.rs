//! The step of rebalance planning that evens out the nodes' bytes. It exchanges large replicas for
//! small ones, which keeps the nodes' replica counts even.
//!
//! An *item* is a partition, given by its index in the layout. A node's *weight* is its bytes.

use super::CountBalancer as _;
use super::replicas::WorkingLayout;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::BTreeSet;

/// Two nodes hold even bytes if they differ by at most this share of the mean.
const BYTES_TOLERANCE_PERCENT: u64 = 10;
/// Two nodes also hold even bytes if they differ by at most this many.
const BYTES_TOLERANCE_MIN: u64 = 8_000_000;

/// The most bytes that an exchange may copy for each byte by which it narrows the gap between two
/// nodes.
const COPIED_PER_GAIN_MAX: u64 = 5;

/// The item whose replica leaves the heavier node, and the item whose replica comes back, if any.
type Exchange = (usize, Option<usize>);

impl WorkingLayout<'_> {
    /// Exchanges replicas until the nodes' bytes are even, no exchange helps, or `search_budget`,
    /// the number of replicas that may be examined, is used up. `held` has each node's items.
    pub(super) fn even_bytes(&mut self) {
        let sum: u64 = self.nodes.iter().filter_map(|id| self.bytes.get(id)).sum();
        let mean = sum / self.nodes.len().max(1) as u64;
        let tolerance = (mean / 100 * BYTES_TOLERANCE_PERCENT).max(BYTES_TOLERANCE_MIN);
        let mut blocked = BTreeSet::new();
        while self.search_budget > 0
            && let Some((heavy, light)) = self.widest_gap(tolerance, &blocked)
        {
            let examined = self.held.total(heavy) + self.held.total(light);
            let cost = examined + self.held.by_topic.len() + self.nodes.len();
            self.search_budget = self.search_budget.saturating_sub(cost);
            let Some((large, small)) = self.best_exchange(heavy, light) else {
                blocked.insert((heavy, light));
                continue;
            };
            self.move_replica(large, heavy, light);
            if let Some(small) = small {
                self.move_replica(small, light, heavy);
            }
        }
    }

    /// The heaviest node and the lightest partner for it whose weights differ by more than
    /// `tolerance`. It skips the `blocked` pairs, for which no exchange was found.
    fn widest_gap(
        &self,
        tolerance: u64,
        blocked: &BTreeSet<(NodeId, NodeId)>,
    ) -> Option<(NodeId, NodeId)> {
        let mut order: Vec<_> = self.nodes.iter().map(|id| (self.weight(*id), *id)).collect();
        order.sort_unstable();
        order.iter().rev().find_map(|&(high, heavy)| {
            let lighter = order.iter().take_while(|(low, _)| low + tolerance < high);
            lighter.map(|&(_, light)| (heavy, light)).find(|pair| !blocked.contains(pair))
        })
    }

    /// The items whose replica on `from` may move to `to`.
    fn movable(&self, from: NodeId, to: NodeId) -> impl Iterator<Item = usize> {
        let held = self.held.by_topic.iter().filter_map(move |topic| topic.get(&from)).flatten();
        held.copied().filter(move |item| self.can_move(*item, from, to))
    }

    /// The exchange that best narrows the gap between two nodes, for the bytes that it copies.
    fn best_exchange(&self, heavy: NodeId, light: NodeId) -> Option<Exchange> {
        let gap = self.weight(heavy) - self.weight(light);
        let size = |item: usize| self.items[item].bytes;
        // An exchange must keep each topic evenly spread over the nodes. So two replicas may be
        // exchanged only if they share a group. The group `Some(topic)` has the replicas of one
        // topic, whose exchange changes no count. The group `None` has the replicas, of any topic,
        // whose move alone keeps their topic evenly spread.
        let groups = |item: usize, from, to| {
            let topic = self.items[item].topic;
            [Some(topic)]
                .into_iter()
                .chain(self.held.topic_stays_even(topic, from, to).then_some(None))
        };
        let returning: BTreeSet<(Option<usize>, u64, usize)> = (self.movable(light, heavy))
            .flat_map(|item| groups(item, light, heavy).map(move |group| (group, size(item), item)))
            .collect_tree();
        let mut exchanges: Vec<Exchange> = Vec::new();
        for large in self.movable(heavy, light) {
            for group in groups(large, heavy, light) {
                let ideal = (group, size(large).saturating_sub(gap / 2), 0);
                let nearest =
                    [returning.range(..ideal).next_back(), returning.range(ideal..).next()];
                let nearest = nearest.into_iter().flatten().filter(|entry| entry.0 == group);
                exchanges.extend(nearest.map(|entry| (large, Some(entry.2))));
                if group.is_none() && self.held.stays_even(None, heavy, light) {
                    exchanges.push((large, None));
                }
            }
        }
        let rated = exchanges.into_iter().filter_map(|(large, small)| {
            let back = small.map_or(0, size);
            let net = size(large).checked_sub(back)?;
            let gain = gap.checked_sub(gap.abs_diff(2 * net)).filter(|gain| *gain > 0)?;
            let copied = size(large) + back;
            let score = (gain * COPIED_PER_GAIN_MAX).checked_sub(copied)?;
            Some((score, (large, small)))
        });
        rated.max().map(|(_, exchange)| exchange)
    }
}
