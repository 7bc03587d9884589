//! The calls from a partition's leader to each replica during an audit, which compares digests of
//! the replicas' logs. Enum variants are only appended, because their order is the wire format.

use super::digest::Digest;
use crate::limits::audit::CALL_MS;
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use purlin_replication::partition::inspect::{AuditReadError, Position};
use purlin_rpc::{Message, Reply, Service};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A call on the wire, with the audit that it belongs to.
#[derive(Serialize, Deserialize)]
pub(super) struct Addressed(pub(super) AuditId, pub(super) Call, pub(super) Reply<CallResult>);

impl Message for Addressed {
    const SERVICE: Service = Service::Audit;

    fn limit(&self) -> Duration {
        Duration::from_millis(CALL_MS)
    }
}

/// Identifies one audit of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AuditId {
    pub(super) topic: TopicId,
    pub(super) partition: PartitionIndex,
    pub(super) leader_epoch: LeaderEpoch,
    /// Whether `cluster verify` asked for this audit. Such an audit displaces a background audit of
    /// the same partition.
    pub(super) is_requested: bool,
    /// Distinguishes this audit from others of the same partition and leader epoch.
    pub(super) number: u64,
}

/// What the leader asks a replica to do.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Call {
    /// Pauses compaction. The response is [`Response::Opened`].
    Open,
    /// Reads and hashes the next part of the log. The response is [`Response::Stepped`].
    Step(Step),
    /// Resumes compaction, and acts on the conclusion.
    Close(Conclusion),
    /// Asks whether compaction has left gaps in the batches of a step. The response is
    /// [`Response::Inspected`].
    Inspect(Step),
}

/// The part of the log that one call reads, and how it is hashed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) method: Method,
    pub(super) from: Offset,
    pub(super) upto: Offset,
    /// The high watermark that the replica must have reached. It is past the markers of all
    /// transactions that began before `upto`.
    pub(super) committed: Offset,
    /// The limit on the rate of reading, if there is one.
    pub(super) bytes_per_second: Option<u64>,
}

/// What is hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Method {
    /// The first batches of the range.
    Batches,
    /// The latest value of each key. Calls with the same `scan` number continue one scan.
    Keys { scan: u32 },
}

/// What an audit means for one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Conclusion {
    /// The audit says nothing about this replica.
    Unknown,
    /// The replica agrees with the majority.
    InMajority,
    /// The replicas differ, and no majority agrees.
    Disputed,
    /// The replica differs from the majority, and must copy its log again.
    Outvoted,
}

/// What one replica shows for a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct View {
    pub(super) digest: Digest,
    /// False if a transaction that began in the range is still open, so that `read_committed`
    /// consumers cannot read all of it.
    pub(super) is_stable: bool,
}

/// A replica's response to the corresponding `Call`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Response {
    /// The audit is open, and these are the offsets of the replica's log.
    Opened(Position),
    Stepped {
        /// `None` while a scan of keys needs more steps.
        view: Option<View>,
        /// The bytes that the step has read.
        bytes: u64,
        /// The wait before the next step that keeps the replica's node within the rate.
        pause_ms: u64,
    },
    Closed,
    Inspected {
        /// Whether compaction has left gaps in the step's batches.
        is_compacted: bool,
    },
}

pub(super) type CallResult = Result<Response, AuditReadError>;
