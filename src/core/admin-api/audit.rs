//! What `purlin cluster verify` and `purlin partition acknowledge-loss` exchange with a broker, as
//! JSON in a tagged field. The first command runs an *audit*, which compares the records of a
//! partition's replicas. The *bucket* is the object store of tiered storage.

use purlin_base::types::{NodeId, Offset};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A request that one of these commands sends to a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Lists the partitions of one topic, or of all.
    List { topic: Option<String> },
    /// Starts an audit on the partition's leader, or polls the one that was started with `token`.
    Verify {
        topic: String,
        partition: i32,
        token: u64,
        bytes_per_second: Option<u64>,
        tier: TierCheck,
    },
    /// Clears this node's health warnings about lost records, for the partitions that are listed by
    /// topic, or for all partitions if there is no list.
    AcknowledgeLoss { partitions: Option<BTreeMap<String, Vec<i32>>> },
}

/// What is checked of a partition's objects in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TierCheck {
    /// Checks that each object exists and has the right size.
    Sizes,
    /// Also downloads each block of records, and verifies its checksums.
    Checksums,
}

/// The result of a [`TierCheck`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TierStatus {
    Intact,
    /// An object is missing or corrupt.
    Damaged,
    /// The bucket did not respond.
    Incomplete,
}

/// A broker's response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The partitions that a `List` request asked for.
    Partitions(Vec<Target>),
    /// The audit is still running, so the command repeats its request to poll it.
    Running { bytes: u64 },
    /// The audit has finished.
    Done(Outcome),
    /// The partitions whose loss was acknowledged.
    Acknowledged(Vec<(String, i32)>),
    /// This broker does not lead the partition.
    NotLeader,
    /// The broker refused the request. The text gives the cause and the next step.
    Refused(String),
}

/// A partition to verify.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<NodeId>,
}

/// What an audit found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// All replicas show the same records.
    Consistent,
    /// There is only one replica.
    Unreplicated,
    /// No difference was found, but not all replicas or offsets could be compared.
    Incomplete,
    /// A minority of the replicas differs from the rest. Those replicas copy the records again.
    Diverged,
    /// Replicas differ, and there is no majority. Nothing is discarded.
    Disputed,
}

/// The result of one partition's audit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub status: Status,
    /// The replicas that took part to the end.
    pub compared: Vec<NodeId>,
    /// The replicas in the minority.
    pub diverged: Vec<NodeId>,
    /// The start of the compared offsets. It is absent if the audit did not get that far.
    pub start_offset: Option<Offset>,
    /// The end of the compared offsets. It is absent if the audit did not get that far.
    pub end_offset: Option<Offset>,
    /// Bytes that the leader read.
    pub bytes: u64,
    /// Why the status is not `consistent`.
    pub detail: Option<String>,
    /// The result of checking the partition's objects in the bucket. It is absent if there are
    /// none.
    #[serde(default)]
    pub tier: Option<TierStatus>,
}

impl Outcome {
    /// Creates the outcome of an audit that compared no replicas.
    pub fn bare(status: Status, detail: Option<String>) -> Self {
        Self {
            status,
            compared: Vec::new(),
            diverged: Vec::new(),
            start_offset: None,
            end_offset: None,
            bytes: 0,
            tier: None,
            detail,
        }
    }
}
