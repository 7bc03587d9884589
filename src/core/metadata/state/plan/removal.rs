//! Plans how a node gives up its replicas, or finds what prevents that.
//!
//! Invariant: a plan lowers a partition's replication factor only if the partition has a replica on
//! every node. If a node that should take over the replica is down or drained, the plan fails
//! instead of lowering the factor.
//!
//! A `Layout` lists the cluster's brokers and partitions. A node is *drained* if an operator has
//! asked to keep leaders and new replicas away from it.

use super::super::command::Reassignment;
use super::super::response::{Refusal, RefusalKind};
use super::{ClusterLoad, Layout, LayoutBroker, LayoutPartition, placement_rank};
use purlin_admin_api::rebalance::DiskWeight;
use purlin_base::ordered::Tree;
use purlin_base::types::NodeId;
use std::collections::BTreeSet;

/// Why a node cannot give up its replicas. The variants sort in the order in which to resolve them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemovalBlocker {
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

impl RemovalBlocker {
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

/// Plans the reassignments that move all replicas off `node`. It is as
/// [`plan_removal`](super::plan_removal), but `weights` makes each broker's load relative to its
/// disk. `may_lower` says whether a topic with a replica on every node may lose one.
pub fn plan(
    layout: &Layout,
    weights: &[DiskWeight],
    node: NodeId,
    may_lower: &dyn Fn(&str) -> bool,
) -> Result<Vec<Reassignment>, BTreeSet<RemovalBlocker>> {
    let Some(leaving) = layout.broker(node) else {
        return Err(Tree::of([RemovalBlocker::Unknown]));
    };
    if !layout.brokers.iter().any(|broker| broker.id != node && broker.active) {
        return Err(Tree::of([RemovalBlocker::Alone]));
    }
    let mut load = ClusterLoad::of(layout, weights);
    let mut plan = Vec::new();
    let mut blockers = BTreeSet::new();
    for partition in layout.partitions.iter().filter(|partition| partition.replicas.contains(&node))
    {
        match target(layout, &load, partition, leaving, may_lower(&partition.topic)) {
            Ok(replicas) => {
                load.subtract(&partition.topic, &partition.replicas);
                load.add(&partition.topic, &replicas);
                let topic = partition.topic.clone();
                let partition = partition.partition;
                plan.push(Reassignment { topic, partition, replicas: Some(replicas) });
            }
            Err(blocker) => {
                blockers.insert(blocker);
            }
        }
    }
    if blockers.is_empty() { Ok(plan) } else { Err(blockers) }
}

/// The partition's replicas once `leaving` has left.
fn target(
    layout: &Layout,
    load: &ClusterLoad<'_>,
    partition: &LayoutPartition,
    leaving: &LayoutBroker,
    may_lower: bool,
) -> Result<Vec<NodeId>, RemovalBlocker> {
    let LayoutPartition { topic, replicas, isr, leader, .. } = partition;
    if leader.is_none_or(|leader| leader == leaving.id && !leaving.active) {
        return Err(RemovalBlocker::NoSource(topic.clone()));
    }
    let remaining: Vec<NodeId> = replicas.iter().copied().filter(|id| *id != leaving.id).collect();
    let free = layout.brokers.iter().filter(|broker| !replicas.contains(&broker.id));
    if let Some(best) =
        free.min_by_key(|broker| placement_rank(broker, topic, &remaining, layout, load))
    {
        if !best.active || best.draining {
            return Err(RemovalBlocker::Unavailable(best.id, topic.clone()));
        }
        return Ok(replicas
            .iter()
            .map(|id| if *id == leaving.id { best.id } else { *id })
            .collect());
    }
    // Every node already has a replica, so the leaving one can only be dropped. If the leaving
    // replica is in sync, a remaining replica that is down blocks the plan, because the controller
    // would wait for the down replica to catch up.
    let down =
        layout.brokers.iter().find(|broker| !broker.active && remaining.contains(&broker.id));
    match down {
        Some(down) if isr.contains(&leaving.id) => {
            Err(RemovalBlocker::Unavailable(down.id, topic.clone()))
        }
        _ if may_lower => Ok(remaining),
        _ => Err(RemovalBlocker::TooFewNodes(topic.clone())),
    }
}
