//! A partition's part in a restore point (decision 082). It is stored in the catalog and travels
//! between nodes, so the names and the order of fields are formats.

use super::tier::Pointer;
use super::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};

/// Holds the positions of pipelines, and is in restore points unless it opts out.
pub const PIPELINES_TOPIC: &str = "_purlin_connect";

/// The name of a pipeline follows this in the name of its consumer group.
pub const PIPELINE_GROUP_PREFIX: &str = "purlin-connect-";

/// A leader's offsets while no transaction is committing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetSnapshot {
    pub start: Offset,
    /// The first record of a transaction that is open, or else the end.
    pub stable: Offset,
    pub end: Offset,
}

/// A copy of records that no tier has. It grows with each point, until a new one replaces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Its `cluster` is the snapshot's own random id.
    pub pointer: Pointer,
    pub begun: TimestampMs,
}

/// A snapshot of offsets whose records are in the bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    pub cut: OffsetSnapshot,
    /// The copied records. For a tiered partition, they are only those from the stable offset on.
    pub snapshot: Option<Snapshot>,
    /// Whether the log has lost records that the previous snapshot held.
    #[serde(default)]
    pub follows_loss: bool,
}
