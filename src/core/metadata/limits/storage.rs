//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Replicas on one node. Applying a reassignment checks it, so a change needs a metadata version.
pub(crate) const NODE_PARTITIONS_MAX: usize = 100_000;

/// Claims of the bucket that count as this cluster's. A delayed write can bring back an earlier one.
pub(crate) const BUCKET_CLAIMS_KEPT: usize = 512;

/// Deleted topics whose objects wait for their removal. Those of any further topic stay.
pub(crate) const DELETED_TIERS_MAX: usize = 10_000;
