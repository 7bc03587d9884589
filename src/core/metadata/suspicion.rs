//! Nodes whose connections just broke.
//!
//! A process that is killed takes its connections with it, and every node sees that at once; the
//! controller needs some milliseconds more to make sure, and to give its partitions to others.
//! Whoever is told in between that it still leads may not ask again for a second.
//!
//! Invariant: a doubt is a hint about clients' patience, and passes by itself: nothing that must
//! be right depends on it.

use crate::limits::METADATA_SUSPICION_MS;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// Who is in doubt since when, in monotonic milliseconds; one entry for each node at most.
#[derive(Debug, Default)]
pub(super) struct SuspectedNodes(Mutex<BTreeMap<NodeId, i64>>);

impl SuspectedNodes {
    /// A connection with this node broke.
    pub(super) fn raise(&self, node: NodeId, now_ms: i64) {
        let mut suspects = self.0.lock();
        suspects.retain(|_, since_ms| is_fresh(*since_ms, now_ms));
        suspects.insert(node, now_ms);
    }

    /// The nodes that are in doubt now.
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
