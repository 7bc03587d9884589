//! A partition's replicas as the metadata last listed them, whatever this replica's role.

use purlin_base::types::NodeId;
use std::collections::BTreeSet;

/// The ISR, the eligible leader replicas (the ELR, KIP-966) and the number of replicas. All are
/// empty until the first assignment.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    isr: BTreeSet<NodeId>,
    elr: BTreeSet<NodeId>,
    count: usize,
}

impl Replicas {
    pub(super) fn new(isr: BTreeSet<NodeId>, elr: BTreeSet<NodeId>, count: usize) -> Self {
        Self { isr, elr, count }
    }

    pub(super) fn elr(&self) -> &BTreeSet<NodeId> {
        &self.elr
    }

    pub(super) fn is_in_sync(&self, node: NodeId) -> bool {
        self.isr.contains(&node)
    }

    /// Whether `node` is in the ISR or the ELR, and so has every committed record.
    pub(super) fn is_electable(&self, node: NodeId) -> bool {
        self.is_in_sync(node) || self.elr.contains(&node)
    }

    /// Whether the partition has more than one replica.
    pub(super) fn has_multiple(&self) -> bool {
        self.count > 1
    }

    pub(super) fn are_all_in_sync(&self) -> bool {
        self.isr.len() == self.count
    }

    /// Whether another replica has a copy of the log. Returns `None` if there are several replicas
    /// but at most one is in sync, in which case the caller keeps its previous answer.
    pub(super) fn has_peers(&self) -> Option<bool> {
        (self.count == 1 || self.isr.len() > 1).then_some(self.has_multiple())
    }

    /// Whether the ISR would still meet its minimum without `node`.
    pub(super) fn has_min_isr_without(&self, node: NodeId, min_insync_replicas: usize) -> bool {
        !self.is_in_sync(node) || self.isr.len() > min_insync_replicas.min(self.count).max(1)
    }
}
