//! What a restore point records about one partition (decision 082). A restore point is a consistent
//! state of the cluster's topics that is saved in an object store (the bucket).
//!
//! These types are stored in the catalog of restore points and sent between nodes, so the names and
//! the order of their fields must not change.

use super::tier::Pointer;
use super::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};

/// The topic in which pipelines (Purlin's connectors) store how far they have got. Restore points
/// include it, unless it opts out.
pub const PIPELINES_TOPIC: &str = "_purlin_connect";

/// A pipeline's consumer group is named by this prefix and the pipeline's name.
pub const PIPELINE_GROUP_PREFIX: &str = "purlin-connect-";

/// A partition's offsets, as its leader read them at a moment when no transaction was committing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetSnapshot {
    /// The log start offset.
    pub start: Offset,
    /// The first record of a transaction that is open, or else the end.
    pub stable: Offset,
    pub end: Offset,
}

/// A copy, in the bucket, of a partition's records that are not in tiered storage. Each restore
/// point extends the copy, until a new copy replaces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The location of the manifest that lists the copy's objects. The pointer's `cluster` field
    /// holds a random id of this snapshot instead of a cluster's id.
    pub pointer: Pointer,
    /// When the copy was first written. Extending it does not change this time.
    pub begun: TimestampMs,
}

/// One partition's entry in a restore point, once its records are in the bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The partition's offsets at the restore point.
    pub cut: OffsetSnapshot,
    /// The copied records. For a tiered partition, they are only those from the stable offset on.
    pub snapshot: Option<Snapshot>,
    /// Whether the log has lost records that the previous snapshot held. That snapshot may then be
    /// the only copy of those records.
    #[serde(default)]
    pub follows_loss: bool,
}
