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

/// The broker config that says after how long a node that is down is replaced.
pub(crate) const NODE_TIMEOUT_CONFIG: &str = "purlin.rebalance.node.timeout.ms";

/// The broker config that says at which usage a disk sheds replicas.
pub(crate) const DISK_THRESHOLD_CONFIG: &str = "purlin.rebalance.disk.threshold.percent";

/// The broker config that limits the disk space on which placement counts.
pub(crate) const DISK_CAPACITY_CONFIG: &str = "purlin.rebalance.disk.capacity.bytes";

/// The broker config that drains a node, and keeps it from being replaced while it is down.
pub(crate) const MAINTENANCE_CONFIG: &str = "purlin.maintenance";

/// The codes of findings that are about the cluster, whichever node reports them.
pub(crate) mod code {
    pub(crate) const ADDRESS_SHARED: &str = "address_shared";
    pub(crate) const DISK_CROWDED: &str = "disk_crowded";
    pub(crate) const DISK_SHEDDING: &str = "disk_shedding";
    pub(crate) const NODE_REPLACING: &str = "node_replacing";
    pub(crate) const REPLACEMENT_BLOCKED: &str = "replacement_blocked";
    pub(crate) const REPLACEMENT_PAUSED: &str = "replacement_paused";

    pub(crate) const ALL: [&str; 6] = [
        ADDRESS_SHARED,
        DISK_CROWDED,
        DISK_SHEDDING,
        NODE_REPLACING,
        REPLACEMENT_BLOCKED,
        REPLACEMENT_PAUSED,
    ];
}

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
    /// Absent from older releases.
    #[serde(default)]
    pub(crate) healing: HealingStatus,
}

/// What the cluster does about nodes that are down and disks that fill.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealingStatus {
    /// The cluster's node timeout; absent if replacement is off.
    pub(crate) node_timeout_ms: Option<u64>,
    pub(crate) maintenance: Vec<NodeId>,
    /// Only the controller knows this and `disks`.
    pub(crate) down: Vec<DownNode>,
    /// The disks that have passed their threshold.
    pub(crate) disks: Vec<FullDisk>,
    /// Empty while all disks are of one size and below their thresholds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) weights: Vec<DiskWeight>,
}

/// How many replicas a node should get, in relation to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskWeight {
    pub(crate) node: NodeId,
    /// In proportion to the size of its disk.
    pub(crate) share: u64,
    /// Whether its disk has passed the threshold.
    pub(crate) crowded: bool,
}

/// A node that is fenced, or demoted for its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DownNode {
    pub(crate) node: NodeId,
    pub(crate) state: DownState,
    /// While it is `waiting`: the time until it is replaced.
    pub(crate) remaining_ms: Option<u64>,
    /// Once it is being replaced: what is left to do.
    #[serde(flatten)]
    pub(crate) progress: Progress,
}

/// The stage of a node's replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DownState {
    /// Replacement is off.
    Kept,
    Maintenance,
    /// The node timeout has not passed.
    Waiting,
    /// Too many nodes are down together.
    Paused,
    Replacing,
    /// It holds no replica any more.
    Replaced,
}

/// A disk that has passed its threshold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FullDisk {
    pub(crate) node: NodeId,
    pub(crate) used_percent: u64,
    pub(crate) threshold_percent: u64,
    /// Whether shedding is on.
    pub(crate) sheds: bool,
    #[serde(flatten)]
    pub(crate) progress: Progress,
}

/// The replicas that should leave one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) moving: usize,
    pub(crate) queued: usize,
    pub(crate) blocked: Vec<Blocked>,
}

/// The replicas that cannot move for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blocked {
    pub(crate) reason: Obstacle,
    pub(crate) replicas: usize,
    /// The first few partitions.
    pub(crate) examples: Vec<String>,
}

/// Why a replica cannot move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Obstacle {
    NoLeader,
    Pinned,
    NoSpareNode,
    NoSpace,
    /// Committed records depend on it until other replicas are in sync.
    TooFewInSync,
}

impl Progress {
    pub(crate) fn blocked_replicas(&self) -> usize {
        self.blocked.iter().map(|blocked| blocked.replicas).sum()
    }

    /// All replicas that have yet to leave.
    pub(crate) fn replicas(&self) -> usize {
        self.moving + self.queued + self.blocked_replicas()
    }
}

impl std::fmt::Display for Blocked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.examples.join(", "))?;
        if self.replicas > self.examples.len() {
            write!(f, " and {} more", self.replicas - self.examples.len())?;
        }
        f.write_str(match self.reason {
            Obstacle::NoLeader => ": no leader to copy from; start a node that holds a replica",
            Obstacle::Pinned => ": pinned; run `purlin topic alter TOPIC --unpin`",
            Obstacle::NoSpareNode => ": no suitable node lacks a replica; add a node",
            Obstacle::NoSpace => ": no other node has enough free space; add a node or free space",
            Obstacle::TooFewInSync => ": too few other replicas are in sync; start their nodes",
        })
    }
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
    /// The size of its disk, if it has reported one.
    #[serde(default)]
    pub(crate) disk_bytes: Option<u64>,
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
