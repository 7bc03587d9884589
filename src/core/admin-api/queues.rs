//! The statistics of share groups, as their partitions' leaders see them. A *job* is a record that
//! a share group delivers. A *dead letter* is a job that the group has given up on, and that is
//! copied to a dead-letter topic.

use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};

/// One group's progress through one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueFigures {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub leader: NodeId,
    /// The share-partition's start offset, below which all records are finished.
    pub start_offset: i64,
    /// The unfinished offsets below the high watermark. They include `in_flight`, `backing_off` and
    /// `dead_letters_waiting`.
    pub backlog: u64,
    /// The records that members have acquired and not yet acknowledged.
    pub in_flight: u64,
    /// The records that wait for a retry.
    pub backing_off: u64,
    /// The records that have yet to be written to the dead-letter topic.
    pub dead_letters_waiting: u64,
    /// The age of the oldest unfinished record, by the timestamp of its batch.
    pub oldest_age_ms: Option<u64>,
    /// The records that members have acknowledged as processed. `accepted`, `redeliveries` and
    /// `dead_letters` count since the leader loaded the share-partition.
    pub accepted: u64,
    pub redeliveries: u64,
    pub dead_letters: u64,
    /// Why dead letters cannot be written at present.
    pub problem: Option<String>,
    /// These statistics are sent separately from the other fields, because release 0.1.1 lacks
    /// them.
    #[serde(skip)]
    pub waits: Waits,
}

/// The records of a share-partition that wait, and those that retention may delete or has deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waits {
    /// The records whose delivery time has not come yet.
    pub delayed: u64,
    /// The records that wait for an earlier record with the same key.
    pub behind_key: u64,
    /// Whether the limit of waiting records is reached, so that later records are not delivered.
    pub is_full: bool,
    /// Why retention may delete unfinished records.
    pub retention_risk: Option<String>,
    /// The number of offsets that were deleted before the group had finished them.
    pub expired: u64,
    /// Whether such a deletion happened within the last `INCIDENT_REPORT_MS`.
    pub has_expired_recently: bool,
    /// The offset of a recent record whose [`DELIVER_AT`](purlin_base::types::delays::DELIVER_AT)
    /// is not a valid time.
    pub malformed_at: Option<i64>,
    /// Why the next job cannot be read from the object store. Only the leader's own health report
    /// uses this, so it is not serialised.
    #[serde(skip)]
    pub unreadable: Option<String>,
}

/// The name prefix of the share groups that track redrives. A redrive sends a group's dead letters
/// back to their source. For a group `G`, the group `purlin-redrive-G` keeps track of the letters
/// that were sent back.
pub const REDRIVE_PREFIX: &str = "purlin-redrive-";

/// The figures of all leaders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterQueues {
    pub partitions: Vec<QueueFigures>,
    /// Nodes whose figures are missing.
    pub unreachable: Vec<NodeId>,
}
