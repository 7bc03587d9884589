//! What the cluster has decided about its bucket in the object store (decision 081).
//!
//! The bucket can be ahead of metadata that was rolled back. So claims and restore points are
//! recorded here before they are written there. The state is stored, so the order of fields and
//! variants is a format.

mod change;

pub(super) use change::note_deleted;
pub use change::{Adoption, Change, Comparison, apply, catch_up};

use purlin_base::types::{ClusterId, NodeId, TimestampMs, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The decisions that outlast a controller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BucketState {
    /// See [`super::migration`].
    pub(super) has_grace_by_default: bool,
    /// Stands in for the cluster id in the bucket, after this copy has left its original.
    prefix: Option<ClusterId>,
    /// Whether this copy has left its original. Unlike `prefix`, it outlasts a forced recovery.
    has_left: bool,
    /// The latest claims that this history may have written, oldest first.
    claims: Vec<u64>,
    deleted: BTreeMap<TopicId, DeletedTier>,
    /// The id of the latest restore point that this history may have written.
    point: u64,
    /// The nodes that cannot use the bucket, although another could.
    cut_off: BTreeSet<NodeId>,
}

/// A deleted topic whose objects may still exist.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeletedTier {
    pub name: TopicName,
    pub deletes_attached: bool,
    /// The start of its grace period. The command that deletes a topic has no time.
    pub since: Option<TimestampMs>,
}

impl BucketState {
    pub fn prefix(&self, cluster: ClusterId) -> ClusterId {
        self.prefix.unwrap_or(cluster)
    }

    /// Whether the objects outside its prefix belong to a cluster that lives on.
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    pub fn made(&self, claim: u64) -> bool {
        self.claims.contains(&claim)
    }

    pub fn point(&self) -> u64 {
        self.point
    }

    pub fn is_cut_off(&self, node: NodeId) -> bool {
        self.cut_off.contains(&node)
    }

    pub(super) fn has_cut_off_nodes(&self) -> bool {
        !self.cut_off.is_empty()
    }

    pub fn deleted(&self) -> &BTreeMap<TopicId, DeletedTier> {
        &self.deleted
    }

    /// The state under another prefix, where nothing is written yet.
    pub(super) fn moved(&self, prefix: Option<ClusterId>) -> Self {
        let has_left = self.has_left || prefix.is_some();
        Self {
            prefix,
            has_left,
            has_grace_by_default: self.has_grace_by_default,
            ..Self::default()
        }
    }
}
