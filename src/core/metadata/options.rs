//! The options with which a node starts its member of the metadata group.

use crate::peers::Peers;
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::types::{ClusterId, NodeId};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The number of lease periods (`RaftTiming::election_ms_max`) after which a metadata write is
/// overdue, and a heartbeat or poll is abandoned.
const OVERDUE_LEASES: u32 = 5;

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
    /// The shortest election timeout. A follower stands for election after the lease plus this
    /// time. A candidate retries after a random time between the two timeouts, which doubles with
    /// each attempt.
    pub election_ms_min: u64,
    /// The longest election timeout, which is also the lease: for this long after hearing its
    /// leader, a member votes for no other candidate.
    pub election_ms_max: u64,
}

impl RaftTiming {
    pub(crate) fn lease(self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }

    /// The time after which a write, or a call that needs no write, counts as hung.
    pub(crate) fn overdue(self) -> Duration {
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
