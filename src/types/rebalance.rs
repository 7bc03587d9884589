//! What `purlin cluster rebalance` and a broker exchange, as JSON in a tagged field.

use super::NodeId;
use serde::{Deserialize, Serialize};

/// Carries a [`Query`] in ListPartitionReassignments, an [`Order`] in AlterPartitionReassignments,
/// and a [`Reply`] in their responses. Kafka and older releases ignore it.
pub(crate) const REBALANCE_TAG: u32 = 10_100;

/// Marks an AlterPartitionReassignments request whose replicas Purlin chose. It pins nothing.
pub(crate) const PLANNED_TAG: u32 = 10_101;

/// The broker config that turns automatic rebalancing on or off.
pub(crate) const AUTO_CONFIG: &str = "purlin.rebalance.auto.enable";

/// A request that changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Query {
    Status,
    Plan,
    Pins { topic: String },
}

/// A request that changes the cluster. The reply holds the status after the change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    Start { throttle: Option<u64> },
    Cancel,
    Pin { topic: String, pinned: bool },
}

/// A broker's response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    Status(Status),
    Plan(Preview),
    Pins(Vec<i32>),
    /// The cause and the next step.
    Refused(String),
}

impl Reply {
    pub(crate) fn not_understood() -> Self {
        Self::Refused("this broker does not understand the request; upgrade it".to_owned())
    }
}

/// The stage of the latest rebalance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// There has been none.
    #[default]
    None,
    Running,
    Completed,
    Cancelled,
}

/// An amount of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Work {
    /// Partitions whose replicas or leader change.
    pub(crate) partitions: u64,
    /// Replicas that are copied.
    pub(crate) replicas: u64,
    /// Their size when they were planned.
    pub(crate) bytes: u64,
}

impl std::ops::Add for Work {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            partitions: self.partitions.saturating_add(other.partitions),
            replicas: self.replicas.saturating_add(other.replicas),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

impl std::iter::Sum for Work {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, work| sum + work)
    }
}

/// The latest rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// Counts the cluster's rebalances.
    pub(crate) run: u64,
    pub(crate) state: Phase,
    /// Whether a join started it.
    pub(crate) automatic: bool,
    /// Whether the next join starts one.
    pub(crate) auto_enabled: bool,
    /// Its own catch-up rate, in bytes per second and node.
    pub(crate) throttle: Option<u64>,
    pub(crate) done: Work,
    /// Includes `moving`.
    pub(crate) remaining: Work,
    pub(crate) moving: Vec<MoveRow>,
    /// What holds it up, other than copying.
    pub(crate) waiting_for: Option<String>,
}

/// One partition's move. The first replica is the preferred leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MoveRow {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) from: Vec<NodeId>,
    pub(crate) to: Vec<NodeId>,
    /// Bytes to copy.
    pub(crate) bytes: u64,
}

/// What a rebalance would do now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Preview {
    pub(crate) moves: Vec<MoveRow>,
    pub(crate) total: Work,
    pub(crate) nodes: Vec<NodeRow>,
    /// Partitions that stay because their replicas were assigned explicitly.
    pub(crate) pinned: usize,
    /// Partitions that stay because they are moving, leaderless or have an offline replica.
    pub(crate) unavailable: usize,
    /// Whether every active node reported its sizes. If not, bytes are not balanced.
    pub(crate) sizes_known: bool,
}

/// One node's load before and after a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeRow {
    pub(crate) node: NodeId,
    pub(crate) rack: Option<String>,
    /// False for a node that is down or drained.
    pub(crate) eligible: bool,
    pub(crate) before: NodeLoad,
    pub(crate) after: NodeLoad,
}

/// What one node holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeLoad {
    pub(crate) replicas: u64,
    pub(crate) leaders: u64,
    pub(crate) bytes: u64,
}
