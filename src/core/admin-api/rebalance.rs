//! What `purlin cluster rebalance` and a broker exchange, as JSON in a tagged field. A rebalance
//! moves replicas between nodes to even out their load, and leaves *pinned* partitions alone, such
//! as those whose replicas were assigned explicitly. A *drained* node has handed over its
//! leaderships, and a *cordoned* one gets no new replicas.

use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};

/// A request that changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// Asks for the status of the latest rebalance.
    Status,
    /// Asks what a rebalance would do now.
    Plan,
    /// Lists the topic's pinned partitions.
    Pins { topic: String },
    /// Lists the topic's partitions with a soft pin. Such a pin stops rebalancing, but no other
    /// automatic move, such as the rebuilding of a dead node's replicas. An older cluster refuses
    /// this query.
    SoftPins { topic: String },
}

/// A request that changes the cluster. The reply holds the status after the change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// Starts a rebalance. `throttle` limits its copying, in bytes per second and node.
    Start { throttle: Option<u64> },
    /// Cancels the running rebalance.
    Cancel,
    /// Pins or unpins the topic's partitions.
    Pin { topic: String, pinned: bool },
    /// Stops the replication factor of this topic, or of all topics, from growing as nodes join.
    KeepFactor { topic: Option<String> },
}

/// A broker's response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Status(Status),
    Plan(Preview),
    /// The indexes of the pinned partitions.
    Pins(Vec<i32>),
    /// The broker refused the request. The text gives the cause and the next step.
    Refused(String),
}

impl Reply {
    pub fn not_understood() -> Self {
        Self::Refused("this broker does not understand the request; upgrade it".to_owned())
    }
}

/// The stage of the latest rebalance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The cluster has never been rebalanced.
    #[default]
    None,
    Running,
    Completed,
    Cancelled,
}

/// An amount of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Work {
    /// Partitions whose replicas or leader change.
    pub partitions: u64,
    /// Replicas that are copied.
    pub replicas: u64,
    /// The size of those replicas when their moves were planned.
    pub bytes: u64,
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
pub struct Status {
    /// The number of this rebalance, which grows with each new one.
    pub run: u64,
    pub state: Phase,
    /// Whether this rebalance started by itself, because a node joined the cluster.
    pub automatic: bool,
    /// Whether a rebalance will start when the next node joins.
    pub auto_enabled: bool,
    /// The limit on this rebalance's copying of replicas, in bytes per second and node.
    pub throttle: Option<u64>,
    pub done: Work,
    /// The work that is not done yet, which includes `moving`.
    pub remaining: Work,
    /// The moves that are in progress.
    pub moving: Vec<MoveRow>,
    /// What the rebalance waits for, other than copying.
    pub waiting_for: Option<String>,
    /// The state of automatic healing. Older releases send none.
    #[serde(default)]
    pub healing: HealingStatus,
}

/// What the cluster does about nodes that are down, disks that fill and replicas that share a rack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealingStatus {
    /// How long a node may be down before it is replaced: its replicas are then rebuilt on other
    /// nodes. It is absent if replacement is off.
    pub node_timeout_ms: Option<u64>,
    /// The nodes in maintenance, which are not replaced while they are down.
    pub maintenance: Vec<NodeId>,
    /// The nodes that are down. Only the controller fills in this field, `disks` and `racks`.
    pub down: Vec<DownNode>,
    /// The disks whose usage has passed their threshold.
    pub disks: Vec<FullDisk>,
    /// The progress of moving replicas that share a rack to other racks.
    #[serde(skip_serializing_if = "Progress::is_empty")]
    pub racks: Progress,
    /// The nodes' weights. The list is empty while all disks are of one size and below their
    /// thresholds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub weights: Vec<DiskWeight>,
}

/// How many replicas a node should get, in relation to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskWeight {
    pub node: NodeId,
    /// The node's weight, which is proportional to the size of its disk.
    pub share: u64,
    /// Whether its disk has passed the threshold.
    pub crowded: bool,
}

