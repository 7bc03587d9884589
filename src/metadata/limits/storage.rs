//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Replicas on one node. Applying a reassignment checks it, so a change needs a metadata version.
pub(crate) const NODE_PARTITIONS_MAX: usize = 100_000;
