//! Tracks *diverged* nodes: those that returned with committed Raft entries which the rest of the
//! cluster has lost in a rollback (decision 021).
//!
//! Invariant: such a node never registers again, so its logs are never truncated to match the
//! cluster's. It stays listed as diverged until it is removed from the cluster.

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
    /// The nodes that hold committed entries which this cluster has lost.
    pub fn diverged_nodes(&self) -> Vec<NodeId> {
        self.diverged.iter().copied().collect()
    }
}

/// The message that tells an operator what the divergence of these nodes means, and what to do.
pub fn divergence_advice(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(|id| format!("node {id}")).collect();
    format!(
        "committed changes were lost in a rollback, and the only copy of their records is on {}; \
             keep the data directory, run `purlin log export --missing --data-dir DIR -b \
             RUNNING_NODE` there, and then replace the node: see \"A forked history\" in docs/operating/RECOVERY.md",
        nodes.join(" and ")
    )
}
