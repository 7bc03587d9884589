//! The limits that this crate uses.

use purlin_base::limits::{METADATA_BROKERS_MAX, PARTITIONS_MAX};
use purlin_settings::limits::{RAFT_ELECTION_MS_MAX, RAFT_HEARTBEAT_MS};
use purlin_storage::limits::TAIL_CACHE_BYTES_MAX;
pub(crate) mod links;
pub(crate) mod quorum;
pub(crate) mod rebalance;
pub mod recovery;
pub(crate) mod storage;

/// Bytes written to and read from log files that the system's page cache is left with, per data
/// directory. More than the recent batches in memory, so that a reader which falls out of those
/// finds the rest here.
pub const PAGE_WINDOW_BYTES: u64 = purlin_settings::limits::PAGE_CACHE_BYTES_MIN;
const _: () = assert!(PAGE_WINDOW_BYTES >= 2 * TAIL_CACHE_BYTES_MAX as u64);

/// Node ids that are ever given out; those of removed nodes are remembered.
pub const METADATA_NODES_EVER_MAX: usize = 100_000;

/// Partitions that may move to other replicas at one time.
pub const REASSIGNMENTS_MAX: usize = 20_000;

/// Topics of a cluster.
pub const TOPICS_MAX: usize = 100_000;

/// Partitions of one topic.
pub const PARTITIONS_PER_TOPIC_MAX: usize = 50_000;

/// Proposals of this node that may wait for their answers at once.
pub const METADATA_PROPOSALS_MAX: usize = 256;

/// How long a proposal waits for its answer, in milliseconds.
pub const METADATA_PROPOSAL_TIMEOUT_MS: u64 = 30_000;

/// Milliseconds for which a Metadata request waits for news of a leader whose connections just
/// broke. The controller needs about 10 to find out; a client that is told too early what is no
/// longer true asks again after a second.
pub const METADATA_SUSPICION_MS: i64 = 250;

/// Milliseconds between two looks of a controller for whether a quorum still answers it.
pub const METADATA_QUORUM_LOOK_MS: u64 = 250;

/// Milliseconds between two tries of a metadata write that found the disk full.
pub const METADATA_DISK_FULL_RETRY_MS: u64 = 200;

/// Raft entries between two snapshots.
pub const METADATA_SNAPSHOT_ENTRIES: u64 = 4_096;

/// Raft entries that stay in the log behind a snapshot, for members that lag a little.
pub const METADATA_ENTRIES_KEPT: u64 = 1_024;

/// Snapshots that are kept.
pub const METADATA_SNAPSHOTS_KEPT: usize = 3;

/// Bytes of the largest snapshot.
pub const METADATA_SNAPSHOT_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Shortest and longest election time of a Raft member, in milliseconds. The longest is also its
/// lease, and silence costs lease and election time together.
pub const RAFT_ELECTION_MS_MIN: u64 = 200;

/// How long one append between members may take, however often the engine asks for it anew, in
/// milliseconds: the largest entry over a slow network.
pub const RAFT_APPEND_MS_MAX: u64 = 30_000;

/// Bytes of one piece of a snapshot on its way to another member.
pub const RAFT_SNAPSHOT_PIECE_BYTES: usize = 1024 * 1024;

/// How long a member may take over one piece of a snapshot, the last one with all its syncs, in
/// milliseconds.
pub const RAFT_SNAPSHOT_PIECE_MS_MAX: u64 = 30_000;

/// Milliseconds after which a half-received snapshot that nobody goes on with is dropped.
pub const RAFT_SNAPSHOT_IDLE_MS: u64 = 60_000;

/// How long the controller may take over one call other than a proposal, in milliseconds.
pub const CONTROL_CALL_MS_MAX: u64 = 2_000;

/// Pause before a call to the controller is made again, in milliseconds.
pub const CONTROL_RETRY_MS: u64 = 20;

/// Calls that may wait for the controller's task.
pub const CONTROLLER_QUEUE_MAX: usize = 4_096;

/// How long one change of the membership may take, in milliseconds.
pub const MEMBERSHIP_CHANGE_MS_MAX: u64 = 10_000;

/// How long the start waits for the metadata group to take this node in.
pub const REGISTRATION_MS_MAX: u64 = 60_000;

/// How far two nodes' clocks may differ before that is said, in milliseconds.
pub const CLOCK_DIFFERENCE_MS_MAX: i64 = 10_000;

/// Partitions of the offsets topic in a cluster that begins with one node.
pub const GROUP_SHARDS_ALONE: i32 = 10;

/// Bytes of a group's name. Kafka has no such bound; names are kept for as long as their groups.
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
