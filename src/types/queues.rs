//! The figures of share groups, as their partitions' leaders see them.

use super::NodeId;
use serde::{Deserialize, Serialize};

/// One group's progress through one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueFigures {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) leader: NodeId,
    pub(crate) start_offset: i64,
    /// Unfinished offsets below the high watermark, including the next three kinds.
    pub(crate) backlog: u64,
    pub(crate) in_flight: u64,
    pub(crate) backing_off: u64,
    pub(crate) dead_letters_waiting: u64,
    /// By the timestamp of the batch that has the oldest unfinished record.
    pub(crate) oldest_age_ms: Option<u64>,
    /// This and the next two count since the leader loaded the share-partition.
    pub(crate) accepted: u64,
    pub(crate) redeliveries: u64,
    pub(crate) dead_letters: u64,
    /// Why dead letters wait.
    pub(crate) problem: Option<String>,
}

/// The figures of all leaders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterQueues {
    pub(crate) partitions: Vec<QueueFigures>,
    /// Nodes whose figures are missing.
    pub(crate) unreachable: Vec<NodeId>,
}
