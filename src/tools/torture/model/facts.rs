//! The inputs and results of the reference model, which decides what a reader may see, given what
//! clients were told. A view is what one reader, the observer, saw of one partition.

use std::fmt;

/// The true time, in one unit of the caller's choice. Equal times count as concurrent.
pub type Time = i64;

/// A partition of one incarnation of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: String,
    /// Differs each time that the topic is created again.
    pub incarnation: u64,
    pub index: i32,
}

/// What a partition may delete without a client's request. The default is nothing.
#[derive(Debug, Default, Clone, Copy)]
pub struct Policy {
    /// For a compacted topic, `delete.retention.ms`.
    pub compaction: Option<Time>,
    /// `retention.ms`, if finite. Zero for retention by size, which may delete any prefix.
    pub retention: Option<Time>,
    /// If set, retention is paused from the start of the run until this time, so no record ages
    /// before it.
    pub paused_until: Option<Time>,
    /// A retry may be stored twice, because the producer is not idempotent or its state expires.
    pub duplicates: bool,
}

/// One record that a client sent.
#[derive(Debug, Clone, Copy)]
pub struct Write {
    /// Unique in the run. The record carries it, in a header if it is a tombstone.
    pub id: u64,
    pub key: u64,
    pub tombstone: bool,
    /// Unique in the run for each transaction.
    pub transaction: Option<u64>,
    /// When the first attempt was sent.
    pub sent: Time,
    /// The record's timestamp, which retention counts from.
    pub timestamp: Time,
}

/// The outcome of a request, as its client saw it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It may take effect at any later time, or never.
    Unknown,
    Acknowledged(Time),
    /// It never takes effect.
    Rejected,
}

/// One record in a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    pub offset: i64,
    /// The [`Write::id`] that it carries.
    pub id: u64,
    pub key: u64,
    pub tombstone: bool,
}

/// How current a view must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// A follower's replica. Both its log start and its end may lag behind the leader's.
    Lagging,
    /// The local disk of a follower of a tiered partition. The view says nothing about the records
    /// before its start, which may be in tiered storage.
    Local,
    /// A read from the leader that may stop early. Its log start is current.
    Prefix,
    /// Like `Prefix`, but it also holds everything acknowledged before it began, up to the first
    /// transaction that may be open.
    Stable,
    /// Holds everything acknowledged before it began: no transaction is open.
    Final,
}

/// What a `read_committed` reader, a replica or a restored backup showed of a partition.
#[derive(Debug, Clone)]
pub struct View {
    /// Names the reader in anomalies.
    pub observer: String,
    pub partition: Partition,
    /// For a restored backup, the times are those of taking the backup.
    pub began: Time,
    pub ended: Time,
    /// The log start offset, where reading began.
    pub start: i64,
    /// The offset after the last one that was read or skipped.
    pub end: i64,
    /// How current the view must be.
    pub reach: Reach,
    /// Whether the view is one state of the partition, as a replica's files or a backup are.
    /// Otherwise it is a series of fetches, which compaction may overtake.
    pub snapshot: bool,
    pub records: Vec<Seen>,
}

/// A commit of a group's offset.
#[derive(Debug, Clone)]
pub struct Commit {
    pub group: String,
    pub partition: Partition,
    pub offset: i64,
    /// The transaction that the commit is part of, if any.
    pub transaction: Option<u64>,
    /// When the client sent the commit.
    pub sent: Time,
}

/// A fetch of a group's offset with `require_stable`, or the offset in a restored backup.
#[derive(Debug, Clone)]
pub struct OffsetRead {
    /// Names the reader in anomalies.
    pub observer: String,
    pub group: String,
    pub partition: Partition,
    pub began: Time,
    pub ended: Time,
    /// The offset that was returned, or `None` if the group had none.
    pub offset: Option<i64>,
}

/// The ways in which a view can be wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Offsets do not ascend, or lie outside the view's range.
    Disordered,
    /// A record that nobody wrote to this incarnation of the partition, or an altered one.
    Phantom,
    /// A record whose write was rejected.
    RejectedRead,
    /// A record of an aborted or open transaction.
    AbortedRead,
    /// One write is stored more than once, although the policy allows no duplicates.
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
    /// In a tiered partition, the first offset on the leader's disk is not between the log start
    /// and the first offset that is still to be uploaded.
    EvictedEarly,
    /// Records beyond the last stable offset were uploaded to tiered storage.
    UploadedEarly,
    /// The last tiered offset went back.
    TierRegressed,
    /// A look-up by time skipped a record, or found one that is too old.
    WrongSeek,
}

/// The first violation of one kind in one view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anomaly {
    pub kind: Kind,
    pub observer: String,
    pub partition: Partition,
    pub detail: String,
}

impl fmt::Display for Anomaly {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Anomaly { kind, observer, partition, detail } = self;
        let Partition { topic, incarnation, index } = partition;
        write!(out, "{kind:?}: {observer}, {topic}-{index} (incarnation {incarnation}): {detail}")
    }
}
