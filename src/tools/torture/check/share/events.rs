//! The events that the torture workload `share` records in the run's history, as JSON. Times are
//! microseconds on the clients' clock.
//!
//! The workload uses share groups as queues, whose records are called jobs. A dead letter is the
//! record that a failed job leaves in the dead-letter topic, and a redrive writes such jobs to the
//! queue again. A receipt is the token with which an HTTP worker holds and acknowledges a job.

use serde::{Deserialize, Serialize};

/// A queue, a partition and an offset.
pub(crate) type RecordPosition = (u8, i32, i64);

/// A member's process, and one of its share sessions.
pub(crate) type Session = (u32, u64);

/// A record's position, its unique id, and its key.
pub(crate) type Job = (RecordPosition, u64, Option<u64>);

/// The configs of one queue: a topic, a share group and a dead-letter topic.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Queue {
    /// Identifies the queue in other events.
    pub(crate) number: u8,
    /// How long a member keeps the lock on a job that it has acquired.
    pub(crate) lock_ms: u64,
    /// The most times that a job is delivered.
    pub(crate) delivery_limit: i16,
    /// The back-off before a job is delivered again.
    pub(crate) backoff_ms: u64,
    /// Whether jobs with the same key are delivered one at a time, in order.
    pub(crate) is_ordered: bool,
    pub(crate) is_compacted: bool,
    /// Whether jobs are written in transactions.
    pub(crate) has_transactions: bool,
    /// Whether a dead letter carries the value of its job.
    pub(crate) copies_records: bool,
    /// Whether the run also tests delayed jobs, durably stored locks of keyed jobs, and redrives.
    #[serde(default)]
    pub(crate) has_waiting_jobs: bool,
}

/// The type of an acknowledgement in a share group (KIP-932).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ack {
    Accept,
    Release,
    Reject,
    Renew,
}

/// One entry of the history. `requested`, `asked` and `sent` are the times at which a request
/// began, and `received` is the time of its response.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    /// The queue was created with these configs.
    Created(Queue),
    /// These jobs were written: their producer got an acknowledgement, and any transaction
    /// committed.
    Written(Vec<Job>),
    /// The ids of records whose transaction never asked to commit.
    Aborted(Vec<u64>),
    /// The record with this id must not be delivered before the time `until`.
    Delayed { id: u64, until: u64 },
    /// One fetch acquired these jobs, each with its delivery count.
    Acquired { session: Session, node: i32, requested: u64, received: u64, jobs: Vec<(Job, i16)> },
    /// Acknowledgements that are about to be sent.
    Acknowledging { session: Session, sent: u64, acks: Vec<(RecordPosition, Ack)> },
    /// The broker confirmed or refused these of the session's last acknowledgements. Those in
    /// neither list may or may not have applied.
    Acknowledged {
        session: Session,
        received: u64,
        confirmed: Vec<RecordPosition>,
        refused: Vec<RecordPosition>,
    },
    /// This process works over HTTP, with receipts. The cluster stores its locks durably, and its
    /// `Acquired` events name no node.
    UsesReceipts(u32),
    /// The session's acknowledgements failed, because its receipts no longer held these jobs. An
    /// earlier attempt to send them may have applied.
    Lost { session: Session, received: u64, jobs: Vec<RecordPosition> },
    /// A node led a partition in this epoch at some time between `asked` and `received`.
    Led { queue: u8, partition: i32, node: i32, epoch: i32, asked: u64, received: u64 },
    /// The final state of a queue, after its group's lag reached zero. `ends` has the group's start
    /// offset in each partition, and `records` the committed records. Each dead letter has its
    /// job's position, the delivery count, and the job's id if the value was copied.
    Drained {
        queue: u8,
        ends: Vec<i64>,
        records: Vec<Job>,
        dead_letters: Vec<(RecordPosition, i16, Option<u64>)>,
    },
}
