//! Plans how a node gives up its replicas, or finds what is in the way.
//!
//! Invariant: a partition loses a replica only if it has one on every node. A node that is merely
//! down or drained never lowers a replication factor.

use super::super::command::Reassignment;
use super::super::response::{Refusal, RefusalKind};
use super::{Layout, LayoutBroker, LayoutPartition, Load, rank};
use purlin_admin_api::rebalance::DiskWeight;
use purlin_base::ordered::Tree;
use purlin_base::types::NodeId;
use std::collections::BTreeSet;

/// Why a node cannot give up its replicas. Obstacles sort in the order in which to clear them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The layout has no such node.
    Unknown,
    /// No other node is active.
    Alone,
    /// A partition of this topic has no leader to copy from.
    NoSource(String),
    /// This node is down or drained, and this topic needs a replica on it.
    Unavailable(NodeId, String),
    /// This topic has more replicas than nodes would remain.
    TooFewNodes(String),
}

impl Obstacle {
    pub(super) fn refusal(&self, node: NodeId) -> Refusal {
        let (kind, message) = match self {
            Self::Unknown => {
                (RefusalKind::BrokerNotRegistered, format!("broker {node} is not registered"))
            }
            Self::Alone => (
                RefusalKind::PolicyViolation,
                format!("no broker but {node} is active: there is nowhere to go"),
            ),
            Self::NoSource(topic) => (
                RefusalKind::EligibleLeadersNotAvailable,
                format!("topic '{topic}' has no leader to copy from; start the nodes that hold it"),
            ),
            Self::Unavailable(other, topic) => (
                RefusalKind::InvalidReplicationFactor,
                format!(
                    "topic '{topic}' needs broker {other}; start it, or end its drain or cordon"
                ),
            ),
            Self::TooFewNodes(topic) => (
                RefusalKind::InvalidReplicationFactor,
                format!(
                    "topic '{topic}' has a replica on every broker; add a node, or lower its \
                     replication factor"
                ),
            ),
        };
        Refusal::new(kind, message)
    }
}

/// As [`plan_removal`](super::plan_removal), with the load of each broker relative to its disk.
/// `may_lower` says whether a topic with a replica on every node may lose one.
pub fn plan(
    layout: &Layout,
    weights: &[DiskWeight],
    node: NodeId,
    may_lower: &dyn Fn(&str) -> bool,
) -> Result<Vec<Reassignment>, BTreeSet<Obstacle>> {
    let Some(going) = layout.broker(node) else { return Err(Tree::of([Obstacle::Unknown])) };
    if !layout.brokers.iter().any(|broker| broker.id != node && broker.active) {
        return Err(Tree::of([Obstacle::Alone]));
    }
    let mut load = Load::of(layout, weights);
    let mut plan = Vec::new();
    let mut obstacles = BTreeSet::new();
    for partition in layout.partitions.iter().filter(|one| one.replicas.contains(&node)) {
        match target(layout, &load, partition, going, may_lower(&partition.topic)) {
            Ok(replicas) => {
                load.take(&partition.topic, &partition.replicas);
                load.add(&partition.topic, &replicas);
                let topic = partition.topic.clone();
                let partition = partition.partition;
                plan.push(Reassignment { topic, partition, replicas: Some(replicas) });
            }
            Err(obstacle) => {
                obstacles.insert(obstacle);
            }
        }
    }
    if obstacles.is_empty() { Ok(plan) } else { Err(obstacles) }
}

/// The partition's replicas once `going` has left.
fn target(
    layout: &Layout,
    load: &Load<'_>,
    partition: &LayoutPartition,
    going: &LayoutBroker,
    may_lower: bool,
) -> Result<Vec<NodeId>, Obstacle> {
    let LayoutPartition { topic, replicas, isr, leader, .. } = partition;
    if leader.is_none_or(|leader| leader == going.id && !going.active) {
        return Err(Obstacle::NoSource(topic.clone()));
    }
    let stay: Vec<NodeId> = replicas.iter().copied().filter(|id| *id != going.id).collect();
    let free = layout.brokers.iter().filter(|broker| !replicas.contains(&broker.id));
    if let Some(best) = free.min_by_key(|broker| rank(broker, topic, &stay, layout, load)) {
        if !best.active || best.draining {
            return Err(Obstacle::Unavailable(best.id, topic.clone()));
        }
        return Ok(replicas.iter().map(|id| if *id == going.id { best.id } else { *id }).collect());
    }
    // The controller gives up an in-sync replica only once all that stay are in sync.
    let down = layout.brokers.iter().find(|broker| !broker.active && stay.contains(&broker.id));
    match down {
        Some(down) if isr.contains(&going.id) => Err(Obstacle::Unavailable(down.id, topic.clone())),
        _ if may_lower => Ok(stay),
        _ => Err(Obstacle::TooFewNodes(topic.clone())),
    }
}
