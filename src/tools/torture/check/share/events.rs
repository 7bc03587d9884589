//! The entries of the workload `share`, each a mark whose text is JSON. Times are microseconds on
//! the clients' clock.

use serde::{Deserialize, Serialize};

/// A queue, a partition and an offset.
pub(crate) type RecordPosition = (u8, i32, i64);

/// A member's process, and one of its share sessions.
pub(crate) type Session = (u32, u64);

/// Where a record is, its unique id, and its key.
pub(crate) type Job = (RecordPosition, u64, Option<u64>);

/// The configs of one queue: a topic, a share group and a dead-letter topic.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Queue {
    pub(crate) number: u8,
    pub(crate) lock_ms: u64,
    pub(crate) delivery_limit: i16,
    pub(crate) backoff_ms: u64,
    pub(crate) is_ordered: bool,
    pub(crate) is_compacted: bool,
    pub(crate) has_transactions: bool,
    pub(crate) copies_records: bool,
    /// Whether the cluster delays jobs, stores the locks of keyed ones, and is asked to redrive.
    #[serde(default)]
    pub(crate) has_waiting_jobs: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ack {
    Accept,
    Release,
    Reject,
    Renew,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    Created(Queue),
    /// Acknowledged records, after the commit if they have a transaction.
    Written(Vec<Job>),
    /// The ids of records whose transaction never asked to commit.
    Aborted(Vec<u64>),
    /// The record with this id is not due before then.
    Delayed {
        id: u64,
        until: u64,
    },
    /// One fetch, with delivery counts.
    Acquired {
        session: Session,
        node: i32,
        requested: u64,
        received: u64,
        jobs: Vec<(Job, i16)>,
    },
    /// Acknowledgements that are about to be sent.
    Acknowledging {
        session: Session,
        sent: u64,
        acks: Vec<(RecordPosition, Ack)>,
    },
    /// The definite outcomes of the session's last acknowledgements. The others may have applied.
    Acknowledged {
        session: Session,
        received: u64,
        confirmed: Vec<RecordPosition>,
        refused: Vec<RecordPosition>,
    },
    /// This process works over HTTP. Its locks are stored, and its fetches name no node.
    UsesReceipts(u32),
    /// These receipts no longer held their jobs. An earlier attempt may have applied.
    Lost {
        session: Session,
        received: u64,
        jobs: Vec<RecordPosition>,
    },
    /// A node led a partition in this epoch at some time between `asked` and `received`.
    Led {
        queue: u8,
        partition: i32,
        node: i32,
        epoch: i32,
        asked: u64,
        received: u64,
    },
    /// After the group's lag reached zero at the start offsets `ends`: the committed records, and the
    /// dead letters with their source, delivery count and copied id.
    Drained {
        queue: u8,
        ends: Vec<i64>,
        records: Vec<Job>,
        dead_letters: Vec<(RecordPosition, i16, Option<u64>)>,
    },
}
