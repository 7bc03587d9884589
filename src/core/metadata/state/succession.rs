//! Handles a node that joins at the rpc address of a fenced node. It is taken to be the same
//! machine or pod, with an empty disk.
//!
//! The new node is the *successor*, and the old one its *predecessor*. The predecessor counts as
//! dead at once, so its replicas and its vote move to other nodes. The predecessor stays assigned
//! to each partition until the replica that replaces it is in sync, so if the predecessor is not
//! really dead, the only cost is needless copying.

use super::model::{Partition, State};
use super::node_registry::Node;
use purlin_base::types::NodeId;

/// Whether `old` has the same rpc address as `new`, joined earlier, and has not been removed.
fn precedes(old: &Node, new: &Node) -> bool {
    old.rpc == new.rpc && !old.removed && (old.admitted_at, old.id) < (new.admitted_at, new.id)
}

/// The active node that has replaced this fenced one at its address.
pub(super) fn successor(state: &State, id: NodeId) -> Option<NodeId> {
    let old = state.node(id).filter(|_| state.broker(id).is_some_and(|broker| broker.fenced))?;
    let mut running = state.brokers().filter(|broker| broker.is_active());
    let is_successor = |id| state.node(id).is_some_and(|new| precedes(old, new));
    running.find(|broker| is_successor(broker.id)).map(|broker| broker.id)
}

fn predecessors(state: &State, id: NodeId) -> impl Iterator<Item = NodeId> {
    let new = state.node(id);
    state.nodes().filter(move |old| new.is_some_and(|new| precedes(old, new))).map(|old| old.id)
}

fn partitions(state: &State) -> impl Iterator<Item = &Partition> {
    state.topics().flat_map(|topic| topic.partitions()).map(|(_, partition)| partition)
}

/// Whether this node is active and in the ISR of all its partitions, and its predecessors hold no
/// vote or replica any more. Partitions without a leader do not count, because nobody can catch up
/// with them. Nor do replicas that a reassignment is still adding.
pub fn is_in_sync(state: &State, voters: &[NodeId], id: NodeId) -> bool {
    let predecessors: Vec<NodeId> = predecessors(state, id).collect();
    let is_lacking = |partition: &Partition| {
        let lags = !partition.isr.contains(&id) && !partition.adding.contains(&id);
        partition
            .replicas
            .iter()
            .any(|replica| predecessors.contains(replica) || (*replica == id && lags))
    };
    state.is_active(id)
        && !voters.iter().any(|voter| predecessors.contains(voter))
        && !partitions(state).any(|partition| partition.leader.is_some() && is_lacking(partition))
}

/// The predecessors of a node that were replaced, and hold neither a vote nor a replica any more.
pub fn retired(state: &State, voters: &[NodeId], id: NodeId) -> Vec<NodeId> {
    let is_retired = |old: &NodeId| {
        (state.is_dead(*old) || state.broker(*old).is_none())
            && !voters.contains(old)
            && !partitions(state).any(|partition| partition.replicas.contains(old))
    };
    predecessors(state, id).filter(is_retired).collect()
}