/// A node that counts as down, because it is fenced or was demoted for a problem with its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownNode {
    pub node: NodeId,
    pub state: DownState,
    /// The time until the node is replaced, while its state is `waiting`.
    pub remaining_ms: Option<u64>,
    /// What is left to do, once the node is being replaced.
    #[serde(flatten)]
    pub progress: Progress,
}

/// The stage of a node's replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DownState {
    /// The node keeps its replicas, because replacement is off.
    Kept,
    /// The node is not replaced, because it is in maintenance.
    Maintenance,
    /// It is replaced after the node timeout, if nothing else changes.
    Waiting,
    /// The node is not replaced for now, because too many nodes are down together.
    Paused,
    /// The node's replicas are being rebuilt on other nodes.
    Replacing,
    /// It holds no replica any more.
    Replaced,
}

/// A disk that has passed its threshold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullDisk {
    pub node: NodeId,
    pub used_percent: u64,
    pub threshold_percent: u64,
    /// Whether the cluster moves replicas off a disk that has passed its threshold.
    pub sheds: bool,
    #[serde(flatten)]
    pub progress: Progress,
}

/// How many of the replicas that should leave a node or a rack are moving, queued or blocked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub moving: usize,
    pub queued: usize,
    pub blocked: Vec<Blocked>,
}

/// The replicas that cannot move for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    pub reason: BlockReason,
    pub replicas: usize,
    /// The first few partitions.
    pub examples: Vec<String>,
}

/// Why a replica cannot move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockReason {
    /// The partition has no leader to copy from.
    NoLeader,
    /// The partition is pinned to its replicas.
    Pinned,
    /// Every suitable node already has a replica of the partition.
    NoSpareNode,
    /// No other node has enough free disk space.
    NoSpace,
    /// The replica must stay until other replicas are in sync, because committed records depend on
    /// it.
    TooFewInSync,
    /// The nodes that the replica would move between are down, drained or cordoned. Only in
    /// [`HealingStatus::racks`].
    NoUsableNode,
    /// Automatic rebalancing is off or was cancelled, or an upgrade is not finalised. Only in
    /// [`HealingStatus::racks`].
    NotAutomatic,
}

impl Progress {
    pub fn blocked_replicas(&self) -> usize {
        self.blocked.iter().map(|blocked| blocked.replicas).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.replicas() == 0
    }

    /// All replicas that have yet to leave.
    pub fn replicas(&self) -> usize {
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
            BlockReason::NoLeader => ": no leader to copy from; start a node that holds a replica",
            BlockReason::Pinned => ": pinned; run `purlin topic alter TOPIC --unpin`",
            BlockReason::NoSpareNode => ": no suitable node lacks a replica; add a node",
            BlockReason::NoSpace => {
                ": no other node has enough free space; add a node or free space"
            }
            BlockReason::TooFewInSync => ": too few other replicas are in sync; start their nodes",
            BlockReason::NoUsableNode => {
                ": the nodes that a move needs are down, drained or cordoned; bring them back"
            }
            BlockReason::NotAutomatic => {
                ": automatic repair is off or was cancelled; run `purlin cluster rebalance`"
            }
        })
    }
}

/// One partition's move. The first replica is the preferred leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveRow {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
    /// Bytes to copy.
    pub bytes: u64,
}

/// What a rebalance would do now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    pub moves: Vec<MoveRow>,
    pub total: Work,
    pub nodes: Vec<NodeRow>,
    /// Partitions that stay because their replicas were assigned explicitly.
    pub pinned: usize,
    /// Partitions that stay because they are moving, leaderless or have an offline replica.
    pub unavailable: usize,
    /// Whether every active node reported its sizes. If not, bytes are not balanced.
    pub sizes_known: bool,
}

/// One node's load before and after a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    pub node: NodeId,
    pub rack: Option<String>,
    /// False for a node that is down, drained or cordoned.
    pub eligible: bool,
    /// The size of its disk, if it has reported one.
    #[serde(default)]
    pub disk_bytes: Option<u64>,
    pub before: NodeLoad,
    pub after: NodeLoad,
}

/// What one node holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLoad {
    pub replicas: u64,
    pub leaders: u64,
    pub bytes: u64,
}
