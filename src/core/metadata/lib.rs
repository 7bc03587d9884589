//! The cluster's metadata, replicated by a Raft group among the nodes.
//!
//! This crate has the role of KRaft in Kafka. Every node is a voter or a learner of the group, and
//! the group's leader is the controller. The rest of a node uses only a [`Handle`] and the
//! [`Image`]s that it publishes.
//!
//! ```text
//!         any node                          the controller
//!  Handle::propose --ControlCall--> controller: validate, propose
//!                                                |
//!                                                v
//!                                   raft: replicate, sync, commit
//!         every node                             |
//!  Image <-- publisher <-- state::apply <--------+
//! ```
//!
//! Read `state` first: it is the pure state machine. `raft` runs openraft on this node's disk,
//! `messages` defines the calls between nodes, and `peers` carries them. `controller` is what the
//! leader does besides replicating.
//!
//! Three invariants hold. The applied state depends only on the committed prefix of the Raft log. A
//! vote or an entry is acknowledged only once it is durable. The log is purged only behind a
//! durable snapshot.
//!
//! This crate knows nothing of partition replicas: the node reconciles them with each image.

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

/// The number of leases after which a metadata write is overdue, and a heartbeat or poll is
/// abandoned.
const OVERDUE_LEASES: u32 = 5;

/// Why a proposal, a call to the controller or the start failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command was not accepted. Retry on the node that is named, or later if none is.
    #[error("{} is not the controller{}", match *.here {
        NodeId::NONE => "the node that was asked".to_owned(),
        here => format!("node {here}"),
    }, match .controller {
        Some(node) => format!("; node {node} is"),
        None => "; no controller is known".to_owned(),
    })]
    NotController {
        /// The node that got the request, or [`NodeId::NONE`] if it did not identify itself.
        here: NodeId,
        /// The controller, if that node knows it.
        controller: Option<NodeId>,
    },
    /// Too many proposals are pending. The command was not accepted, and may be retried.
    #[error("too many metadata changes are waiting; try again")]
    Overloaded,
    /// The command is larger than an entry may be. It was not taken; split it.
    #[error("the metadata change takes {bytes} bytes; at most {bytes_max} fit into one")]
    TooLarge {
        /// The size of the encoded command.
        bytes: usize,
        /// The size limit of an entry.
        bytes_max: usize,
    },
    /// No response came in time. The command may still be applied later.
    #[error("no response from the metadata quorum in {0} ms; the change may still happen")]
    Timeout(u64),
    /// The controller was asked and did not respond. The command may have been applied, or may be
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

/// How a member starts, which decides what an empty directory means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartAs {
    /// The member forms a group of one if its directory is empty (`node init`).
    Founder,
    /// The member waits for the controller to add it (`node join`). It keeps the files of an
    /// interrupted start.
    Joiner,
    /// The node was a member before. An empty directory is refused, because it means that
    /// acknowledged entries and votes are lost.
    Member,
}

/// The timeouts of the Raft group. Shorter ones detect a dead leader sooner, but depose a slow one
/// more often. They never affect what is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTiming {
    /// Milliseconds between two heartbeats of the leader.
    pub heartbeat_ms: u64,
    /// The shortest election timeout. A follower stands after the lease plus this time. A candidate
    /// retries after a random time between the two timeouts, which doubles with each attempt.
    pub election_ms_min: u64,
    /// The longest election timeout, which is also the lease: for this long after hearing its
    /// leader, a member votes for no other candidate.
    pub election_ms_max: u64,
}

impl RaftTiming {
    fn lease(self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }

    /// The time after which a write, or a call that needs no write, counts as hung.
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

/// When snapshots are taken, and how much of the log is kept behind them.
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

/// The settings that apply while this node is the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControllerOptions {
    /// The minimum number of voters, until the cluster has stored its own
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
    /// Seconds between two checks for such leaders (`leader.imbalance.check.interval.seconds`).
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
    /// Whether this node founds, joins or rejoins the group.
    pub start_as: StartAs,
    /// The transport for calls to other nodes.
    pub peers: Arc<dyn Peers>,
    /// The Raft timeouts, which must be the same on every member.
    pub timing: RaftTiming,
    /// When snapshots are taken.
    pub snapshots: SnapshotOptions,
    /// The settings that apply while this node is the controller.
    pub controller: ControllerOptions,
    /// The clock, which gives the log's timestamps and measures this node's session.
    pub clock: Arc<dyn Clock>,
}
