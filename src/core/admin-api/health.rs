//! A node's assessment of itself. `/readyz`, metrics, `cluster health` and `node list` all show it.

use purlin_base::types::NodeId;
use purlin_base::types::version::MetadataVersion;
use serde::{Deserialize, Serialize};

/// What a finding means for clients, least severe first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Impact {
    /// Worth knowing, but nothing is known to be wrong now.
    Notice,
    /// The node serves clients, but needs attention.
    Degraded,
    /// The node serves clients, but some records are lost or cannot be read or written.
    Impaired,
    /// Clients should use other nodes.
    Unready,
    /// As `Unready`, and a partition commits no write while this node is in its ISR.
    Unwritable,
}

/// One problem that a node has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// A stable name, also used as a metric label.
    pub code: String,
    pub impact: Impact,
    /// The cause and the next step.
    pub message: String,
}

/// The metadata versions that one node supports. Both are absent until it has registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeVersions {
    pub node: NodeId,
    pub min: Option<MetadataVersion>,
    pub max: Option<MetadataVersion>,
}

/// What a node reports to tools.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub findings: Vec<Finding>,
    /// How many metadata entries the rest of the report reflects.
    pub applied_count: u64,
    /// The metadata version that the cluster has finalised.
    pub finalized: MetadataVersion,
    pub versions: Vec<NodeVersions>,
    /// The node's recent load. Older releases send none.
    #[serde(default)]
    pub activity: Option<Activity>,
    /// The partitions led by the node whose writes are stalled. Absent from older releases.
    #[serde(default)]
    pub stalled: Vec<String>,
    /// The partitions led by the node whose remote records cannot be read. Absent from older
    /// releases.
    #[serde(default)]
    pub unreadable: Vec<String>,
    /// The directory in the bucket under which the cluster writes. Absent from older releases.
    #[serde(default)]
    pub bucket_prefix: Option<String>,
    /// The nodes that hold committed metadata changes which the cluster lost in a rollback. Absent
    /// from older releases.
    #[serde(default)]
    pub diverged: Vec<NodeId>,
    /// The node's view of the metadata quorum. Older releases send none.
    #[serde(default)]
    pub quorum: Option<QuorumView>,
    /// The settings that finalising an upgrade would store, each with its reason. Absent from older
    /// releases.
    #[serde(default)]
    pub kept: Vec<String>,
}

/// The metadata quorum as one node knows it, also without a controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumView {
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// Whether the node leads the quorum, and a majority of the voters still responds to it.
    pub is_controller: bool,
    /// One more than the index of the node's last metadata entry.
    pub log_end: u64,
    /// The number of voters that the cluster is configured to have, if it has stored one.
    pub voters_target: Option<usize>,
}

/// A node's recent load, for the console's charts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    pub uptime_ms: u64,
    pub connections: u64,
    /// The samples, with the oldest first.
    pub samples: Vec<Sample>,
    /// The address to which the node's admin port is bound. Older releases send none.
    #[serde(default)]
    pub admin: Option<core::net::SocketAddr>,
}

/// The load in one interval: its end in Unix milliseconds, and then the bytes produced, the bytes
/// fetched by consumers and the requests, each per second. It is a tuple to keep reports small.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample(pub i64, pub u64, pub u64, pub u64);

/// Whether a node with these findings should receive clients.
pub fn is_ready(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.impact < Impact::Unready)
}
