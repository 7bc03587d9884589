//! The replicated metadata: a Raft group, its state machine, and the image that others read.
//!
//! Floor 3. `state` is pure and decides; `raft` keeps the log, the votes and the snapshots, and
//! talks to the other members through `peers`; `controller` is what the group's leader does on
//! top; `image` and `Handle` are what other modules see.
//!
//! Invariants: the applied state is a function of the committed prefix of the Raft log alone; a
//! vote or an entry is answered only when it is durable; the log is cut only behind a durable
//! snapshot.
//!
//! Must never: import `partition` (`node::reconcile` joins the two), or trust the state store with
//! the only copy of anything.

mod contact;
pub mod controller;
mod enforced;
mod handle;
mod image;
pub mod limits;
pub mod liveness;
pub mod ownership;
mod peers;
mod proposer;
mod publisher;
mod raft;
#[cfg(test)]
mod random_lives;
pub mod state;
pub mod stop_check;
mod suspicion;
mod wire;

pub use controller::LocalNode;
pub use controller::{
    Admission, Admitted, BrokerHeartbeatResponse, Heartbeat, Quorum, QuorumReplica, admission_call,
    admission_response,
};
pub use handle::{Handle, Status, query_version, start, start_node};
pub use image::Image;
pub use peers::{NoPeers, Peers, RaftCall, ResponseFuture};
pub use publisher::Subscription;
pub use raft::dump::{describe_entry, describe_file, without_login};
pub use raft::repair::repair_log;
pub use raft::survivor::Compared;
pub use raft::survivor::Survivor;
pub use state::links::Links;
pub use state::{Command, Delta, Response};

use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::types::{ClusterId, NodeId};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Leases after which a metadata write is overdue, and a heartbeat or survey is abandoned.
const OVERDUE_LEASES: u32 = 5;

/// What goes wrong between a proposal and its answer, or at the start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Ask that node, or anyone later when none is known. The command was not taken.
    #[error("{} is not the controller{}", match *.here {
        NodeId::NONE => "the node that was asked".to_owned(),
        here => format!("node {here}"),
    }, match .controller {
        Some(node) => format!("; node {node} is"),
        None => "; no controller is known".to_owned(),
    })]
    NotController {
        /// Who was asked; [`NodeId::NONE`] if it did not say.
        here: NodeId,
        /// Who is the controller, if known.
        controller: Option<NodeId>,
    },
    /// Too much is waiting already. The command was not taken; try again.
    #[error("too many metadata changes are waiting; try again")]
    Overloaded,
    /// The command is larger than an entry may be. It was not taken; split it.
    #[error("the metadata change takes {bytes} bytes; at most {bytes_max} fit into one")]
    TooLarge {
        /// What it takes.
        bytes: usize,
        /// What is allowed.
        bytes_max: usize,
    },
    /// No answer in time. The command may still be applied later.
    #[error("no response from the metadata quorum in {0} ms; the change may still happen")]
    Timeout(u64),
    /// The controller was asked and did not answer. The command may have been applied, or may be
    /// later.
    #[error("the controller did not respond, the change may have happened: {0}")]
    Unknown(String),
    /// This node's part of the group has been shut down.
    #[error("the metadata quorum has been shut down")]
    Stopped,
    /// This node's part of the group can't go on; the node must be restarted, after the cause is
    /// removed.
    #[error("the metadata quorum failed: {0}")]
    Failed(String),
}

/// How a member begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartAs {
    /// Forms a group of one if the directory is empty (`node init`).
    Founder,
    /// Starts with nothing, and waits for the controller to add it (`node join`). What is there
    /// already, from a start that was interrupted, is kept.
    Joiner,
    /// Was a member before. An empty directory means that it lost what it promised to keep, and
    /// is refused.
    Member,
}

