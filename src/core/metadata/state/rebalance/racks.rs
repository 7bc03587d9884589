//! The racks of a cluster, and whether a partition's replicas use them well.

mod findings;

use super::super::State;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;

pub use findings::rack_findings;

/// The registered nodes by rack, whether they run or not.
#[derive(Debug, Default)]
pub(super) struct Racks<'a> {
    /// The nodes of each rack, by the rack's name.
    members: BTreeMap<&'a str, Vec<NodeId>>,
    rack_of: BTreeMap<NodeId, &'a str>,
    /// The nodes that have no rack and are not dead.
    unassigned: Vec<NodeId>,
}

impl<'a> Racks<'a> {
    pub(super) fn of(state: &'a State) -> Self {
        let mut racks = Self::default();
        for broker in state.brokers() {
            match broker.rack.as_deref() {
                Some(rack) => {
                    racks.members.entry(rack).or_default().push(broker.id);
                    racks.rack_of.insert(broker.id, rack);
                }
                None if state.is_dead(broker.id) => {}
                None => racks.unassigned.push(broker.id),
            }
        }
        racks
    }

    /// Whether replicas may be spread over racks, which needs several racks and a rack on every
    /// node. Without the second condition, while racks are being added node by node, the first node
    /// that names a rack would look like a rack of its own and get a replica of every partition.
    pub(super) fn can_spread(&self) -> bool {
        self.members.len() > 1 && self.unassigned.is_empty()
    }

    /// Whether moving one of a partition's `replicas` to another rack would spread them better.
    pub(super) fn is_misplaced(&self, replicas: &[NodeId]) -> bool {
        self.improvements(replicas).next().is_some()
    }

    /// The moves of one replica, from one node to another, that spread `replicas` better.
    pub(super) fn improvements(
        &self,
        replicas: &[NodeId],
    ) -> impl Iterator<Item = (NodeId, NodeId)> {
        let count_in_rack =
            replicas.iter().map(move |id| (*id, self.count_in_rack_of(replicas, *id)));
        count_in_rack.filter(|(_, count_in_rack)| *count_in_rack > 1).flat_map(
            move |(from, count_in_rack)| {
                let emptier = self.members.iter().filter(move |(rack, _)| {
                    self.count_in_rack(replicas, rack) + 1 < count_in_rack
                });
                let nodes = emptier.flat_map(|(_, nodes)| nodes.iter().copied());
                nodes.filter(move |to| !replicas.contains(to)).map(move |to| (from, to))
            },
        )
    }

    /// How many of the replicas are in the rack of `node`. Zero if it has none.
    fn count_in_rack_of(&self, replicas: &[NodeId], node: NodeId) -> usize {
        self.rack_of.get(&node).map_or(0, |rack| self.count_in_rack(replicas, rack))
    }

    fn count_in_rack(&self, replicas: &[NodeId], rack: &str) -> usize {
        replicas.iter().filter(|id| self.rack_of.get(*id).copied() == Some(rack)).count()
    }
}
