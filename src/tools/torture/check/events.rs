//! The events that the torture workload `state` records in the run's history. That workload tests
//! compaction, transactions, deletion and backups, and reads every replica.
//!
//! Each event is stored as JSON in a *mark*. A mark is a history entry with a name and a text. The
//! history uses the same kind of entry for injected faults, but a mark only records an observation.
//! Times are milliseconds since the start of the run. An incarnation of a topic lasts from its
//! creation to its deletion. An `observer` names the reader in findings.

use serde::{Deserialize, Serialize};

/// The name of a mark whose text is an [`Event`].
pub(crate) const STATE: &str = "state";

/// The name of a mark that says that the run has reached a rare state: an unusual situation, such
/// as an expired tombstone, which the report counts to show what was tested.
pub(crate) const REACHED: &str = "reached";

/// The rare state that every run with tiered storage reaches.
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
    /// A follower, read from its log start offset.
    Follower,
    /// A follower of a tiered partition, read from the first offset that is still on its disk.
    Local,
    Leader,
    /// Any replica, after the last write.
    Final,
    /// A restored backup.
    Backup,
}

/// The committed records of one replica, or of one partition of a restored backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) observer: String,
    pub(crate) source: Source,
    pub(crate) place: PartitionIncarnation,
    /// When the reading began.
    pub(crate) began: i64,
    /// When the reading ended.
    pub(crate) ended: i64,
    /// The log start offset, where reading began.
    pub(crate) start: i64,
    /// The offset after the last one that was read or skipped.
    pub(crate) end: i64,
    pub(crate) records: Vec<Row>,
}

/// The offsets that the leader of a tiered partition reported.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TierOffsets {
    pub(crate) place: PartitionIncarnation,
    pub(crate) node: i32,
    pub(crate) leader_epoch: i32,
    /// When the client began to request the offsets.
    pub(crate) began: i64,
    pub(crate) log_start: i64,
    /// The first offset that is still on the leader's disk.
    pub(crate) local_start: i64,
    /// The first offset that is not uploaded, or -1 before the first upload.
    pub(crate) pending: i64,
    /// The last offset that is uploaded, or -1 before the first upload.
    pub(crate) tiered: i64,
    /// The last stable offset.
    pub(crate) stable: i64,
    /// The log start offset, requested again after the other offsets.
    pub(crate) later_log_start: i64,
}

/// A request, a response or a reading. A request without a response is indeterminate.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    /// A partition was created with these retention settings.
    Created {
        place: PartitionIncarnation,
        /// Set if the topic is compacted.
        delete_retention_ms: Option<i64>,
        retention_ms: Option<i64>,
    },
    /// A client sent a record, which `id` identifies in later events.
    Sent {
        place: PartitionIncarnation,
        id: u64,
        key: u64,
        tombstone: bool,
        transaction: Option<u64>,
    },
    /// The record `id` was acknowledged at `offset`.
    Acknowledged { id: u64, offset: i64 },
    /// A client asked to commit the transaction with this number.
    Committing(u64),
    /// The transaction with this number is known to have committed.
    Committed(u64),
    /// The transaction with this number is known to have aborted.
    Aborted(u64),
    /// A client asked to delete the records before `offset`.
    Deleting { place: PartitionIncarnation, offset: i64 },
    /// A client was told the log start offset.
    Starts { place: PartitionIncarnation, offset: i64 },
    /// The log start offset of a copy that applies its own retention: a restored topic, or a
    /// mirror's copy that is protected from deletions at the source.
    CopyStarts {
        observer: String,
        place: PartitionIncarnation,
        offset: i64,
        /// The copy may follow the deletions that clients sent until this time.
        follows_until: i64,
        retention_ms: Option<i64>,
        /// The time that the records spent in a backup, which does not count towards retention.
        paused_ms: i64,
    },
    /// A client asked to commit a group's offset. `OffsetAcknowledged` refers to it by `id`.
    OffsetSent {
        id: u64,
        group: String,
        place: PartitionIncarnation,
        offset: i64,
        transaction: Option<u64>,
    },
    /// The offset commit with this id was acknowledged.
    OffsetAcknowledged(u64),
    /// A group's committed offset was read between the times `began` and `ended`.
    OffsetRead {
        observer: String,
        group: String,
        place: PartitionIncarnation,
        began: i64,
        ended: i64,
        offset: Option<i64>,
    },
    /// A replica's committed records were read.
    Read(Reading),
    /// A replica was read with `read_uncommitted`, so the reading may include aborted records.
    ReadUncommitted(Reading),
    /// The leader of a tiered partition reported its offsets.
    Tier(TierOffsets),
    /// A look-up by timestamp that returned the offset `found`. It is checked against `records`,
    /// which are offsets with their timestamps.
    Sought { place: PartitionIncarnation, timestamp: i64, found: i64, records: Vec<(i64, i64)> },
    /// A backup snapshot was restored and read. Each reading ends at the first transaction that the
    /// restore aborted.
    Restored {
        /// Whether the snapshot claims to hold each transaction wholly or not at all.
        atomic: bool,
        readings: Vec<Reading>,
        /// The ids of the records that are visible after the end of each reading.
        later: Vec<u64>,
    },
}