/// How fast the Raft group is. Shorter times find a dead leader sooner, and take a slow one for
/// dead more often; neither endangers what is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTiming {
    /// Milliseconds between two heartbeats of the leader.
    pub heartbeat_ms: u64,
    /// A follower that hears nothing stands for election after the lease and this time. A candidate
    /// stands again after a random time between the two, which doubles with each attempt.
    pub election_ms_min: u64,
    /// The longer of the two, and the lease: for so long after a sign of life of its leader a
    /// member gives no other its vote.
    pub election_ms_max: u64,
}

impl RaftTiming {
    fn lease(self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }

    /// When a write, or a call that needs no write, has taken too long.
    fn overdue(self) -> Duration {
        self.lease() * OVERDUE_LEASES
    }
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self {
            heartbeat_ms: purlin_settings::limits::RAFT_HEARTBEAT_MS,
            election_ms_min: crate::limits::RAFT_ELECTION_MS_MIN,
            election_ms_max: purlin_settings::limits::RAFT_ELECTION_MS_MAX,
        }
    }
}

/// When the log gives way to snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotOptions {
    /// Entries between two snapshots.
    pub every_entries: u64,
    /// Entries that stay in the log behind a snapshot, for members that lag a little.
    pub entries_kept: u64,
}

impl Default for SnapshotOptions {
    fn default() -> Self {
        Self {
            every_entries: crate::limits::METADATA_SNAPSHOT_ENTRIES,
            entries_kept: crate::limits::METADATA_ENTRIES_KEPT,
        }
    }
}

/// What the controller goes by, while this node is it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControllerOptions {
    /// How many members shall vote at least, until the cluster has stored a number
    /// (`purlin.metadata.voters`): 1, 3 or 5.
    pub voters: usize,
    /// Milliseconds without a heartbeat after which a broker is fenced
    /// (`broker.session.timeout.ms`).
    pub session_timeout_ms: u64,
    /// Milliseconds between two heartbeats of a broker (`broker.heartbeat.interval.ms`).
    pub heartbeat_ms: u64,
    /// Whether leadership goes back to preferred replicas by itself
    /// (`auto.leader.rebalance.enable`).
    pub auto_leader_rebalance: bool,
    /// Seconds between two looks at that (`leader.imbalance.check.interval.seconds`).
    pub rebalance_interval_s: u64,
}

impl Default for ControllerOptions {
    fn default() -> Self {
        Self {
            voters: purlin_settings::limits::METADATA_VOTERS,
            session_timeout_ms: purlin_settings::limits::BROKER_SESSION_TIMEOUT_MS,
            heartbeat_ms: purlin_settings::limits::BROKER_HEARTBEAT_MS,
            auto_leader_rebalance: true,
            rebalance_interval_s: purlin_settings::limits::LEADER_REBALANCE_INTERVAL_S,
        }
    }
}

/// How to start this node's part of the metadata group.
#[derive(Debug, Clone)]
pub struct MetadataOptions {
    /// Where the Raft log, votes and snapshots go.
    pub disk: Arc<dyn Disk>,
    /// Directory on that disk; made, durably, if it is missing.
    pub dir: PathBuf,
    /// Directory for the state store, on the machine's own file system whatever `disk` is: the
    /// store can be rebuilt at any time.
    pub state_dir: PathBuf,
    /// The cluster.
    pub cluster_id: ClusterId,
    /// This node.
    pub node_id: NodeId,
    /// Where other nodes reach this one, as `host:port`.
    pub rpc: String,
    /// How to begin.
    pub start_as: StartAs,
    /// The way to other nodes.
    pub peers: Arc<dyn Peers>,
    /// How fast the group is; the same on every member.
    pub timing: RaftTiming,
    /// When the log gives way to snapshots.
    pub snapshots: SnapshotOptions,
    /// What to go by as controller.
    pub controller: ControllerOptions,
    /// Wall-clock time, for the log's timestamps and for what people read; decides nothing.
    pub clock: Arc<dyn Clock>,
}
