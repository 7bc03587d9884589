//! A partition's part in a restore point (decision 082). It is stored in the catalog and travels
//! between nodes, so the names and the order of fields are formats.

use super::tier::Pointer;
use super::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};

/// The topic with the positions of pipelines. Restore points include it, unless it opts out.
pub const PIPELINES_TOPIC: &str = "_purlin_connect";

/// A pipeline's consumer group is named by this prefix and the pipeline's name.
pub const PIPELINE_GROUP_PREFIX: &str = "purlin-connect-";

/// A leader's offsets while no transaction is committing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetSnapshot {
    pub start: Offset,
    /// The first record of a transaction that is open, or else the end.
    pub stable: Offset,
    pub end: Offset,
}

/// A copy in the bucket of records that the remote tier lacks. It grows with each restore point,
/// until a new one replaces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The copy's manifest. The pointer's `cluster` is the snapshot's own random id.
    pub pointer: Pointer,
    pub begun: TimestampMs,
}

/// A snapshot of offsets whose records are in the bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The partition's offsets at the restore point.
    pub cut: OffsetSnapshot,
    /// The copied records. For a tiered partition, they are only those from the stable offset on.
    pub snapshot: Option<Snapshot>,
    /// Whether the log has lost records that the previous snapshot held.
    #[serde(default)]
    pub follows_loss: bool,
}
