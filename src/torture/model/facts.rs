//! The model's inputs and its verdicts.

use std::fmt;

/// The true time, in one unit of the caller's choice. Equal times count as concurrent.
pub(crate) type Time = i64;

/// A partition of one incarnation of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Partition {
    pub(crate) topic: String,
    /// Differs each time that the topic is created again.
    pub(crate) incarnation: u64,
    pub(crate) index: i32,
}

/// What a partition may delete unasked. The default is nothing.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Policy {
    /// For a compacted topic, `delete.retention.ms`.
    pub(crate) compaction: Option<Time>,
    /// `retention.ms`, if finite. Zero for retention by size, which may delete any prefix.
    pub(crate) retention: Option<Time>,
    /// A retry may be stored twice, because the producer is not idempotent or its state expires.
    pub(crate) duplicates: bool,
}

/// One record that a client sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Write {
    /// Unique in the run. The record carries it, in a header if it is a tombstone.
    pub(crate) id: u64,
    pub(crate) key: u64,
    pub(crate) tombstone: bool,
    /// Unique in the run for each transaction.
    pub(crate) transaction: Option<u64>,
    /// When the first attempt was sent.
    pub(crate) sent: Time,
    /// The record's timestamp, which retention counts from.
    pub(crate) timestamp: Time,
}

/// What a client was told about a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It may take effect at any later time, or never.
    Unknown,
    Acknowledged(Time),
    /// It never takes effect.
    Rejected,
}

/// One record in a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) offset: i64,
    /// The [`Write::id`] that it carries.
    pub(crate) id: u64,
    pub(crate) key: u64,
    pub(crate) tombstone: bool,
}

/// How current a view must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// A follower: both its log start and its end may lag.
    Lagging,
    /// A follower of a tiered partition: it shows nothing about the records before its start.
    Local,
    /// A read from the leader that may stop early. Its log start is current.
    Prefix,
    /// Also holds everything acknowledged before it began, up to a transaction that may be open.
    Stable,
    /// Holds everything acknowledged before it began: no transaction is open.
    Final,
}

/// What a `read_committed` reader, a replica or a restored backup showed of a partition.
#[derive(Debug, Clone)]
pub(crate) struct View {
    /// Names the reader in anomalies.
    pub(crate) observer: String,
    pub(crate) partition: Partition,
    /// For a restored backup, the times are those of taking the backup.
    pub(crate) began: Time,
    pub(crate) ended: Time,
    /// The log start offset, where reading began.
    pub(crate) start: i64,
    /// The offset after the last one that was read or skipped.
    pub(crate) end: i64,
    pub(crate) reach: Reach,
    /// It claims to be one state of the partition, as a replica's files or a backup do. Otherwise
    /// it is a series of fetches, which compaction may overtake.
    pub(crate) snapshot: bool,
    pub(crate) records: Vec<Seen>,
}

/// A commit of a group's offset.
#[derive(Debug, Clone)]
pub(crate) struct Commit {
    pub(crate) group: String,
    pub(crate) partition: Partition,
    pub(crate) offset: i64,
    pub(crate) transaction: Option<u64>,
    pub(crate) sent: Time,
}

/// A fetch of a group's offset with `require_stable`, or the offset in a restored backup.
#[derive(Debug, Clone)]
pub(crate) struct OffsetRead {
    pub(crate) observer: String,
    pub(crate) group: String,
    pub(crate) partition: Partition,
    pub(crate) began: Time,
    pub(crate) ended: Time,
    pub(crate) offset: Option<i64>,
}

/// The ways in which a view can be wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// Offsets do not ascend, or lie outside the view's range.
    Disordered,
    /// A record that nobody wrote to this incarnation of the partition, or an altered one.
    Phantom,
    /// A record whose write was rejected.
    RejectedRead,
    /// A record of an aborted or open transaction.
    AbortedRead,
    Duplicate,
    /// Two observers disagree about an offset, or about a key's latest value.
    Diverged,
    /// A committed record is missing, and no deletion explains it.
    Lost,
    /// A key has a value that a tombstone deleted.
    Resurrected,
    /// The log start is below one that a client was told.
    StartRegressed,
    /// The log start passed a record that was neither expired nor deleted by a client.
    DeletedEarly,
    /// The view ends before an acknowledged record.
    Stale,
    /// A backup holds part of a transaction.
    TornTransaction,
    /// A group's offset was never committed, or was overwritten.
    WrongGroupOffset,
    /// The local start is not between the log start and the first pending upload.
    EvictedEarly,
    /// The tier reaches past the last stable offset.
    UploadedEarly,
    /// The last tiered offset went back.
    TierRegressed,
    /// A look-up by time skipped a record, or found one that is too old.
    WrongSeek,
}

/// The first violation of one kind in one view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Anomaly {
    pub(crate) kind: Kind,
    pub(crate) observer: String,
    pub(crate) partition: Partition,
    pub(crate) detail: String,
}

impl fmt::Display for Anomaly {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Anomaly { kind, observer, partition, detail } = self;
        let Partition { topic, incarnation, index } = partition;
        write!(out, "{kind:?}: {observer}, {topic}-{index} (incarnation {incarnation}): {detail}")
    }
}
