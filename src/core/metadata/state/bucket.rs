//! What the cluster has decided about its bucket in the object store (decision 081).
//!
//! A *claim* is a number that a cluster writes to the bucket to mark itself as the writer. A
//! *history* is the sequence of metadata changes that this cluster has committed.
//!
//! If the metadata is rolled back, the bucket can hold writes that the metadata no longer knows. To
//! detect that, claims and restore points are recorded here before they are written to the bucket.
//! A claim or point that is in the bucket but not recorded here therefore comes from another
//! history. The state is stored, so the order of fields and variants must not change.

mod change;

pub(super) use change::note_deleted;
pub use change::{Adoption, Change, Comparison, apply, catch_up};

use purlin_base::types::{ClusterId, NodeId, TimestampMs, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The replicated state of the bucket, which survives a change of controller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BucketState {
    /// Whether objects of deleted data stay in the bucket for a grace period by default. The
    /// `migration` module sets it.
    pub(super) has_grace_by_default: bool,
    /// The key prefix that replaces the cluster id, once a copy of a cluster has separated from the
    /// original.
    prefix: Option<ClusterId>,
    /// Whether this cluster is a copy that has separated from its original. Unlike `prefix`, it
    /// outlasts a forced recovery.
    has_left: bool,
    /// The latest claims that this history may have written, oldest first.
    claims: Vec<u64>,
    /// The deleted topics whose objects may still be in the bucket.
    deleted: BTreeMap<TopicId, DeletedTier>,
    /// The id of the latest restore point, a saved state to restore the cluster from, that this
    /// history may have written.
    point: u64,
    /// The nodes that cannot use the bucket, although another node can.
    cut_off: BTreeSet<NodeId>,
}

/// A deleted topic whose objects may still exist.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeletedTier {
    pub name: TopicName,
    /// Whether the objects that a restore attached from another cluster are deleted too
    /// (`purlin.remote.delete.attached`).
    pub deletes_attached: bool,
    /// The start of the grace period for which its objects are kept. It is `None` until a later
    /// command sets it, because the command that deletes a topic carries no time.
    pub since: Option<TimestampMs>,
}

impl BucketState {
    /// The prefix of this cluster's keys in the bucket, which is its id unless it has separated
    /// from an original.
    pub fn prefix(&self, cluster: ClusterId) -> ClusterId {
        self.prefix.unwrap_or(cluster)
    }

    /// Whether the objects outside its prefix belong to the original cluster, which still runs.
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    /// Whether this cluster may have written this claim.
    pub fn has_claim(&self, claim: u64) -> bool {
        self.claims.contains(&claim)
    }

    /// The id of the latest restore point that this cluster may have written.
    pub fn point(&self) -> u64 {
        self.point
    }

    /// Whether the node cannot use the bucket, although another node can.
    pub fn is_cut_off(&self, node: NodeId) -> bool {
        self.cut_off.contains(&node)
    }

    pub(super) fn has_cut_off_nodes(&self) -> bool {
        !self.cut_off.is_empty()
    }

    /// The deleted topics whose objects may still be in the bucket.
    pub fn deleted(&self) -> &BTreeMap<TopicId, DeletedTier> {
        &self.deleted
    }

    /// The state under another prefix, where nothing is written yet.
    pub(super) fn with_prefix(&self, prefix: Option<ClusterId>) -> Self {
        let has_left = self.has_left || prefix.is_some();
        Self {
            prefix,
            has_left,
            has_grace_by_default: self.has_grace_by_default,
            ..Self::default()
        }
    }
}
