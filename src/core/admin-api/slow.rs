//! Slow requests, each with the time that it spent in every stage.

use crate::load::ClientKey;
use purlin_base::types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

/// The longest time for which a node remembers a slow request.
pub const WINDOW_MS_MAX: u64 = 60 * 60 * 1_000;

/// A part of a request's time. A wait that the client asked for, such as a long poll, is in none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The wait for a reservation in the node's memory budget.
    Memory,
    /// The handler of any request but a produce.
    Handling,
    /// Checking and appending a produce's batches.
    Append,
    /// The wait for this node's own sync.
    Sync,
    /// The wait for the followers, beyond this node's own sync.
    Followers,
    /// The delay that a quota imposed.
    Throttle,
    /// The wait for earlier responses of the connection, and the write to its socket.
    Send,
}

impl Stage {
    pub const ALL: [Self; 7] = [
        Self::Memory,
        Self::Handling,
        Self::Append,
        Self::Sync,
        Self::Followers,
        Self::Throttle,
        Self::Send,
    ];

    /// The stage's name in JSON, metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Handling => "handling",
            Self::Append => "append",
            Self::Sync => "sync",
            Self::Followers => "followers",
            Self::Throttle => "throttle",
            Self::Send => "send",
        }
    }
}

/// The follower or the disk that a request waited for longest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum WaitedFor {
    Follower {
        node: NodeId,
    },
    /// The disk that holds `directory`, the data directory of the node that served the request.
    Disk {
        node: NodeId,
        directory: String,
    },
}

/// One slow request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The node that served it.
    pub node: NodeId,
    /// When it arrived.
    pub time: TimestampMs,
    /// The name of its Kafka API.
    pub api: String,
    pub client: ClientKey,
    /// The topic of the partition that took longest.
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub total_ms: f64,
    /// The milliseconds in each stage that took any.
    pub stages: std::collections::BTreeMap<Stage, f64>,
    pub waited_for: Option<WaitedFor>,
    /// The name of the response's first error code.
    pub error: Option<String>,
}

/// Asks for the slowest recent requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// How far back from now to look, up to [`WINDOW_MS_MAX`].
    pub window_ms: u64,
    pub topic: Option<String>,
    pub client_id: Option<String>,
    pub limit: usize,
}

/// One node's reply to a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Requests {
    /// The slowest comes first.
    pub requests: Vec<Request>,
}
