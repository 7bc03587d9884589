//! The entries of the workload `state`. Each is a mark whose text is JSON. Times are milliseconds
//! since the start of the run.

use serde::{Deserialize, Serialize};

/// The name of a mark whose text is an [`Event`].
pub(crate) const STATE: &str = "state";

/// The name of a mark whose text names a rare state that the run has reached.
pub(crate) const REACHED: &str = "reached";

/// The rare state that every run with a bucket reaches.
pub(crate) const TIERED: &str = "tiered topic created";

/// A partition of one incarnation of a topic. Stored events have it in a field called `place`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionIncarnation {
    pub(crate) topic: String,
    pub(crate) incarnation: u64,
    pub(crate) index: i32,
}

/// A record that was read: its offset, id and key, and whether it is a tombstone.
pub(crate) type Row = (i64, u64, u64, bool);

/// Where a reading came from, which decides how complete it must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Source {
    Follower,
    /// A follower of a tiered partition, from the local start.
    Local,
    Leader,
    /// Any replica, after the last write.
    Final,
    Backup,
}

/// The committed records of one replica, or of one partition of a restored backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) observer: String,
    pub(crate) source: Source,
    pub(crate) place: PartitionIncarnation,
    pub(crate) began: i64,
    pub(crate) ended: i64,
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) records: Vec<Row>,
}

/// What a tiered partition's leader reported, as the model's `TierRead` defines it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TierOffsets {
    pub(crate) place: PartitionIncarnation,
    pub(crate) node: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) began: i64,
    pub(crate) log_start: i64,
    pub(crate) local_start: i64,
    pub(crate) pending: i64,
    pub(crate) tiered: i64,
    pub(crate) stable: i64,
    pub(crate) later_log_start: i64,
}

/// A request, a response or a reading. A request without a response is indeterminate.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    Created {
        place: PartitionIncarnation,
        /// Set if the topic is compacted.
        delete_retention_ms: Option<i64>,
        retention_ms: Option<i64>,
    },
    Sent {
        place: PartitionIncarnation,
        id: u64,
        key: u64,
        tombstone: bool,
        transaction: Option<u64>,
    },
    Acknowledged {
        id: u64,
        offset: i64,
    },
    Committing(u64),
    Committed(u64),
    Aborted(u64),
    Deleting {
        place: PartitionIncarnation,
        offset: i64,
    },
    /// A client was told the log start offset.
    Starts {
        place: PartitionIncarnation,
        offset: i64,
    },
    /// The log start of a restored topic or a protected copy, as the model's `CopyStart` defines it.
    CopyStarts {
        observer: String,
        place: PartitionIncarnation,
        offset: i64,
        follows_until: i64,
        retention_ms: Option<i64>,
        paused_ms: i64,
    },
    OffsetSent {
        id: u64,
        group: String,
        place: PartitionIncarnation,
        offset: i64,
        transaction: Option<u64>,
    },
    OffsetAcknowledged(u64),
    OffsetRead {
        observer: String,
        group: String,
        place: PartitionIncarnation,
        began: i64,
        ended: i64,
        offset: Option<i64>,
    },
    Read(Reading),
    ReadUncommitted(Reading),
    Tier(TierOffsets),
    /// A look-up by timestamp that returned the offset `found`. It is checked against `records`,
    /// which are offsets with their timestamps.
    Sought {
        place: PartitionIncarnation,
        timestamp: i64,
        found: i64,
        records: Vec<(i64, i64)>,
    },
    /// A restored snapshot. Each reading ends at the first transaction that the restore aborted.
    Restored {
        atomic: bool,
        readings: Vec<Reading>,
        /// The ids of the visible records after those ends.
        later: Vec<u64>,
    },
}
