//! The figures of share groups, as their partitions' leaders see them.

use super::NodeId;
use serde::{Deserialize, Serialize};

/// One group's progress through one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueFigures {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub leader: NodeId,
    pub start_offset: i64,
    /// Unfinished offsets below the high watermark, including the next three kinds.
    pub backlog: u64,
    pub in_flight: u64,
    pub backing_off: u64,
    pub dead_letters_waiting: u64,
    /// By the timestamp of the batch that has the oldest unfinished record.
    pub oldest_age_ms: Option<u64>,
    /// This and the next two count since the leader loaded the share-partition.
    pub accepted: u64,
    pub redeliveries: u64,
    pub dead_letters: u64,
    /// Why dead letters wait.
    pub problem: Option<String>,
}

/// The figures of all leaders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterQueues {
    pub partitions: Vec<QueueFigures>,
    /// Nodes whose figures are missing.
    pub unreachable: Vec<NodeId>,
}
