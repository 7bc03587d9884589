//! Node identity: admitting a data directory as a node, and removing a node for good.
//!
//! Invariant: a node id belongs to one data directory from its admission on, and never to another.
//! So a machine that returns with an empty disk is a new node. Two processes cannot be the same
//! node unless they share a directory, which its lock forbids.

use super::command::{AdmitNode, UnregisterBroker};
use super::configs::ConfigResource;
use super::delta::Delta;
use super::model::State;
use super::node_registry::Node;
use super::response::{Refusal, RefusalKind};
use crate::limits::METADATA_NODES_EVER_MAX;
use purlin_base::limits::METADATA_BROKERS_MAX;
use purlin_base::types::{DirectoryId, NodeId};

/// Gives a directory its node id: the one that it has, the one that it requests, or the next.
pub(super) fn admit(
    state: &mut State,
    command: AdmitNode,
    delta: &mut Delta,
) -> Result<NodeId, Refusal> {
    let AdmitNode { directory, wanted, rpc, now } = command;
    if directory.is_zero() {
        return refuse(RefusalKind::InvalidRequest, "the data directory has no id".to_owned());
    }
    if let Some(existing) = state.nodes.by_directory(directory) {
        let id = check_readmission(existing, wanted)?;
        update_rpc_address(state, id, &rpc, delta);
        return Ok(id);
    }
    let present = state.nodes().filter(|node| !node.removed).count();
    if present >= METADATA_BROKERS_MAX {
        return refuse(
            RefusalKind::PolicyViolation,
            format!("the cluster has {METADATA_BROKERS_MAX} nodes; no more are supported"),
        );
    }
    if state.nodes.len() >= METADATA_NODES_EVER_MAX {
        return refuse(
            RefusalKind::PolicyViolation,
            format!("{METADATA_NODES_EVER_MAX} node ids have been given out; there are no more"),
        );
    }
    let id = match wanted {
        Some(id) => check_requested_id(state, id)?,
        None => state.nodes.next_id(),
    };
    let node = Node { id, directory, rpc, admitted_at: now, removed: false };
    state.nodes.insert(node);
    delta.nodes.insert(id);
    Ok(id)
}

/// Records a node's rpc address. The latest admission or registration decides it.
pub(super) fn update_rpc_address(state: &mut State, id: NodeId, rpc: &str, delta: &mut Delta) {
    let Some(node) = state.node(id).filter(|node| node.rpc != rpc) else { return };
    let moved = Node { rpc: rpc.to_owned(), ..Node::clone(node) };
    state.nodes.update(moved);
    delta.nodes.insert(id);
}

fn refuse<T>(kind: RefusalKind, message: String) -> Result<T, Refusal> {
    Err(Refusal::new(kind, message))
}

/// Returns the id of a directory that was admitted before. Fails if its node was removed, or if it
/// asks for another id.
fn check_readmission(node: &Node, wanted: Option<NodeId>) -> Result<NodeId, Refusal> {
    let id = node.id;
    if node.removed {
        return Err(removal_refusal(id));
    }
    match wanted {
        Some(wanted) if wanted != id => refuse(
            RefusalKind::InvalidRequest,
            format!(
                "this data directory is node {id}, and cannot become node {wanted}: leave out \
                 --node-id, or join with an empty directory"
            ),
        ),
        _ => Ok(id),
    }
}

fn check_requested_id(state: &State, id: NodeId) -> Result<NodeId, Refusal> {
    if id.0 < 0 {
        return refuse(RefusalKind::InvalidRequest, format!("node id {id} is negative"));
    }
    match state.node(id) {
        None => Ok(id),
        Some(node) if node.removed => refuse(
            RefusalKind::DuplicateBroker,
            format!(
                "node id {id} belonged to a node that was removed, and is not given out again: \
                 leave out --node-id to get a free one"
            ),
        ),
        Some(node) => refuse(
            RefusalKind::DuplicateBroker,
            format!(
                "node id {id} belongs to another data directory ({}, at {}): leave out --node-id \
                 to get a free one; if that node is gone for good, take it out with `purlin node \
                 remove {id}`",
                node.directory, node.rpc
            ),
        ),
    }
}

/// The words by which `Refusal::is_removal` recognises the refusal of a removed node. On the wire
/// that refusal has the same kind as that of an unknown node, so every release must keep these
/// words.
const REMOVAL_PHRASE: &str = "was removed from this cluster";

impl Refusal {
    /// Whether it says that the node was removed from the cluster.
    pub fn is_removal(&self) -> bool {
        self.kind == RefusalKind::BrokerNotRegistered && self.message.contains(REMOVAL_PHRASE)
    }
}

fn removal_refusal(id: NodeId) -> Refusal {
    Refusal::new(
        RefusalKind::BrokerNotRegistered,
        format!(
            "node {id} {REMOVAL_PHRASE}, and its data directory cannot come back: \
             join with an empty one"
        ),
    )
}

/// Checks that a node with these directories may register under this id.
pub(super) fn check_admitted(
    state: &State,
    id: NodeId,
    directories: &[DirectoryId],
) -> Result<(), Refusal> {
    match state.node(id) {
        None => refuse(
            RefusalKind::BrokerNotRegistered,
            format!("node id {id} was never given out: the node has to join the cluster first"),
        ),
        Some(node) if node.removed => Err(removal_refusal(id)),
        Some(node) if !directories.contains(&node.directory) => refuse(
            RefusalKind::DuplicateBroker,
            format!(
                "node id {id} belongs to data directory {}, and this is another one: join with an \
                 empty directory and without --node-id",
                node.directory
            ),
        ),
        Some(_) => Ok(()),
    }
}

/// Removes a node for good. It must hold no replicas, and must not be the last active broker.
pub(super) fn unregister(
    state: &mut State,
    command: &UnregisterBroker,
    delta: &mut Delta,
) -> Result<(), Refusal> {
    let id = command.node_id;
    let Some(node) = state.node(id).filter(|node| !node.removed) else {
        return refuse(
            RefusalKind::BrokerNotRegistered,
            format!("there is no node {id}; `purlin node list` shows those there are"),
        );
    };
    let node = Node { removed: true, ..Node::clone(node) };
    let replica_count: usize = (state.topics())
        .map(|topic| {
            topic.partitions().filter(|(_, partition)| partition.replicas.contains(&id)).count()
        })
        .sum();
    if replica_count > 0 {
        return refuse(
            RefusalKind::PolicyViolation,
            format!(
                "node {id} still holds replicas of {replica_count} partitions: `purlin node remove {id}` \
                 moves them away first"
            ),
        );
    }
    let has_other_active = state.brokers().any(|broker| broker.id != id && broker.is_active());
    if state.is_active(id) && !has_other_active {
        return refuse(
            RefusalKind::PolicyViolation,
            format!("node {id} is the only one that is active; without it there is no cluster"),
        );
    }
    state.nodes.update(node);
    delta.nodes.insert(id);
    if state.brokers.remove_mut(&id) {
        // `served` has the epoch of each broker's latest registration that was unfenced.
        state.served.remove_mut(&id);
        delta.brokers.insert(id);
    }
    super::rebalance::forget(state, id);
    // `diverged` lists the nodes that returned with committed entries which the cluster has lost.
    state.diverged.remove(&id);
    let configs = ConfigResource::Broker(id);
    if state.configs.remove_mut(&configs) {
        delta.configs.insert(configs);
    }
    Ok(())
}
