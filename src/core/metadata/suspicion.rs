//! Remembers the nodes whose connections have just broken. They are *suspected* of having died.
//!
//! Every node sees a killed process's connections close at once, but the controller needs some
//! milliseconds to fence that node and move its partitions. A client that is told the old leader in
//! between might not ask again for a second. Metadata requests are therefore held briefly, to give
//! the controller time to act.
//!
//! A suspicion is only a hint, and expires by itself. No safety rule depends on it.

use crate::limits::METADATA_SUSPICION_MS;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// When each node came under suspicion, in monotonic milliseconds.
#[derive(Debug, Default)]
pub(super) struct SuspectedNodes(Mutex<BTreeMap<NodeId, i64>>);

impl SuspectedNodes {
    /// Records that a connection with this node broke.
    pub(super) fn raise(&self, node: NodeId, now_ms: i64) {
        let mut suspects = self.0.lock();
        suspects.retain(|_, since_ms| is_fresh(*since_ms, now_ms));
        suspects.insert(node, now_ms);
    }

    /// The nodes that are suspected now.
    pub(super) fn of(&self, now_ms: i64) -> BTreeSet<NodeId> {
        let suspects = self.0.lock();
        let fresh = suspects.iter().filter(|(_, since_ms)| is_fresh(**since_ms, now_ms));
        fresh.map(|(node, _)| *node).collect_tree()
    }
}

fn is_fresh(since_ms: i64, now_ms: i64) -> bool {
    now_ms.saturating_sub(since_ms) < METADATA_SUSPICION_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubts_pass_by_themselves() {
        let suspects = SuspectedNodes::default();
        assert!(suspects.of(0).is_empty());
        suspects.raise(NodeId(2), 1_000);
        suspects.raise(NodeId(3), 1_000 + METADATA_SUSPICION_MS - 1);
        assert_eq!(suspects.of(1_000 + METADATA_SUSPICION_MS - 1), [NodeId(2), NodeId(3)].into());
        assert_eq!(suspects.of(1_000 + METADATA_SUSPICION_MS), [NodeId(3)].into());
        suspects.raise(NodeId(2), 10_000);
        assert_eq!(suspects.of(10_000), [NodeId(2)].into());
    }
}
