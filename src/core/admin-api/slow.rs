//! Slow requests, each with the time that it spent in every stage.

use crate::load::ClientKey;
use purlin_base::types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

pub use purlin_base::types::stage::Stage;

/// The longest time for which a node remembers a slow request.
pub const WINDOW_MS_MAX: u64 = 60 * 60 * 1_000;

/// The follower or the disk that a request waited for longest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum WaitedFor {
    Follower {
        node: NodeId,
    },
    /// The disk that holds `directory`, the data directory of the node that served the request.
    /// The directory is empty for a caller who may not describe the cluster.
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
