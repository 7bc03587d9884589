//! The nodes that were ever admitted to the cluster.
//!
//! Invariant: a node id and a data directory map to each other for good, also after a removal.

use purlin_base::types::{DirectoryId, NodeId, TimestampMs};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A data directory that has a node id.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Node {
    /// The id.
    pub id: NodeId,
    /// The directory. No other one ever gets the id.
    pub directory: DirectoryId,
    /// Where other nodes reach it, as `host:port`, from its latest admission or registration.
    pub rpc: String,
    /// When it was admitted.
    pub admitted_at: TimestampMs,
    /// Whether it was removed for good.
    pub removed: bool,
}

/// Every node that was ever admitted, removed ones included.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct NodeRegistry {
    nodes: RedBlackTreeMapSync<NodeId, Arc<Node>>,
    /// The node of each data directory. It is derived from `nodes`.
    directories: RedBlackTreeMapSync<DirectoryId, NodeId>,
}

impl NodeRegistry {
    /// The nodes, by id.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    pub(super) fn len(&self) -> usize {
        self.nodes.size()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    /// The node that was admitted with this data directory.
    pub(super) fn by_directory(&self, directory: DirectoryId) -> Option<&Arc<Node>> {
        self.get(*self.directories.get(&directory)?)
    }

    /// The next id for a node that wants none in particular: one more than the highest ever given
    /// out.
    pub(super) fn next_id(&self) -> NodeId {
        let last = self.nodes.last().map_or(0, |(id, _)| id.0);
        let free = |id: &NodeId| !self.nodes.contains_key(id);
        // After `i32::MAX`, the first unused id will do. The limit on nodes leaves some unused.
        let next = last.checked_add(1).map(NodeId);
        next.or_else(|| (1..=i32::MAX).map(NodeId).find(free)).unwrap_or(NodeId::NONE)
    }

    /// Adds a node whose id and directory are both new.
    pub(super) fn insert(&mut self, node: Node) {
        self.directories.insert_mut(node.directory, node.id);
        self.update(node);
    }

    /// Stores a changed node. Its id and directory must be as before.
    pub(super) fn update(&mut self, node: Node) {
        self.nodes.insert_mut(node.id, Arc::new(node));
    }

    #[cfg(test)]
    pub(super) fn directory_count(&self) -> usize {
        self.directories.size()
    }
}
