//! The size limits and timeouts that several modules of the metadata share.

use purlin_base::limits::{METADATA_BROKERS_MAX, PARTITIONS_MAX};
use purlin_settings::limits::{RAFT_ELECTION_MS_MAX, RAFT_HEARTBEAT_MS};
use purlin_storage::limits::TAIL_CACHE_BYTES_MAX;
pub(crate) mod quorum;
pub(crate) mod rebalance;
pub mod recovery;

/// The bytes of log files, per data directory, that stay in the system's page cache. This exceeds
/// the in-memory tail cache, so that a reader which lags too far for the tail cache still avoids
/// the disk.
pub const PAGE_WINDOW_BYTES: u64 = purlin_settings::limits::PAGE_CACHE_BYTES_MIN;
const _: () = assert!(PAGE_WINDOW_BYTES >= 2 * TAIL_CACHE_BYTES_MAX as u64);

/// The most node ids that a cluster ever gives out. The ids of removed nodes count too.
pub const METADATA_NODES_EVER_MAX: usize = 100_000;

/// The most partitions that may move to other replicas at one time.
pub const REASSIGNMENTS_MAX: usize = 20_000;

/// The most topics in a cluster.
pub const TOPICS_MAX: usize = 100_000;

/// The most partitions in one topic.
pub const PARTITIONS_PER_TOPIC_MAX: usize = 50_000;

/// The most proposals of this node that are pending at once.
pub const METADATA_PROPOSALS_MAX: usize = 256;

/// How long a proposal waits for its response, in milliseconds.
pub const METADATA_PROPOSAL_TIMEOUT_MS: u64 = 30_000;

/// Milliseconds for which a Metadata request waits after a partition leader's connections broke.
/// The wait pays off, because the controller needs only about 10 ms to fence that broker, while a
/// client that gets the stale leader retries only after a second.
pub const METADATA_SUSPICION_MS: i64 = 250;

/// Milliseconds between two checks of whether a quorum still responds to the controller.
pub const METADATA_QUORUM_CHECK_MS: u64 = 250;

/// Milliseconds between two tries of a metadata write that found the disk full.
pub const METADATA_DISK_FULL_RETRY_MS: u64 = 200;

/// Raft entries between two snapshots.
pub const METADATA_SNAPSHOT_ENTRIES: u64 = 4_096;

/// Raft entries that stay in the log behind a snapshot, for members that lag a little.
pub const METADATA_ENTRIES_KEPT: u64 = 1_024;

/// The number of metadata snapshots that a node keeps.
pub const METADATA_SNAPSHOTS_KEPT: usize = 3;

/// Bytes of the largest snapshot.
pub const METADATA_SNAPSHOT_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// The shortest election timeout, in milliseconds. A follower starts an election after its leader
/// has been silent for this time plus the leader's lease, which is `RAFT_ELECTION_MS_MAX`.
pub const RAFT_ELECTION_MS_MIN: u64 = 200;

/// How long one append between members may take, in milliseconds. It allows for the largest entry
/// over a slow network.
pub const RAFT_APPEND_MS_MAX: u64 = 30_000;

/// Bytes of one piece of a snapshot on its way to another member.
pub const RAFT_SNAPSHOT_PIECE_BYTES: usize = 1024 * 1024;

/// How long a member may take over one piece of a snapshot, the last one with all its syncs, in
/// milliseconds.
pub const RAFT_SNAPSHOT_PIECE_MS_MAX: u64 = 30_000;

/// Milliseconds without a new piece after which a half-received snapshot is dropped.
pub const RAFT_SNAPSHOT_IDLE_MS: u64 = 60_000;

/// How long the controller may take over one call other than a proposal, in milliseconds.
pub const CONTROL_CALL_MS_MAX: u64 = 2_000;

/// Pause before a call to the controller is made again, in milliseconds.
pub const CONTROL_RETRY_MS: u64 = 20;

/// Calls that may wait for the controller's task.
pub const CONTROLLER_QUEUE_MAX: usize = 4_096;

/// How long one change of the Raft group's membership may take, in milliseconds.
pub const MEMBERSHIP_CHANGE_MS_MAX: u64 = 10_000;

/// How long the start waits for the metadata group to admit or register this node, in milliseconds.
pub const REGISTRATION_MS_MAX: u64 = 60_000;

/// How far two nodes' clocks may differ before the controller warns, in milliseconds.
pub const CLOCK_DIFFERENCE_MS_MAX: i64 = 10_000;

/// Partitions of the offsets topic in a cluster that begins with one node.
pub const GROUP_SHARDS_SINGLE_NODE: i32 = 10;

/// The most bytes in a consumer group's name. Kafka has no such bound, but a name takes up space
/// for as long as its group exists.
pub const GROUP_NAME_BYTES_MAX: usize = 1024;

const _: () = assert!(PARTITIONS_PER_TOPIC_MAX <= PARTITIONS_MAX);
const _: () = assert!(METADATA_BROKERS_MAX <= METADATA_NODES_EVER_MAX);
const _: () = assert!(METADATA_ENTRIES_KEPT < METADATA_SNAPSHOT_ENTRIES);
const _: () = assert!(METADATA_SNAPSHOTS_KEPT >= 2);
const _: () = assert!(RAFT_HEARTBEAT_MS < RAFT_ELECTION_MS_MIN);
const _: () = assert!(RAFT_ELECTION_MS_MIN < RAFT_ELECTION_MS_MAX);
const _: () = assert!(RAFT_APPEND_MS_MAX <= METADATA_PROPOSAL_TIMEOUT_MS);
const _: () = assert!(RAFT_SNAPSHOT_PIECE_BYTES < METADATA_SNAPSHOT_BYTES_MAX);
const _: () = assert!(RAFT_SNAPSHOT_PIECE_MS_MAX < RAFT_SNAPSHOT_IDLE_MS);
