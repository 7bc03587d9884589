//! Nodes that returned with committed entries which the cluster has lost (decision 021).
//!
//! Invariant: such a node never registers again, so its logs are never truncated to match the
//! cluster's. Only its removal ends the record.

use super::model::State;
use super::response::{Refusal, RefusalKind};
use purlin_base::types::NodeId;

/// Records a node's own report that it has diverged.
pub(super) fn note(state: &mut State, id: NodeId) {
    if state.node(id).is_some_and(|node| !node.removed) {
        state.diverged.insert(id);
    }
}

pub(super) fn refuse_registration(state: &State, id: NodeId) -> Result<(), Refusal> {
    match state.diverged.contains(&id) {
        true => Err(Refusal::new(RefusalKind::PolicyViolation, divergence_advice(&[id]))),
        false => Ok(()),
    }
}

impl State {
    /// The nodes that hold a history which this one has lost.
    pub fn diverged_nodes(&self) -> Vec<NodeId> {
        self.diverged.iter().copied().collect()
    }
}

/// What has happened if these nodes have diverged, and what to do.
pub fn divergence_advice(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(|id| format!("node {id}")).collect();
    format!(
        "committed changes were lost in a rollback, and the only copy of their records is on {}; \
             keep the data directory, run `purlin log export --missing --data-dir DIR -b \
             RUNNING_NODE` there, and then replace the node: see \"A forked history\" in docs/operating/RECOVERY.md",
        nodes.join(" and ")
    )
}
